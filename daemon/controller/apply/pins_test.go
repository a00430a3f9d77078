package apply_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/boundary"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// rename writes this node's record as a start with another name does.
func (c *cluster) rename(name string) {
	sn := c.Store.Snapshot()
	node := sn.View().NodeByID(c.Self).Node
	node.Name = name
	c.Config.Node.Name = name
	c.Put(append(sn.PinsBeforeRename(name), state.Put(state.Owner, state.KindNode, "self", node))...)
}

func (c *cluster) join(name, addr string) state.NodeID {
	return c.Peer(state.Node{Name: name, Advertise: netip.MustParseAddr(addr), Features: state.Features()}, c.Config)
}

func (c *cluster) forget(id state.NodeID) {
	c.Put(state.Put(state.Cluster, state.KindForgotten, string(id), state.Forgotten{By: c.Self, Epoch: 1}))
}

// keepPins does the controller's work, and wants it to come to an end.
func (c *cluster) keepPins() {
	c.t.Helper()
	for range 3 {
		c.Put(c.Store.Snapshot().PinOps()...)
	}
	if ops := c.Store.Snapshot().PinOps(); ops != nil {
		c.t.Errorf("further ops: %+v", ops)
	}
	c.must(c.Store.CheckView())
}

func (c *cluster) boundary() *boundary.Boundary {
	return &boundary.Boundary{Env: c.Env.Env, Clients: func(v *state.View) *access.Clients {
		return access.Derive(v, access.Host{Node: c.Config.Node.Name,
			Addrs: []access.Address{{Interface: "eth0", Prefix: netip.MustParsePrefix("10.19.0.5/16")}}})
	}}
}

// rulesOn wants the rules that apply to a node to be these, as + or - and their prefix.
func (c *cluster) rulesOn(id state.NodeID, want string) {
	c.t.Helper()
	v := c.View()
	var got []string
	for _, r := range v.Trust.Rules {
		if v.Trust.Applies(&r, id, v.NodeName(id)) {
			got = append(got, map[bool]string{false: "+", true: "-"}[r.Deny]+r.Prefix.String())
		}
	}
	if text := strings.Join(got, " "); text != want {
		c.t.Errorf("rules on %s: %q, want %q", v.NodeName(id), text, want)
	}
}

func (c *cluster) pinProblems(want ...string) {
	c.t.Helper()
	var got []string
	for _, p := range c.boundary().PinStatus().Problems {
		got = append(got, p.Code+" "+p.Subject)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("problems %q, want %q", got, want)
	}
}

func trustRules(node string) []state.TrustRule {
	return []state.TrustRule{{Prefix: netip.MustParsePrefix("10.19.0.0/16"), Deny: true, Node: node},
		{Prefix: netip.MustParsePrefix("10.20.0.0/16"), Node: node}}
}

// storeUnpinned writes rules as 0.2.0 did.
func (c *cluster) storeUnpinned(rules []state.TrustRule) {
	for _, r := range rules {
		c.Put(state.Put(state.Cluster, state.KindTrustRule, r.Key(), r))
	}
}

const bothRules = "-10.19.0.0/16 +10.20.0.0/16"

func TestTrustRulesFollowARename(t *testing.T) {
	for name, store := range map[string]func(*cluster){
		"by commands": func(c *cluster) {
			for _, r := range trustRules("node1") {
				_, err := c.boundary().Add(t.Context(), api.TrustRule(r))
				c.must(err)
			}
		},
		"stored by 0.2.0":          func(c *cluster) { c.storeUnpinned(trustRules("node1")); c.keepPins() },
		"renamed with the upgrade": func(c *cluster) { c.storeUnpinned(trustRules("node1")) },
	} {
		t.Run(name, func(t *testing.T) {
			c := open(t)
			store(c)
			denied, added := netip.MustParseAddr("10.19.0.9"), netip.MustParseAddr("10.20.0.9")
			for _, step := range []func(){func() { c.Config.Node.Name = "fresh" }, func() { c.rename("fresh") }, c.keepPins} {
				step()
				if clients := c.boundary().Clients(c.View()); clients.Kind(denied) != access.Denied || clients.Kind(added) != access.Trusted {
					t.Errorf("trusted: %v", clients.OfKind(access.Trusted).Prefixes())
				}
			}
			if !c.Store.Snapshot().Has(trustRules("fresh")[0].ID()) {
				t.Error("an older version finds no rule under the new name")
			}
			shown, err := c.boundary().Show(t.Context())
			if err != nil || len(shown.Rules) != 2 || shown.Rules[0].Node != "fresh" || shown.Rules[1].Node != "fresh" {
				t.Errorf("trust ls: %+v, %v", shown, err)
			}
			c.pinProblems()

			other := c.join("node1", "192.0.2.2")
			c.keepPins()
			c.rulesOn(other, "")
			_, err = c.boundary().Add(t.Context(), api.TrustRule(trustRules("node1")[1]))
			c.must(err)
			c.rulesOn(other, "+10.20.0.0/16")
			c.rulesOn(c.Self, bothRules)

			c.must(c.boundary().Remove(t.Context(), "10.19.0.0/16@fresh"))
			c.must(c.boundary().Remove(t.Context(), "10.20.0.0/16@fresh"))
			c.keepPins()
			c.rulesOn(c.Self, "")
			if len(c.View().Pins) != 1 {
				t.Errorf("pins: %v", c.View().Pins)
			}
		})
	}
}

// TestTrustRulesOfAReplacedNode: its successor inherits what is denied, and not what is allowed.
func TestTrustRulesOfAReplacedNode(t *testing.T) {
	for _, when := range []string{"before the upgrade", "after the upgrade"} {
		c := open(t)
		lost := c.join("vps", "192.0.2.2")
		c.storeUnpinned(trustRules("vps"))
		if when == "after the upgrade" {
			c.keepPins()
		}
		c.forget(lost)
		c.keepPins()
		c.pinProblems("trust-rule-unmatched 10.19.0.0/16@vps", "trust-rule-unmatched 10.20.0.0/16@vps")

		successor := c.join("vps", "192.0.2.3")
		c.rulesOn(successor, "-10.19.0.0/16")
		c.keepPins()
		c.rulesOn(successor, "-10.19.0.0/16")
		c.pinProblems("trust-rule-unmatched 10.20.0.0/16@vps")
		if got := c.View().Trust.Pins["10.19.0.0/16@vps"]; got != successor {
			t.Errorf("%s: the denial would not follow a rename of the successor: it is pinned to %q", when, got)
		}
		_, err := c.boundary().Add(t.Context(), api.TrustRule(trustRules("vps")[1]))
		c.must(err)
		c.rulesOn(successor, bothRules)
		c.pinProblems()
	}
}

// TestSettingsStayWithTheirNode: grants, backends and ports follow a rename, also when another node takes the name.
func TestSettingsStayWithTheirNode(t *testing.T) {
	c := open(t)
	c.encrypt()
	self := c.View().NodeByID(c.Self).Node
	self.Features = state.Features()
	c.Put(state.Put(state.Owner, state.KindNode, "self", self))
	c.workload("1", "a", "10.244.0.2")
	file := svc("nas", "backend 192.168.1.50@node1") + "publish node1 8080 a:80\n" +
		"device phone {\npublic_key " + keyText(1) + "\nlan 192.168.1.0/24@node1\nexit_node node1\n}\n"
	c.apply("f", "", file, "add service nas.default", "add publish node1:8080/tcp", "add device phone")
	inForce := func(when string) {
		t.Helper()
		v := c.View()
		for _, r := range v.Device("phone").Routes {
			if !r.Here {
				t.Errorf("%s: %s does not leave by its node: %s", when, r.Name, r.Problem)
			}
		}
		if s := v.Service("default/nas").Backends[0].Site; s == nil || !s.Here || s.Problem != "" {
			t.Errorf("%s: the backend's site is %+v", when, s)
		}
		c.ports.Kind().Done(t.Context(), v, []spec.NodePublish{{}}, nil)
		c.published("8080/tcp 10.244.0.2:80")
		c.notInForce()
	}
	c.rename("fresh")
	inForce("after a rename")
	c.join("node1", "192.0.2.2")
	c.keepPins()
	inForce("after another node has taken the name")
	c.pinProblems("node-renamed device phone exit_node@node1", "node-renamed device phone lan 192.168.1.0/24@node1",
		"node-renamed publish 8080/tcp@node1", "node-renamed service default/nas backend 192.168.1.50@node1")

	c.apply("f", "prune", strings.ReplaceAll(file, "node1", "fresh"), "change service nas.default",
		"add publish fresh:8080/tcp", "change device phone", "remove publish node1:8080/tcp")
	inForce("with the new name")
	c.pinProblems()
}

// TestSuccessorInheritsNoPermission: neither its name nor a repeated apply passes anything to another machine.
// Only RunPins passes on the ports of files, which the leave fault of test/e2e/robustness covers.
func TestSuccessorInheritsNoPermission(t *testing.T) {
	c := open(t)
	c.encrypt()
	c.workload("1", "a", "10.244.0.2")
	lost := c.join("vps", "192.0.2.2")
	port := "publish vps 8080 a:80\n"
	c.apply("f", "", port, "add publish vps:8080/tcp")
	phone := api.DeviceRequest{Name: "phone", Node: "node1", PublicKey: keyText(1), DeviceGrants: spec.DeviceGrants{ExitNode: "vps"}}
	_, err := c.devices.Add(t.Context(), phone)
	c.must(err)

	c.forget(lost)
	successor := c.join("vps", "192.0.2.3")
	c.keepPins()
	c.apply("f", "", port)
	c.notInForce("object-target-missing publish vps:8080/tcp")
	if r := c.View().Device("phone").Routes[0]; !strings.Contains(r.Problem, "an earlier node called vps") {
		t.Errorf("the exit: %+v", r)
	}

	c.apply("f", "prune force", "", "remove publish vps:8080/tcp")
	c.apply("f", "", port, "add publish vps:8080/tcp")
	c.notInForce()
	_, err = c.devices.Add(t.Context(), phone)
	c.must(err)
	if n := c.View().NodeOf(state.ExitRef("phone", "vps")); n == nil || n.ID != successor {
		t.Errorf("the exit node after the command: %+v", n)
	}
}
