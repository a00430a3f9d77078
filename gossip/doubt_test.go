package gossip

import (
	"slices"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/test/needs"
)

// A server starts while another one is dead, and somebody sends it all packets of the time when
// both were alive. Its membership believes them; the server does not.
func TestRecordedPacketsDeceiveNoStarter(t *testing.T) {
	for what, alone := range map[string]bool{"a peer knows it": false, "no peer can be reached": true} {
		t.Run(what, func(t *testing.T) {
			virtual(t, func(t *testing.T, l *lab) {
				ns := l.cluster(3)
				l.equal(ns...)
				l.allAlive(ns...)
				stays, dead, starts := ns[0], ns[1], ns[2]
				eventually(t, "peers saved", func() bool { c, err := identity.LoadCluster(starts.dir); return err == nil && len(c.Peers) == 2 })
				recs := starts.records()
				starts.stop()
				dead.write(name("last-word")) // which the starter gets from its peer
				l.equal(stays, dead)
				dead.stop()
				eventually(t, "the dead server is withdrawn", func() bool { return !stays.live(dead).Serving })
				var err error
				if starts.opts.Cluster, err = identity.LoadCluster(starts.dir); err != nil || len(starts.opts.Cluster.Absent) > 0 {
					t.Fatalf("cluster %+v, %v: want nobody absent", starts.opts.Cluster, err)
				}
				revived := func() int { return starts.log.count(`msg="node alive"`, string(dead.id.ID)) }
				before := revived()

				l.cut(stays, starts, alone)
				starts.start(recs)
				stop := l.net.replay(dead.addr, starts.addr)
				eventually(t, "the packets deceive the membership", func() bool {
					starts.mu.Lock()
					defer starts.mu.Unlock()
					m := starts.track.members[dead.id.ID]
					return m != nil && m.up
				})
				l.cut(stays, starts, false)
				l.equal(stays, starts)
				eventually(t, "the starter knows that the server is dead", func() bool {
					x := starts.live(dead)
					return x.State == state.Dead && !x.Serving
				})
				time.Sleep(10 * time.Second)
				stop()
				if n := revived() - before; n > 0 {
					t.Errorf("the dead server was taken for alive %d times", n)
				}
				dead.start(nil)
				l.allAlive(ns...)
			})
		})
	}
}

// A server that has just started counts a node as alive only when something besides the membership shows it.
func TestStarterDoubtsTheMembership(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	const peer, x = 1, 2
	old, last := state.Mark{Epoch: 7, Seq: 3}, state.Mark{Epoch: 7, Seq: 9}
	for name, tt := range map[string]struct {
		do          func(k *tracker, id state.NodeID, sign func(state.Mark))
		want, later want // during the grace and after it
	}{
		"nobody knows it": {want: want{state.Unknown, true}, later: want{state.Unknown, false}},
		"the tables bring what it signed meanwhile": {func(k *tracker, _ state.NodeID, sign func(state.Mark)) { sign(last) },
			want{state.Unknown, true}, want{state.Unknown, false}},
		"it signs something": {func(k *tracker, id state.NodeID, sign func(state.Mark)) {
			k.base = map[state.NodeID]state.Mark{id: old}
			sign(last)
		}, want{state.Alive, true}, want{state.Alive, true}},
		"a peer confirms it": {func(k *tracker, id state.NodeID, _ func(state.Mark)) {
			k.confirm([]state.NodeID{id})
		}, want{state.Alive, true}, want{state.Alive, true}},
		"one peer confirms it, another one saw it die": {func(k *tracker, id state.NodeID, sign func(state.Mark)) {
			k.confirm([]state.NodeID{id})
			k.tell(id, start, last, start)
			k.confirm([]state.NodeID{id})
			sign(last)
		}, want{state.Dead, false}, want{state.Dead, false}},
		"it signs something after a peer saw it die": {func(k *tracker, id state.NodeID, sign func(state.Mark)) {
			k.base = map[state.NodeID]state.Mark{id: old}
			k.tell(id, start, old, start)
			sign(last)
		}, want{state.Alive, true}, want{state.Alive, true}},
	} {
		t.Run(name, func(t *testing.T) {
			n := ids(t, 3)
			k, mark := newTracker(n[0], defaultTimings, start), old
			k.mark = func(id state.NodeID) state.Mark { return mark }
			k.join(n[x], member{epoch: 7, acked: start.Add(time.Hour)})
			speaks := func(now time.Time) map[state.NodeID]time.Time { return map[state.NodeID]time.Time{n[peer]: now} }
			k.compute(start, n, nil, speaks(start))
			if tt.do != nil {
				tt.do(k, n[x], func(m state.Mark) { mark = m })
			}
			for i, want := range []want{tt.want, tt.later} {
				after := []time.Duration{time.Second, time.Minute}[i]
				now := start.Add(after)
				live, _ := k.compute(now, n, nil, speaks(now))
				if l := live[n[x]]; l.State != want.state || l.Serving != want.serving {
					t.Errorf("after %s: %s, serving %v, want %+v", after, l.State, l.Serving, want)
				}
			}
		})
	}
}

// A peer that was cut off reports nearly all nodes as dead. A server that has just started and has
// heard otherwise keeps them.
func TestStarterKeepsNodesThatACutOffPeerLost(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	n := ids(t, 10)
	k := newTracker(n[0], defaultTimings, start)
	for _, id := range n[1:] {
		k.join(id, member{epoch: 1, acked: start})
	}
	k.compute(start, n, nil, nil)
	k.confirm(n)
	k.compute(start, n, nil, nil)
	list := func(ids []state.NodeID) (out []absence) {
		for _, id := range ids {
			out = append(out, absence{Node: id})
		}
		return out
	}
	if !k.cutOff(list(n[2:])) || k.cutOff(list(n[2:5])) {
		t.Error("want 8 lost nodes of 10 to be the peer's own loss, and 3 not")
	}
}

// In a large cluster most nodes are not connected to one that starts. It knows them to be alive
// soon, without a connection to each, and no other node has to write for it.
func TestStartInALargeCluster(t *testing.T) {
	needs.Speed(t)
	simulate(t, 5, 2*maxMesh, func(s *sim) {
		starts := s.nodes[7]
		marks := func() (out []state.Mark) {
			for _, n := range s.nodes {
				if n != starts {
					out = append(out, n.store.Snapshot().Head(n.id.ID).Mark)
				}
			}
			return out
		}
		seesAll := func(n *simNode) bool {
			return !slices.ContainsFunc(s.nodes, func(p *simNode) bool { return n.sees(p).State != state.Alive })
		}
		before := marks()
		starts.kill(true)
		s.wait(time.Second)
		starts.start()
		s.eventually(5*time.Second, "all are alive for the one that starts", func() bool { return seesAll(starts) })
		if k := len(starts.g.someLinks()); k == len(s.nodes)-1 {
			s.violated("it is connected to all %d others: this run shows nothing", k)
		}
		s.wait(defaultTimings.grace)
		if !seesAll(starts) {
			s.violated("some are no longer alive after the grace")
		}
		if !slices.Equal(before, marks()) {
			s.violated("other nodes wrote because of the start")
		}

		for _, n := range s.nodes {
			n.kill(false)
		}
		for _, n := range s.nodes {
			n.start()
		}
		s.eventually(10*time.Second, "all are alive for all after a power cut", func() bool {
			return !slices.ContainsFunc(s.nodes, func(n *simNode) bool { return !seesAll(n) })
		})
	})
}

// records are all that a node holds, as its disk would.
func (n *testNode) records() (recs []state.Record) {
	sn := n.store.Snapshot()
	for _, h := range sn.Heads() {
		recs = append(recs, sn.Delta(h.Owner, state.Mark{}, 0).Records...)
	}
	return recs
}
