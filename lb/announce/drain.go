package announce

import (
	"nodenet/internal/placement"
)

// noteFormer remembers from which node a drain moves the address to this one. This node takes the address
// although that one still has it.
func (a *announcer) noteFormer(was *placement.FloatingIP) {
	self, now := a.s.plan.Self, a.plan
	switch {
	case now == nil || now.Owner != self:
		a.former = ""
	case was != nil && was.Owner != self && (now.Drained(was.Owner) || was.Drained(self)):
		a.former = was.Owner
	}
	if a.former != "" && (!now.Living(a.former) || !now.Order[now.Rank(a.former)].Addr.IsValid()) {
		a.former = ""
	}
}
