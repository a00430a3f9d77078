package attach

import (
	"testing"

	"nodenet/internal/state"
)

// lateLinks has a link that the kernel deletes after it has been looked up a few times.
type lateLinks struct {
	noLinks
	lookups int
}

func (l *lateLinks) Exists(string) bool {
	l.lookups++
	return l.lookups < 3
}

// TestCollectsDyingNamespace: the link of a deleted namespace outlives it for a moment.
func TestCollectsDyingNamespace(t *testing.T) {
	n := newNode(t)
	n.Links = new(lateLinks)
	if n.remains(t.Context(), &state.Endpoint{Boot: n.Boot, HostIf: "ve1", Netns: "/nowhere", NetnsID: "deleted"}) {
		t.Error("garbage collection leaves the attachment")
	}
}
