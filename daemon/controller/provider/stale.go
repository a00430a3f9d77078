package provider

import (
	"fmt"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// A provider's reads may lag behind its writes, and need not agree with each other, as at EC2
// (hashicorp/terraform-provider-aws#16808). So a successful take, by any node, outweighs reads for a while.
const (
	staleFor     = time.Minute     // how long a read may show the state before a take
	confirmEvery = 5 * time.Second // the owner queries the holder while reads contradict its take
)

// lastTake is what is known of the latest move of a prefix. The zero value stands for none.
type lastTake struct {
	at          time.Time
	own         bool   // by this node
	confirmed   bool   // a read has shown this node since
	contrary    string // the holder in the latest read, if that was taken for stale
	ineffective bool   // no read has confirmed it in time, so the next take has to show at once
}

func (t *lastTake) recent() bool { return time.Since(t.at) < staleFor }

// read notes the provider's response to verbHolder. It returns an error if a take has had no effect.
func (p *progress) read(holder string, r *placement.ProviderRoute, v *state.View) error {
	t := &p.take
	t.contrary = ""
	p.holder = holder
	p.askAt = time.Now().Add(verifyEvery)

	switch {
	case holder == holderSelf && !t.own && t.recent() && r.Holder != "" && r.Holder != v.Self:
		p.holder = v.NodeName(r.Holder)
	case holder == holderSelf:
		t.confirmed = true
		t.ineffective = false
	case p.chosen == 0:
		t.ineffective = false
	case !t.own:
	case t.recent() && !t.ineffective:
		t.contrary = holder
		p.holder = holderSelf
		p.askAt = time.Now().Add(confirmEvery)
	case !t.confirmed:
		t.own = false
		t.ineffective = true
		p.refused = true
		p.failures = max(p.failures, maxFailures) // the wait has taken the place of retries
		return fmt.Errorf("take succeeded, but the holder is %s", holder)
	}
	return nil
}
