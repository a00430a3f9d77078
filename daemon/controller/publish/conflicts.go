package publish

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/portindex"
)

// localhosts are where a port that is published on every address is served too.
var localhosts = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// hostPort is a port of this host of which the balancer takes the packets.
type hostPort struct {
	spec.Publish
	nodePort string // the service whose node port it is; empty: a published port
	families string // the one IP version of that service; empty: both
	dual     bool   // the workload behind a published port has an IPv6 address too

	ofKubernetes bool // that service is
}

func (p hostPort) String() string {
	if p.nodePort != "" {
		return fmt.Sprintf("node port %d/%s of service %s", p.HostPort, p.Protocol, p.nodePort)
	}
	return "published port " + p.Key()
}

// takes reports whether a socket would miss packets, or the port could not be
// served, because both have the same port. A published port takes packets of its
// target's IP versions, a node port those of its service's. Another address of
// 127.0.0.0/8 than ours is left alone.
func (p hostPort) takes(s sockets.Socket) bool {
	at := s.At.Addr()
	v4, v6 := p.Target.Is4(), p.Target.Is6()
	if !p.Target.IsValid() { // a workload that has no address yet gets one of IPv4
		v4, v6 = p.families != spec.IPv6, p.nodePort != "" && p.families != spec.IPv4
	} else if p.dual && v4 && !p.HostAddr.IsValid() {
		v4, v6 = true, true
	}
	switch port := s.At.Port(); {
	case s.Proto != p.Protocol || port < p.HostPort || port > p.LastPort():
		return false
	case at.IsUnspecified() && at.Is6() && !s.V6:
		return true // both
	case p.HostAddr.IsValid() && !at.IsUnspecified():
		return at == p.HostAddr
	case p.HostAddr.IsLoopback(): // served by the daemon, whatever the target
		return at.Is4() == p.HostAddr.Is4()
	case at.Is4() && !v4 || at.Is6() && !v6:
		return false
	case at.IsLoopback():
		return slices.Contains(localhosts, at) && p.nodePort == "" && p.Protocol != "sctp"
	}
	return true
}

// Conflict is a port that a process of the host, or another published port, has too.
type Conflict struct {
	port     hostPort
	socket   sockets.Socket
	process  string // as sockets.Host.Owners returns it; empty: not known
	withheld bool   // the port is declared and not in use
	other    string // the published port, node port or stopped owner that is in the way; empty: a process is
	dns      bool   // the process is this node's DNS server
	ingress  bool   // the process is this node's ingress
}

// cause says what has the port.
func (c Conflict) cause() string {
	if c.other != "" {
		return c.other
	}
	verb := "listens on"
	if c.socket.Proto == "udp" {
		verb = "is bound to"
	}
	return fmt.Sprintf("%s %s %s/%s", cmp.Or(c.process, "a process of this host"), verb, c.socket.At, c.socket.Proto)
}

func (c Conflict) String() string {
	if c.withheld {
		return fmt.Sprintf("%s is not in use: %s", c.port, c.cause())
	}
	return fmt.Sprintf("%s takes the packets of a process: %s and receives nothing there", c.port, c.cause())
}

// Fix says what to do.
func (c Conflict) Fix() string {
	switch {
	case c.ingress:
		return "add a route with `nodectl ingress add` instead, or free the port: write `ingress off` or " +
			"`ingress 8080 8443` in the node block of the Nodefile and restart nodenet"
	case c.dns:
		return "take that address out of `bind` in the Nodefile's DNS block and restart nodenet, or publish the port " +
			"on another address"
	case c.port.nodePort != "" && c.withheld && c.socket.At.IsValid():
		return fmt.Sprintf("give the Service another node port, or stop the process and run `nodectl handover %d`", c.socket.At.Port())
	case c.port.nodePort != "" && c.other != "":
		return "publish another port, or give the service another node port"
	case c.port.nodePort != "":
		return "move the process to a port outside the node ports, or give the service another node port"
	case c.withheld && c.socket.At.IsValid():
		return fmt.Sprintf("stop the process and run `nodectl handover %d`, or publish another port", c.socket.At.Port())
	case c.withheld:
		return "stop the process or publish another port; the port comes into use within seconds"
	}
	return "stop the process, or publish another port"
}

// conflicts returns the first socket that each port is in the way of. Nothing on the resolver's address is
// one. Nor is a socket that only reserves its port, except for Docker's containers.
func (ps *Ports) conflicts(mode probing, ports ...hostPort) (out []Conflict, err error) {
	if ps.Sockets == nil || len(ports) == 0 {
		return nil, nil
	}
	bound, err := ps.held.others(ps.Sockets)
	if err != nil {
		return nil, err
	}
	ps.forgetClosed(bound)
	var byPort portindex.Index[sockets.Socket]
	for _, s := range bound {
		byPort.Add(s.At.Port(), s.At.Port(), s)
	}
	own := sync.OnceValue(ps.Sockets.Own)
	taken := make([][]sockets.Socket, len(ports))
	var inodes []uint32
	for i, p := range ports {
		for s := range byPort.Within(p.HostPort, p.LastPort()) {
			if p.takes(s) && s.At.Addr() != ps.Config.ServiceRange.DNS && !ps.dnsMakesWay(p, s, own) {
				taken[i], inodes = append(taken[i], s), append(inodes, s.Inode)
			}
		}
	}
	owners := sync.OnceValue(func() map[uint32]string { return ps.Sockets.Owners(inodes...) })
	for i, p := range ports {
		// Docker reserves no port on our networks, so such a socket is another container's.
		rival := func(s sockets.Socket) bool { return p.Source == state.EndpointDocker || !ps.reserved(s, owners, mode) }
		if j := slices.IndexFunc(taken[i], rival); j >= 0 {
			s := taken[i][j]
			c := Conflict{port: p, socket: s, process: owners()[s.Inode], dns: ownDNS(s, own)}
			if ps.atIngressPort(s) && s.At.Addr().IsUnspecified() && ps.isOwn(s) {
				c.process, c.ingress = "nodenet's ingress", true
			}
			out = append(out, c)
		}
	}
	return out, nil
}

// CheckFree refuses to publish a port that a process of this host has, or
// whose protocol the kernel cannot translate.
func (ps *Ports) CheckFree(list ...spec.Publish) error {
	var ports []hostPort
	for _, p := range list {
		if p.Protocol == "sctp" && ps.NoSCTP != nil && ps.NoSCTP() {
			return api.Invalid("publish %s: this kernel does not track SCTP: load nf_conntrack with "+
				"CONFIG_NF_CT_PROTO_SCTP", p.Key())
		}
		ports = append(ports, hostPort{Publish: p})
	}
	return ps.checkFree(ports...)
}

func (ps *Ports) checkFree(ports ...hostPort) error {
	found, err := ps.conflicts(active, ports...)
	if len(found) > 0 && ps.Sockets.Own()[found[0].socket.Inode] {
		// Perhaps the balancer has not yet closed the port of a workload that has just ended.
		ps.Settle(context.Background(), ps.Store.Snapshot().Rev())
		found, err = ps.conflicts(active, ports...)
	}
	if err != nil {
		ps.Log.Warn("processes with the same port are not looked for", "err", err)
	}
	if len(found) == 0 {
		return nil
	}
	c, fix := found[0], "stop it, or choose another port"
	if c.dns || c.ingress {
		fix = c.Fix()
	}
	if ps.OwnPort(ps.Store.Snapshot(), spec.Publish{Protocol: c.port.Protocol, HostPort: c.socket.At.Port()}) != 0 {
		fix = "it is the node's own, towards its peers: publish another"
	}
	return api.Errorf(api.CodeExists, "port %d/%s of this host is in use: %s: %s",
		c.socket.At.Port(), c.port.Protocol, c.cause(), fix)
}

// Withhold removes from what a Nodefile declares the published ports that are
// not ours yet and that a process of this host has, or that were published
// otherwise before: a file read again must not cut off what works. They are
// declared again until they can be used. The caller calls note once the rest is
// written.
func (ps *Ports) Withhold(sn *state.Snapshot, want map[string]any) (note func()) {
	var added []hostPort
	for key, v := range want {
		id := state.ID{Class: state.Owner, Kind: state.KindPublish, Owner: ps.Self, Key: key}
		if old, ok := state.Lookup[spec.Publish](sn, id); !ok || old.Source != spec.FromNodefile {
			added = append(added, hostPort{Publish: v.(spec.Publish)})
		}
	}
	out, err := ps.conflicts(passive, added...)
	if err != nil {
		ps.Log.Warn("processes with the same port are not looked for", "err", err)
	}
	out = ps.withFormer(out, added)
	published := ps.published(sn)
	for _, p := range added {
		for o := range published.Within(p.HostPort, p.LastPort()) {
			if o.Source != spec.FromNodefile && o.Overlaps(&p.Publish) && !orphaned(sn, o) {
				out = slices.DeleteFunc(out, func(c Conflict) bool { return c.port == p })
				other := fmt.Sprintf("%s is published already, to %s:%d", o.Key(), o.Target, o.Port)
				out = append(out, Conflict{port: p, other: other})
			}
		}
	}
	for i := range out {
		out[i].withheld = true
		delete(want, out[i].port.Key())
	}
	slices.SortFunc(out, func(a, b Conflict) int { return strings.Compare(a.String(), b.String()) })
	return func() {
		still := map[hostPort]bool{}
		for _, c := range out {
			still[c.port] = true
		}
		for _, c := range ps.replace(&ps.withheld, out) {
			if !still[c.port] {
				ps.Log.Info("published port is in use now, or not declared any more", "port", c.port.Key())
			}
		}
	}
}

// replace replaces a list of conflicts, logs the new ones and returns the old list.
func (ps *Ports) replace(list *[]Conflict, now []Conflict) (was []Conflict) {
	ps.mu.Lock()
	was, *list = *list, now
	ps.mu.Unlock()
	logged := map[string]bool{}
	for _, c := range was {
		logged[c.String()] = true
	}
	for _, c := range now {
		if !logged[c.String()] {
			ps.Log.Error(c.String(), "fix", c.Fix())
		}
	}
	return was
}

// Run looks for processes that bound a port of ours later, gives what is withheld
// another chance, and removes the ports of workloads that are gone.
func (ps *Ports) Run(ctx context.Context) error {
	if !ps.Begin(ctx) {
		return nil
	}
	tick := reconcile.Beat(reconcile.Poll)
	orphans := reconcile.Beat(reconcile.Resync)
	defer ps.held.close()
	for {
		ps.Hold()
		ps.look()
		select {
		case <-tick:
			tick = reconcile.Check(reconcile.Poll)
		case <-orphans:
			orphans = reconcile.Check(reconcile.Resync)
			ps.removeOrphans(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}

func (ps *Ports) look() {
	if len(ps.files.errors()) > 0 {
		reconcile.Wake(ps.files.retry)
	}
	ps.mu.Lock()
	again := len(ps.withheld) > 0
	ps.mu.Unlock()
	if again {
		reconcile.Wake(ps.again)
	}
	found, err := ps.find(passive)
	if err != nil {
		ps.Log.Debug("processes with the same port are not looked for", "err", err)
		return
	}
	if was := ps.replace(&ps.shadowed, found); len(was) > 0 && len(found) == 0 {
		ps.Log.Info("no process of this host has a published port or a node port any more")
	}
}

// Probe connects once to each unknown program that has one of our ports, to find those that only reserve it.
func (ps *Ports) Probe() {
	if _, err := ps.find(active); err == nil { // Checks reports the error
		ps.look()
	}
}

// find looks for conflicts of the ports that are in use now.
func (ps *Ports) find(mode probing) ([]Conflict, error) {
	sn := ps.Store.Snapshot()
	v := sn.View()
	var list []hostPort
	for _, p := range v.Publishes {
		ep := v.Workload(p.Workload)
		list = append(list, hostPort{Publish: p, dual: ep != nil && slices.ContainsFunc(ep.Addrs, netip.Addr.Is6)})
	}
	nodePorts := allNodePorts(v)
	beside := sn.BesideKubernetes()
	for _, p := range nodePorts {
		if !beside || !p.ofKubernetes {
			list = append(list, p)
		}
	}
	found, err := ps.conflicts(mode, list...)
	return slices.Concat(found, hidden(v, nodePorts), ps.refreshKept()), err
}

var portTaken = health.Failure("port-taken")

// Status is the line of the status for ports.
func (ps *Ports) Status() (r health.Report) {
	ps.mu.Lock()
	all := slices.Concat(ps.withheld, ps.shadowed)
	ps.mu.Unlock()
	for _, c := range all {
		r.Add(portTaken, "", c.String(), c.Fix())
	}
	return r
}

// Again receives when withheld ports should be declared once more.
func (ps *Ports) Again() <-chan struct{} { return ps.again }

// Checks looks for processes that have a published port or a node port.
func (ps *Ports) Checks() (out []api.Check) {
	found, err := ps.find(passive)
	if err != nil {
		return []api.Check{{Name: "ports", Status: api.CheckSkip, Detail: err.Error()}}
	}
	ps.mu.Lock()
	all := slices.Concat(ps.withheld, found)
	ps.mu.Unlock()
	for _, c := range all {
		out = append(out, health.Check("ports", portTaken.Problem("", c.String(), c.Fix())))
	}
	if len(out) == 0 {
		out = []api.Check{{Name: "ports", Status: api.CheckOK,
			Detail: "no process of the host has a published port or a node port"}}
	}
	return out
}
