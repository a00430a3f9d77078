package announce

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

// webNodes are three nodes that name 192.0.2.202 with these terms. Their order for it is node2, node3, node1.
func webNodes(terms ...uint64) []state.NodeView {
	list := nodes(3)
	for i, term := range terms {
		list[i].Web = &state.WebEntry{Addrs: []state.WebAddress{{Addr: addrN(202), Term: term}}}
	}
	return list
}

func down(list []state.NodeView, which ...int) []state.NodeView {
	for _, i := range which {
		list[i-1].Web.Down = true
	}
	return list
}

func TestWebOwner(t *testing.T) {
	offLAN, own := webNodes(0), webNodes(0, 0)
	offLAN[0].LANs = nil
	own[2].Addrs = append(own[2].Addrs, addrN(202))
	for name, tt := range map[string]struct {
		nodes      []state.NodeView
		owner, why string
	}{
		"nobody had it":                {nodes: webNodes(0, 0, 0), owner: "node2"},
		"only those that name it":      {nodes: webNodes(0), owner: "node1"},
		"the last holder keeps it":     {nodes: webNodes(2, 1, 0), owner: "node1"},
		"its entry does not answer":    {nodes: down(webNodes(2, 1, 0), 1), owner: "node2"},
		"no entry answers":             {nodes: down(webNodes(2, 1, 0), 1, 2, 3), owner: "node1"},
		"the holder is dead":           {nodes: dead(webNodes(2, 0, 0), 1), owner: "node2"},
		"the holder is suspected":      {nodes: with(webNodes(2, 0, 0), state.Suspect, 1), owner: "node1"},
		"all that name it are dead":    {nodes: dead(webNodes(1, 0), 1, 2), why: "is alive"},
		"none is on its LAN":           {nodes: offLAN, why: "interface on its LAN"},
		"it is the address of a third": {nodes: own, why: "node node3 has it"},
	} {
		t.Run(name, func(t *testing.T) {
			// A service on the same address follows the entry.
			for _, v := range []*state.View{viewOf(3, tt.nodes), viewOf(3, tt.nodes, svc("ssh", addrN(202)))} {
				list := Elect(v).Addrs
				if len(list) != 1 || list[0].Role != state.RoleIngress || list[0].Name != tt.owner || !strings.Contains(list[0].Why, tt.why) {
					t.Errorf("got %+v, want %q %q", list, tt.owner, tt.why)
				}
			}
		})
	}
}

func TestWebTerm(t *testing.T) {
	for name, tt := range map[string]struct {
		nodes []state.NodeView
		want  uint64
	}{
		"the first holder":        {webNodes(0, 0, 0), 1},
		"it is the highest":       {webNodes(5, 2, 0), 5},
		"above a dead holder":     {dead(webNodes(1, 4, 0), 2), 5},
		"one of two":              {dead(webNodes(1, 4), 2)[:2], 5},
		"cut off from the others": {dead(webNodes(1, 4, 0), 2, 3), 1},
	} {
		if got := placement.Term(viewOf(1, tt.nodes), addrN(202)); got != tt.want {
			t.Errorf("%s: term %d, want %d", name, got, tt.want)
		}
	}
}

// TestWebHolderWithOldTables: a node starts with tables in which it is the holder, and leaves the address to the node
// that took it in the meantime.
func TestWebHolderWithOldTables(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLAN(t)
		holder, returned := l.host(1), l.host(2)
		holder.run(viewOf(1, dead(webNodes(2, 1, 0), 2)))
		time.Sleep(time.Minute)
		returned.run(viewOf(2, webNodes(0, 1, 0)))
		defer stop([]*lanHost{holder, returned})
		time.Sleep(time.Minute)
		wantWho(t, l, addrN(202), 1)
		for _, line := range l.said() {
			if strings.Contains(line, macN(2).String()+" announces") {
				t.Fatal(line)
			}
		}
	})
}

// TestWebHolderRestarts: gossip calls the holder dead while its daemon restarts, but its kernel answers.
func TestWebHolderRestarts(t *testing.T) {
	for _, a := range []netip.Addr{addrN(202), netip.MustParseAddr("2001:db8::200")} {
		bubble.Test(t, func(t *testing.T) {
			list := webNodes(1, 0)
			list[0].Web.Addrs[0].Addr, list[1].Web.Addrs[0].Addr = a, a
			l := newLAN(t)
			holder, standby := l.host(1), l.host(2)
			holder.run(viewOf(1, list))
			standby.run(viewOf(2, list))
			defer standby.stop()
			time.Sleep(time.Minute)
			holder.stop()
			defer holder.kernel.alone()()
			standby.sees(viewOf(2, dead(list, 1)))
			time.Sleep(6 * time.Second)
			wantWho(t, l, a, 1)
			time.Sleep(time.Minute) // it does not come back
			wantWho(t, l, a, 2)
		})
	}
}

func TestIngressTakeoverIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newLAN(t).host(1)
		ssh := svc("ssh", addrN(203))
		h.run(viewOf(1, webNodes(0, 1), ssh))
		defer func() { h.stop() }()
		time.Sleep(time.Minute)
		if n := h.tookIngress.Load(); n != 0 {
			t.Errorf("a standby reports %d takeovers", n)
		}
		h.sees(viewOf(1, down(webNodes(0, 1), 2), ssh))
		time.Sleep(time.Minute)
		if n := h.tookIngress.Load(); n != 1 {
			t.Errorf("the new holder reports %d takeovers, want 1", n)
		}
	})
}
