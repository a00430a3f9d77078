package gossip

import (
	"slices"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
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
					m, _ := starts.monitor.Member(dead.id.ID)
					return m.Up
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

// In a large cluster most nodes are not connected to one that starts. It knows them to be alive
// soon, without a connection to each, and no other node has to write for it.
func TestStartInALargeCluster(t *testing.T) {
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
