package carrier

import (
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/lb/passon"
	"nodenet/overlay/conntrack"
)

func TestCarried(t *testing.T) {
	self := state.NodeView{ID: "a", Self: true, Node: state.Node{Advertise: netip.MustParseAddr("10.0.0.1")}}
	flow := conntrack.Connection{Proto: unix.IPPROTO_TCP, Src: netip.MustParseAddrPort("203.0.113.1:9"),
		Dest: netip.MustParseAddrPort("192.0.2.1:80")}
	use, now := passon.Use{Prefix: netip.MustParsePrefix("192.0.2.1/32"), Static: true}, time.Now()
	var failure error
	c := New(Options{Env: controller.Env{Self: "a"},
		Flows: func() ([]conntrack.Connection, error) { return []conntrack.Connection{flow}, failure }})
	check := func(what string, after time.Duration, want int) {
		t.Helper()
		now = now.Add(after)
		v := state.NewView(state.View{Self: "a", Nodes: []state.NodeView{self}}, nil, nil)
		if got := c.carried(v, []passon.Use{use}, now); len(got) != want {
			t.Errorf("%s: carries %v", what, got)
		}
	}
	check("a connection from before the start", 0, 1)
	check("it is still open", time.Hour, 1)
	flow.Src, failure = netip.AddrPortFrom(self.Advertise, 9), errors.New("interrupted")
	check("the table cannot be read", time.Hour, 1)
	failure = nil
	check("only the host itself has one", time.Hour, 0)
	use.Seen = true
	check("a client arrives", 0, 1)
	use.Stranded = true
	check("it cannot reply", 0, 0)
	use.Stranded = false
	check("it can again", 0, 1)
	use.Seen = false
	check("a minute later", time.Minute, 1)
	self.Drain = &state.Drain{At: 1}
	check("drained", 0, 0)
}

func TestPromptsClientsThatItCannotServe(t *testing.T) {
	v := state.NewView(state.View{Self: "a", Nodes: []state.NodeView{{ID: "a", Self: true}}}, nil, nil)
	client := netip.MustParseAddrPort("203.0.113.1:9")
	lost, served := netip.MustParseAddrPort("192.0.2.1:80"), netip.MustParseAddrPort("192.0.2.2:80")
	var prompted []netip.AddrPort
	c := New(Options{
		Flows: func() ([]conntrack.Connection, error) {
			return []conntrack.Connection{{Proto: unix.IPPROTO_TCP, Src: client, Dest: lost},
				{Proto: unix.IPPROTO_TCP, Src: client, Dest: served}}, nil
		},
		Prompt: func(_, server netip.AddrPort) error {
			prompted = append(prompted, server)
			return nil
		}})
	uses := []passon.Use{{Prefix: netip.PrefixFrom(lost.Addr(), 32), CutOff: true}, {Prefix: netip.PrefixFrom(served.Addr(), 32)}}
	began := time.Now()
	for _, after := range []time.Duration{0, promptTime, time.Hour} {
		c.prompt(v, uses, began.Add(after))
	}
	if want := []netip.AddrPort{lost, lost}; !slices.Equal(prompted, want) {
		t.Errorf("the clients of %v were prompted, want %v", prompted, want)
	}
}
