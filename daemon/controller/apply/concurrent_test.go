package apply_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/daemon/controller/space"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

// command is one that a user runs on a node.
type command func(*cluster) error

func (c *cluster) run(commands ...command) {
	c.t.Helper()
	for _, cmd := range commands {
		time.Sleep(time.Second) // virtual
		c.must(cmd(c))
	}
}

func file(text string) command {
	return func(c *cluster) error {
		_, err := c.Apply(c.t.Context(), c.request("shop", "prune force", text))
		return err
	}
}

// db is a file with a service and a name for some hosts.
func db(hosts ...int) command {
	var backends, records string
	for _, h := range hosts {
		backends += fmt.Sprintf("backend 192.0.2.%d\n", h)
		records += fmt.Sprintf("name db.example 192.0.2.%d\n", h)
	}
	return file("service db {\nport 5432\n" + backends + "}\n" + records)
}

func addBackend(host byte) command {
	return func(c *cluster) error {
		_, err := c.services.ChangeBackend(c.t.Context(),
			api.BackendChange{Service: "db", Backend: spec.Backend{Addr: netip.AddrFrom4([4]byte{192, 0, 2, host})}})
		return err
	}
}

func addName(target string) command {
	return func(c *cluster) error {
		_, err := c.names.Add(c.t.Context(), spec.Name{Name: "db.example", Target: target})
		return err
	}
}

func removeName(c *cluster) error { return c.names.Remove(c.t.Context(), "db.example") }

func removeService(c *cluster) error { return c.services.Remove(c.t.Context(), "db") }

const denial = "policy db {\nselect app=db\ndeny ingress\n}\n"

func addPolicy(c *cluster) error {
	_, err := c.policies.Add(c.t.Context(), c.request("", "", denial).Objects.Policies[0])
	return err
}

// shared returns the Cluster records, as they arrive at a peer.
func (c *cluster) shared() (list []state.Record) {
	for i := range state.NumBuckets {
		for _, r := range c.Store.Snapshot().Bucket(i) {
			if r.ID.Class == state.Cluster {
				data, err := state.Encode(r)
				c.must(err)
				list = append(list, state.Record{})
				c.must(state.Decode(data, &list[len(list)-1]))
			}
		}
	}
	return list
}

func (c *cluster) merge(list ...state.Record) {
	_, err := c.Store.Merge(list, false)
	c.must(err)
	c.must(c.Store.CheckView())
}

func heal(nodes ...*cluster) {
	var all []state.Record
	for _, c := range nodes {
		all = append(all, c.shared()...)
	}
	for _, c := range nodes {
		c.merge(all...)
	}
}

// split returns two upgraded nodes that lose contact after some commands.
func split(t *testing.T, before ...command) (a, b *cluster) {
	a, b = open(t), open(t)
	for _, c := range []*cluster{a, b} {
		node := c.View().Nodes[0].Node
		node.Features = state.Features()
		c.Put(state.Put(state.Owner, state.KindNode, "self", node))
	}
	a.run(before...)
	heal(a, b)
	a.cutOff, b.cutOff = true, true
	return a, b
}

func (c *cluster) conflicts() (text string) {
	list, err := space.New(space.Options{Env: c.Env.Env}).ListConflicts(c.t.Context())
	c.must(err)
	for _, x := range list {
		text += x.What + "\n"
	}
	return text
}

func TestConcurrentCommands(t *testing.T) {
	type do = []command
	for name, tt := range map[string]struct {
		before, earlier, later, want do
		conflict                     string
	}{
		"two files":             {do{db(1)}, do{db(2)}, do{db(3)}, do{db(3)}, "backend/default/db/192.0.2.2"},
		"two new objects":       {nil, do{db(2)}, do{db(3)}, do{db(3)}, "name/db.example A 192.0.2.2"},
		"a part that stays":     {do{db(1)}, do{db(2)}, do{db(1, 3)}, do{db(1, 3)}, "192.0.2.2"},
		"equal files":           {do{db(1)}, do{db(2)}, do{db(2)}, do{db(2)}, ""},
		"two additions":         {do{db(1)}, do{addBackend(2), addName("192.0.2.2")}, do{addBackend(3), addName("192.0.2.3")}, do{db(1, 2, 3)}, ""},
		"file, then addition":   {do{db(1)}, do{db(2)}, do{addBackend(3)}, do{db(2), addBackend(3)}, ""},
		"change, then removal":  {do{db(1)}, do{db(2)}, do{removeName, removeService}, nil, "192.0.2.2"},
		"change, then prune":    {do{db(1)}, do{db(2)}, do{file("")}, nil, "192.0.2.2"},
		"removal, then backend": {do{db(1)}, do{file("")}, do{addBackend(3)}, nil, "backend/default/db/192.0.2.3"},
		"repeated file":         {do{db(1)}, do{file("")}, do{db(1)}, do{db(1)}, "service/default/db"},
		"repeated twice":        {do{file(denial)}, do{file("")}, do{file(denial), file(denial)}, do{addPolicy}, "policy/default/db"},
		"repeated command":      {do{file(denial)}, do{file("")}, do{addPolicy}, do{addPolicy}, "policy/default/db"},
		"all kinds repeated":    {do{file(shop)}, do{file("")}, do{file(shop)}, do{file(shop)}, "reservation/"},
		"address, then alias":   {nil, do{addName("192.0.2.1")}, do{addName("x.example")}, do{addName("x.example")}, "db.example A"},
		"alias, then address":   {nil, do{addName("x.example")}, do{addName("192.0.2.1")}, do{addName("192.0.2.1")}, "db.example CNAME"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				a, b := split(t, tt.before...)
				a.run(tt.earlier...)
				b.run(tt.later...)
				heal(a, b)
				want := open(t)
				want.run(tt.want...)
				for _, c := range []*cluster{a, b} {
					if d := cmp.Diff(want.export(), c.export()); d != "" {
						t.Errorf("objects (-want +got):\n%s", d)
					}
					if got := c.conflicts(); !strings.Contains(got, tt.conflict) || tt.conflict == "" && got != "" {
						t.Errorf("conflicts %q, want %q", got, tt.conflict)
					}
				}
			})
		})
	}
}

// Whatever arrives when, the result is that of the commands in their order on one node. Backend 1 is in every file, so
// it must never be missing.
func TestAnyOrderOfArrival(t *testing.T) {
	for seed := range uint64(40) {
		bubble.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			a, b := split(t, db(1))
			serial, c := split(t, db(1))
			nodes := []*cluster{a, b, c}
			heal(nodes...)
			for range 15 {
				host, node := 2+random.IntN(5), nodes[random.IntN(3)]
				cmd := []command{db(1, host), addBackend(byte(host)), addName(fmt.Sprint("192.0.2.", host))}[random.IntN(3)]
				node.run(cmd)
				serial.run(cmd)
				to, list := nodes[random.IntN(3)], node.shared()
				for _, i := range random.Perm(len(list))[:random.IntN(len(list))] {
					to.merge(list[i])
					if to.View().BackendAt("default/db/192.0.2.1") == nil {
						t.Fatalf("seed %d: %s removed a backend that stays", seed, list[i].ID)
					}
				}
			}
			heal(nodes...)
			for _, node := range nodes {
				if d := cmp.Diff(serial.export(), node.export()); d != "" {
					t.Fatalf("seed %d (-want +got):\n%s", seed, d)
				}
			}
		})
	}
}

func TestWritesInOneMillisecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := split(t, db(1))
		time.Sleep(time.Second)
		a.must(db(2, 3, 4)(a))
		b.must(db(1, 5)(b))
		either := []string{a.export(), b.export()}
		heal(a, b)
		if got := a.export(); !slices.Contains(either, got) || got != b.export() {
			t.Errorf("a mixture of two files:\n%s\n%s", got, b.export())
		}
	})
}

func TestLateNodeReportsNoConflict(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for first := range 12 {
			a, b := split(t, db(1))
			a.run(db(2), db(3))
			list := a.shared()
			b.merge(list[first%len(list)])
			heal(a, b)
			if got := a.conflicts() + b.conflicts(); got != "" {
				t.Errorf("conflicts without concurrent writes:\n%s", got)
			}
		}
	})
}

func TestRepeatedWritesLeaveNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := split(t, db(1))
		b.run(db(2))
		a.run(db(1))
		heal(a, b)
		a.run(db(1), addName("192.0.2.1"), file("")) // the name still belongs to the file
		for _, r := range a.shared() {
			if !r.Deleted {
				t.Errorf("%s would never be collected", r.ID)
			}
		}
	})
}

func TestTwoServicesClaimTheSame(t *testing.T) {
	claim := func(name string) command {
		return func(c *cluster) error {
			s := fake.Web("10.96.0.77")
			s.Name, s.Ports[0].NodePort, s.Addresses = name, 30080, []netip.Addr{netip.MustParseAddr("192.0.2.80")}
			s.Complete()
			c.Put(state.Put(state.Cluster, state.KindService, s.Key(), s))
			return nil
		}
	}
	bubble.Test(t, func(t *testing.T) {
		a, b := split(t)
		holder := func(c *cluster, want string) {
			t.Helper()
			for s := range c.View().Services() {
				if has := s.Name == want; s.VIP.IsValid() != has || (s.Ports[0].NodePort == 30080) != has {
					t.Errorf("%s has VIP %s and node port %d, want them at %s", s.Name, s.VIP, s.Ports[0].NodePort, want)
				}
			}
			c.must(c.Store.CheckView())
		}
		a.run(claim("earlier"))
		b.run(claim("later"))
		heal(a, b)
		holder(a, "later")
		holder(b, "later")
		if got := a.conflicts(); got != "VIP 10.96.0.77\nnode port 30080/tcp\nport 80/tcp of address 192.0.2.80\n" {
			t.Errorf("conflicts:\n%s", got)
		}
		a.must(a.services.Remove(t.Context(), "later.apps"))
		holder(a, "earlier")
		if got := a.conflicts(); got != "" {
			t.Errorf("conflicts after the removal:\n%s", got)
		}
	})
}

// As in moby/swarmkit#1494.
func TestNodePortTwiceInOneService(t *testing.T) {
	c, s := open(t), fake.Web("")
	s.Ports = []spec.ServicePort{{Name: "a", Port: 80, NodePort: 30080}, {Name: "b", Port: 81, NodePort: 30080}}
	s.Complete()
	c.Put(state.Put(state.Cluster, state.KindService, s.Key(), s))
	if got := c.conflicts(); got != "node port 30080/tcp\n" {
		t.Errorf("conflicts %q", got)
	}
}

func TestMarkOfAbandonedFileIsDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := open(t)
		c.run(db(1), removeName)
		time.Sleep(25 * time.Hour)
		c.apply("other", "", denial, "add policy db.default")
		var marks []string
		for rec := range state.All[state.Applied](c.Store.Snapshot()) {
			marks = append(marks, rec.ID.Key)
		}
		if d := cmp.Diff([]string{"policy db.default", "service db.default"}, marks); d != "" {
			t.Errorf("marks (-want +got):\n%s", d)
		}
	})
}
