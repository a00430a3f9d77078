package state

import "nodenet/spec"

// On a segment (spec.Network.Segment) a machine keeps its lease when it moves to another node. The
// lease names that node: see LeaseValue.OnPort, and package controller/leases for who writes it.

// whyStandby is the Why of an attachment whose machine is behind a port of another node.
const whyStandby = "its machine is on another node"

// Standby reports whether the endpoint is an attachment whose machine has not arrived yet, or has left.
// It has no address, and its port may send nothing.
func (e *Endpoint) Standby() bool { return e.Leases() && e.Why == whyStandby }

// Machine returns the endpoint that has the addresses which were leased to a MAC, or nil.
func (v *View) Machine(network, mac string) *EndpointView {
	for x := range v.at(network, mac) {
		if e := v.find(x.ref); e != nil && len(e.Addrs) > 0 {
			return e
		}
	}
	return nil
}

// LeasesOf returns the bound leases of a MAC. It has one for each client identifier that it used.
func (sn *Snapshot) LeasesOf(network, mac string) (out []*LeaseValue) {
	for x := range sn.View().at(network, mac) {
		if l, ok := valueOf[LeaseValue](sn.tables.get(x.ref.id())); ok {
			out = append(out, l)
		}
	}
	return out
}

// KeepPort leaves a renewed lease with the node that has the machine behind a port, whichever node renews it.
func (l *LeaseValue) KeepPort(sn *Snapshot, before *LeaseValue) {
	if !before.OnPort || before.MAC != l.MAC {
		return
	}
	if n := sn.View().NodeByID(before.Server); n != nil && n.Serving() {
		l.Server, l.OnPort = before.Server, true
	}
}

// reach is what the endpoints of leases depend on in the record of a network.
type reach struct{ local, segment, lan bool }

func reachOf(r *Record) reach {
	n, ok := valueOf[spec.Network](r)
	if !ok {
		return reach{}
	}
	return reach{local: n.Local(), segment: n.Segment(), lan: n.OnLAN()}
}

// reach returns that of a network as a node declares it.
func (d *derivation) reach(owner NodeID, network string) reach {
	return reachOf(d.sn.tables.get(ID{Class: Owner, Kind: KindNetwork, Owner: owner, Key: network}))
}
