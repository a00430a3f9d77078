package robustness

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
)

// exists is the line of objects that have no other.
const exists = "exists"

// verify waits until all nodes agree on contents that the model allows, and DNS and packets follow them.
func (c *cluster) verify() {
	c.t.Helper()
	c.converge()
	var got contents
	c.eventually(patience, func() (err error) { got, err = c.checkRecords(); return err })
	c.noteContests()
	c.agreed, c.writes = got, nil
	if c.sweep() {
		c.verify()
		return
	}
	c.eventually(patience, c.checkTraffic)
	c.eventually(patience, c.checkHealthy)
	c.mu.Lock()
	breach := c.breach
	c.mu.Unlock()
	c.must(breach)
	c.note("verified")
}

// sweep removes the workloads that were detached, or whose command failed. It reports whether one had a record.
func (c *cluster) sweep() (wrote bool) {
	for _, w := range c.workloads {
		if w.held {
			continue
		}
		if c.agreed[w.object()] != nil {
			var endpoints []api.Endpoint
			c.must(c.query(w.node, "endpoints", &endpoints))
			for _, e := range endpoints {
				if e.Name == w.name {
					w.addrs = e.Addrs
				}
			}
			c.perform(conditions{}, c.detach(w))
			wrote = true
		}
		c.destroy(w)
	}
	return wrote
}

func (c *cluster) checkRecords() (got contents, err error) {
	var conflicts string
	open := contents{}
	for _, node := range c.nodes {
		own, err := c.observe(node)
		if err != nil {
			return nil, err
		}
		if got == nil {
			got = own
		}
		for _, o := range append(got.sorted(), own.sorted()...) {
			if !slices.Equal(got[o], own[o]) {
				return nil, violated(o.name, "%s is %s on node1 and %s on node%d", o, got[o], own[o], node)
			}
		}
	}
	for _, node := range c.nodes {
		var list []api.Conflict
		var ports []spec.Publish
		if err := errors.Join(c.query(node, "conflicts", &list), c.query(node, "publish ls", &ports)); err != nil {
			return nil, err
		}
		for _, conflict := range list {
			conflicts += conflict.What + "\n"
		}
		for _, p := range ports {
			if p.Source == spec.FromFile {
				open.add(object{"file-port", nodeName(node) + ":" + p.Key()}, p.To())
			} else {
				got.add(published(node, int(p.HostPort)), p.Target.String())
			}
		}
	}
	for _, o := range append(got.sorted(), open.sorted()...) {
		if o.kind == "file-port" && !slices.Equal(got[o], open[o]) {
			return nil, violated(o.name, "%s is stored as %s and open as %s", o, got[o], open[o])
		}
	}
	return got, c.check(got, conflicts)
}

// observe returns the objects of the whole cluster as one node lists them.
func (c *cluster) observe(node int) (contents, error) {
	var (
		status    api.Status
		endpoints []api.Endpoint
		trust     api.Trust
		ipv6      = api.PublishIPv6{On: true}
	)
	command := "nodectl export --all"
	export, err := c.run(node, patience, command, "")
	err = errors.Join(err, c.query(node, "status", &status), c.query(node, "endpoints", &endpoints))
	err = errors.Join(err, c.query(node, "trust ls", &trust), c.query(node, "publish ipv6 status", &ipv6))
	if err != nil {
		return nil, err
	}
	got := parseExport(export)
	for _, e := range endpoints {
		if e.Kind == "device" {
			got.add(object{"device", e.Name}, e.Node)
			continue
		}
		got.add(object{"endpoint", e.Name}, e.Node)
		if e.Network != "pods" && got[object{"network", e.Network}] == nil {
			return nil, violated(e.Network, "%s is on the network %s, which node%d lacks", e.Name, e.Network, node)
		}
	}
	for _, rule := range trust.Rules {
		got.add(object{"trust", rule.Prefix.String()}, map[bool]string{false: "add", true: "deny"}[rule.Deny])
	}
	if !ipv6.On {
		got.add(ipv4Only, exists)
	}
	if trust.Open {
		got.add(trustMode, exists)
	}
	for _, p := range append(status.Peers, api.Peer{Name: status.Node, Drained: status.Drained}) {
		if p.Drained != 0 && p.State != "left" {
			got.add(object{"drain", p.Name}, exists)
		}
	}
	for _, s := range status.Services {
		for _, b := range s.Backends {
			if s.Name == "fixed" && b.Weight != 1 {
				got.add(object{"weight", b.Addr.String()}, fmt.Sprint(b.Weight))
			}
			if s.Name == "fixed" && b.Draining {
				got.add(object{"draining", b.Addr.String()}, exists)
			}
		}
	}
	return got, c.checkUnique(status, endpoints)
}

func parseExport(text string) contents {
	got := contents{}
	var block object
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" || words[0] == "}" {
			continue
		}
		if words[0] == "dns_rule" { // its action comes before its name
			words[1], words[2] = words[2], words[1]
		}
		if line[0] != ' ' {
			block, words = object{words[0], words[1]}, words[2:]
		}
		switch rest := strings.Join(words, " "); {
		case block.kind == "network": // the cluster chooses its settings
			got.add(block, exists)
		case block.kind == "publish" && words[0] >= fmt.Sprint(filePort):
			got.add(object{"file-port", block.name + ":" + words[0]}, words[1])
		case block.kind == "publish", block.kind == "weight", block.kind == "device": // observed by their effects
		case rest != "{":
			got.add(block, rest)
		}
	}
	return got
}

// checkUnique reports an address, a range, a VNI or a node port with two holders.
func (c *cluster) checkUnique(status api.Status, endpoints []api.Endpoint) (err error) {
	holders := map[string]string{}
	claim := func(holder, kind string, what any) {
		key := fmt.Sprint(kind, " ", what)
		if other, taken := holders[key]; taken {
			err = violated(holder, "%s is assigned twice on %s: to %s and %s", key, status.Node, other, holder)
		}
		holders[key] = holder
	}
	for _, e := range endpoints {
		for _, addr := range e.Addrs {
			claim(e.Name, "address", addr)
		}
	}
	for _, n := range status.Networks {
		claim(n.Name, "range", n.Prefix)
		claim(n.Name, "VNI", n.TunnelID)
	}
	for _, s := range status.Services {
		if s.VIP != (netip.Addr{}) {
			claim(s.Name, "address", s.VIP)
		}
		if p := s.Ports[0].NodePort; p != 0 {
			claim(s.Name, "node port", p)
		}
	}
	return err
}
