package lan

import "nodenet/internal/paths"

const (
	window = 8 // rounds that a history keeps
	// lossyRounds of the window must lose some of their probes. One outage is not loss.
	lossyRounds = 3
)

// history is the latest samples of one target, oldest first.
type history []paths.Sample

func (h *history) add(s paths.Sample) { *h = append(h.last(window-1), s) }

func (h history) last(rounds int) history { return h[max(0, len(h)-rounds):] }

func (h history) count(is func(paths.Sample) bool) (rounds int) {
	for _, s := range h {
		if is(s) {
			rounds++
		}
	}
	return rounds
}

// silentFor reports whether the target has not responded in that many rounds.
func (h history) silentFor(rounds int) bool {
	return h.last(rounds).count(paths.Sample.Silent) == rounds
}

// wentSilent reports whether the target has stopped responding two or three rounds ago.
func (h history) wentSilent() bool {
	return h.silentFor(2) && len(h) > 2 && !h.silentFor(min(4, len(h)))
}

// total leaves out silent rounds, which are outages.
func (h history) total() (sum paths.Sample) {
	for _, s := range h {
		if !s.Silent() {
			sum.Sent += s.Sent
			sum.Responses += s.Responses
		}
	}
	return sum
}

func (h history) lossy() bool {
	return h.count(paths.Sample.Partial) >= lossyRounds && h.total().Lossy()
}

// clean is far from lossy, so that one node does not find a shared loss lossy while another finds it clean.
func (h history) clean() bool {
	return len(h)-h.count(paths.Sample.Silent) >= lossyRounds && !h.silentFor(2) && h.count(paths.Sample.Partial) <= 1
}

// suspect reports whether more probes are needed.
func (h history) suspect() bool { return h.last(window/2).count(paths.Sample.Partial) > 0 }
