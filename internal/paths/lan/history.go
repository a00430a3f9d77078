package lan

const (
	window = 8 // rounds that a history keeps
	// lossyRounds of the window must lose some of their probes, and lossyPercent of all. One outage is not loss.
	lossyRounds  = 3
	lossyPercent = 8
)

// sample is the probes of one round to one target.
type sample struct{ sent, responses int }

func (s sample) silent() bool  { return s.responses == 0 }
func (s sample) partial() bool { return s.responses > 0 && s.responses < s.sent }

// history is the latest samples of one target, oldest first.
type history []sample

func (h *history) add(s sample) { *h = append(h.last(window-1), s) }

func (h history) last(rounds int) history { return h[max(0, len(h)-rounds):] }

func (h history) count(is func(sample) bool) (rounds int) {
	for _, s := range h {
		if is(s) {
			rounds++
		}
	}
	return rounds
}

// silentFor reports whether the target has not responded in that many rounds.
func (h history) silentFor(rounds int) bool { return h.last(rounds).count(sample.silent) == rounds }

// wentSilent reports whether the target has stopped responding two or three rounds ago.
func (h history) wentSilent() bool {
	return h.silentFor(2) && len(h) > 2 && !h.silentFor(min(4, len(h)))
}

// lostPercent leaves out silent rounds, which are outages.
func (h history) lostPercent() int {
	sent := 0
	responses := 0
	for _, s := range h {
		if !s.silent() {
			sent += s.sent
			responses += s.responses
		}
	}
	return 100 * (sent - responses) / max(1, sent)
}

func (h history) lossy() bool {
	return h.count(sample.partial) >= lossyRounds && h.lostPercent() >= lossyPercent
}

// clean is far from lossy, so that one node does not find a shared loss lossy while another finds it clean.
func (h history) clean() bool {
	return len(h)-h.count(sample.silent) >= lossyRounds && !h.silentFor(2) && h.count(sample.partial) <= 1
}

// suspect reports whether more probes are needed.
func (h history) suspect() bool { return h.last(window/2).count(sample.partial) > 0 }
