package paths

// LossyPercent is the share of unanswered probes from which a path or a link is lossy.
const LossyPercent = 10

// Sample counts the probes to one target, and their responses.
type Sample struct{ Sent, Responses int }

// Silent reports whether nothing has returned. That is an outage, and no measure of loss.
func (s Sample) Silent() bool { return s.Responses == 0 }

// Partial reports whether some probes got a response, but not all.
func (s Sample) Partial() bool { return s.Responses > 0 && s.Responses < s.Sent }

// Excess is positive if more than LossyPercent were lost. Each probe takes 1 from it, and each lost one adds as much as
// the probes that it may go with.
func (s Sample) Excess() int { return (s.Sent-s.Responses)*100/LossyPercent - s.Sent }

// Lossy reports whether at least LossyPercent were lost.
func (s Sample) Lossy() bool { return s.Sent > 0 && s.Excess() >= 0 }
