package node

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/leases"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/repo/budget"
)

// A command on one object, and the view that follows, read as many records among 1000 of each kind as among 100.
func TestCommandsReadFewRecords(t *testing.T) {
	few, many := recordsRead(t, 100), recordsRead(t, 1000)
	budget.Check(t, "records visited for a command", int(slices.Max(slices.Collect(maps.Values(many)))))
	for command, n := range few {
		if many[command] > n+100 { // room for searches, which grow with the logarithm
			t.Errorf("%s reads %d records among 100, and %d among 1000", command, n, many[command])
		}
	}
}

// recordsRead returns what each command reads on a node with size records of each kind.
func recordsRead(t *testing.T, size int) map[string]uint64 {
	n, ctx := newTestNode(t), t.Context()
	n.attachments.Links, n.attachments.Filtered = noHost{}, nil
	at := func(a, b byte, i int) netip.Addr { return netip.AddrFrom4([4]byte{a, b, byte(i >> 8), byte(i)}) }
	name := func(i int) string { return fmt.Sprint("x", i) }
	service := func(i int) spec.Service {
		return spec.Service{Namespace: "default", Name: name(i), Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
	}
	labels := func(i int) map[string]string { return map[string]string{"app": name(i)} }
	static := func(i int) spec.Name {
		return spec.Name{Name: name(i) + ".example.test", Type: "A", Target: "192.0.2.7"}
	}
	policy := func(i int) spec.Policy {
		return spec.Policy{Namespace: "default", Name: name(i), Selector: labels(i), DenyIngress: true}
	}
	route := func(i int) spec.IngressRoute {
		return spec.IngressRoute{Host: name(i) + ".example.test", Path: "/", Service: name(i) + ".default"}
	}
	publish := func(i int) spec.Publish {
		return spec.Publish{Protocol: "tcp", HostPort: uint16(30100 + i), Target: at(10, 244, 5002), Port: 80}
	}
	reservation := func(i int) spec.Reservation {
		return spec.Reservation{Network: "pods", Addr: at(10, 244, 10000+i), MAC: spec.DeriveMAC("port", name(i))}
	}
	_, err := n.Store.Write(ctx, func(*state.Snapshot) (ops []state.Op, _ error) {
		for i := 1; i <= size; i++ {
			s, x, p, r, pub, res := service(i), static(i), policy(i), route(i), publish(i), reservation(i)
			b := state.Backend{Namespace: s.Namespace, Service: s.Name, Backend: spec.Backend{Addr: at(172, 20, i)}}
			e := state.Endpoint{ID: name(i) + "/eth0", Network: "pods", Namespace: "default", Name: name(i), Labels: labels(i),
				Addrs: []netip.Addr{at(10, 244, 5000+i)}, Ready: true}
			l := state.LeaseValue{Network: "pods", Addr: at(10, 244, 20000+i), MAC: res.MAC, Server: n.Self, Expires: 1 << 32}
			ops = append(ops, state.Put(state.Cluster, state.KindService, s.Key(), s),
				state.Put(state.Cluster, state.KindVIP, s.Key(), state.VIP{Addr: at(10, 96, 10+i)}),
				state.Put(state.Cluster, state.KindBackend, s.Key()+"/"+b.Addr.String()+":0", b),
				state.Put(state.Cluster, state.KindName, x.Key(), x), state.Put(state.Owner, state.KindPolicy, p.Key(), p),
				state.Put(state.Owner, state.KindIngress, r.Key(), r), state.Put(state.Owner, state.KindPublish, pub.Key(), pub),
				state.Put(state.Cluster, state.KindReservation, res.Key(), res),
				state.Put(state.Owner, state.KindEndpoint, e.ID, e), state.Put(state.Lease, state.KindLease, l.Key(), l))
		}
		return ops, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	read, dhcp := map[string]uint64{}, &leases.Leases{Env: n.Env}
	var before uint64
	done := func(command string, err error) {
		if err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		n.Store.Snapshot().View()
		read[command], before = state.Visited()-before, state.Visited()
	}
	for round := 1; round <= 2; round++ { // the first one builds the indexes of allocator and policies
		named, pub := service(0), publish(0)
		named.VIP, named.Ports[0].NodePort = at(10, 97, 1), 30001
		done("service add", errorOf(n.services.Add(ctx, service(0))))
		done("service add with VIP and node port", errorOf(n.services.Add(ctx, named)))
		done("backend add", errorOf(n.services.ChangeBackend(ctx,
			api.BackendChange{Service: name(0), Backend: spec.Backend{Addr: at(172, 21, 1)}})))
		done("service rm", n.services.Remove(ctx, name(0)))
		done("name add", errorOf(n.names.Add(ctx, static(0))))
		done("name rm", n.names.Remove(ctx, static(0).Name))
		done("policy add", errorOf(n.policies.Add(ctx, policy(0))))
		done("policy rm", n.policies.Remove(ctx, name(0)))
		done("ingress add", errorOf(n.webRoutes.Add(ctx, route(0))))
		done("ingress rm", n.webRoutes.Remove(ctx, route(0).Host))
		done("publish add", errorOf(n.ports.Add(ctx, pub)))
		done("publish rm", n.ports.Remove(ctx, pub.Key()))
		done("reserve add", errorOf(dhcp.Reserve(ctx, reservation(0))))
		done("reserve rm", dhcp.Unreserve(ctx, reservation(0).Addr.String()))
		done("lease rm", dhcp.End(ctx, at(10, 244, 20000+round).String()))
		done("attach", errorOf(n.attachments.Attach(ctx, api.AttachRequest{Attachment: spec.Attachment{ID: name(0), Name: name(0),
			Interfaces: []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeIPAM}}}})))
		done("detach", n.attachments.Detach(ctx, api.DetachRequest{Name: name(0)}))
		done("network add", errorOf(n.networks.Add(ctx, spec.Network{Name: "more", Prefix: netip.MustParsePrefix("10.50.0.0/16")})))
		done("network rm", n.networks.Remove(ctx, "more"))
	}
	return read
}

func errorOf[T any](_ T, err error) error { return err }
