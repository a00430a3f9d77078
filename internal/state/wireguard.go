package state

import (
	"crypto/ecdh"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// KindWireGuard: class Owner, key "self", value WireGuard. A node has one while the cluster's phase is not off.
const KindWireGuard Kind = "wireguard"

// WireGuardID is the ID of a node's record of that kind.
func WireGuardID(node NodeID) ID {
	return ID{Class: Owner, Kind: KindWireGuard, Owner: node, Key: "self"}
}

// MaxEndpoints bounds each list of a WireGuard record.
const MaxEndpoints = 8

// WireGuard describes a node's end of the encrypted tunnels. A node has three kinds of address: its key, which says
// who it is; endpoints, at which others may reach it; and a tunnel address, which never changes with its place.
type WireGuard struct {
	PublicKey []byte     `cbor:"1,keyasint"`
	Addr      netip.Addr `cbor:"2,keyasint"` // tunnel address, one of TunnelAddrs
	Port      uint16     `cbor:"3,keyasint"` // UDP, on the host
	// Local are the host's addresses, the best first. Hosts at other sites may have the same.
	Local []netip.Addr `cbor:"4,keyasint,omitempty"`
	// Public are the endpoints on routers that lead to the node's sync port, for TCP and UDP.
	Public []netip.AddrPort `cbor:"5,keyasint,omitempty"`
	NAT    bool             `cbor:"6,keyasint,omitempty"` // a router translates its address
	Relays []NodeID         `cbor:"7,keyasint,omitempty"` // members that pass packets on to it
	// Session changes when peers have to begin anew: the device has lost its sessions, or the clock went back.
	Session uint64 `cbor:"8,keyasint,omitempty"`
	// Names are endpoints as NAME:PORT. Public has their addresses as the node resolved them, but peers resolve them
	// too: after a change of address, they cannot get the new record before they are connected.
	Names []string `cbor:"9,keyasint,omitempty"`
	// Shortcut says that the node accepts packets between blocks without VXLAN: see View.ShortcutBlocks.
	Shortcut bool `cbor:"10,keyasint,omitempty"`
}

// Validate implements value.
func (w *WireGuard) Validate() error {
	if err := CheckWireGuardKey(w.PublicKey); err != nil {
		return err
	}
	if !w.Addr.Is4() || w.Port == 0 {
		return errors.New("an IPv4 tunnel address and a port are needed")
	}
	if max(len(w.Local), len(w.Public), len(w.Relays), len(w.Names)) > MaxEndpoints {
		return fmt.Errorf("more than %d addresses, endpoints or relays", MaxEndpoints)
	}
	for _, e := range w.Endpoints() {
		if !IsEndpoint(e) {
			return fmt.Errorf("endpoint %s: no host can have it", e)
		}
	}
	for _, name := range w.Names {
		if _, _, err := SplitEndpointName(name); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(w.Relays, func(id NodeID) bool { return !id.Valid() }) {
		return errors.New("a relay is not a node ID")
	}
	return nil
}

// IsEndpoint reports whether packets to an address and port would lead to one other host.
func IsEndpoint(e netip.AddrPort) bool {
	return e.Port() != 0 && e.Addr().IsGlobalUnicast() && checkAddrs("", e.Addr()) == nil
}

// CheckWireGuardKey refuses a public key with which no handshake can succeed.
func CheckWireGuardKey(key []byte) error {
	public, err := ecdh.X25519().NewPublicKey(key)
	if err != nil {
		return fmt.Errorf("public key: %d bytes, want 32", len(key))
	}
	private, err := ecdh.X25519().NewPrivateKey(make([]byte, 32))
	if err == nil {
		_, err = private.ECDH(public)
	}
	if err != nil {
		return fmt.Errorf("public key: %w", err)
	}
	return nil
}

// Endpoints returns where the node's WireGuard may be reached without help, the public ones first.
func (w *WireGuard) Endpoints() []netip.AddrPort {
	out := slices.Clone(w.Public)
	for _, a := range w.Local {
		out = append(out, netip.AddrPortFrom(a, w.Port))
	}
	return out
}

// Hidden reports whether nodes at other sites cannot begin a connection to the node.
func (w *WireGuard) Hidden() bool { return w.NAT && len(w.Public)+len(w.Names) == 0 }

// Dialable returns where other sites may connect to the node, whose sync port is given, the best first.
func (w *WireGuard) Dialable(syncPort uint16) []netip.AddrPort {
	out := slices.Clone(w.Public)
	for _, a := range w.Local {
		if !w.Hidden() { // a neighbour's router may not lead it back inside
			out = append(out, netip.AddrPortFrom(a, syncPort))
		}
	}
	return out
}

// TunnelAddrs returns the addresses of a range among which a node chooses its own, in its order. They follow from
// its ID, so no node can claim the address of another at will.
func TunnelAddrs(id NodeID, in netip.Prefix) (out []netip.Addr) {
	sum, first := sha256.Sum256([]byte("nodenet tunnel "+string(id))), in.Addr().As4()
	hosts := uint32(1)<<(32-in.Bits()) - 2
	for word := range slices.Chunk(sum[:], 4) {
		n := binary.BigEndian.Uint32(first[:]) + 1 + binary.BigEndian.Uint32(word)%hosts
		out = append(out, netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, n))))
	}
	return out
}

// WireGuards returns the records of the members that have a valid claim to their tunnel address. Of two with one
// address, the node for which it is the earlier choice keeps it; the other one chooses again.
func (sn *Snapshot) WireGuards() map[NodeID]*WireGuard {
	type claim struct {
		node   NodeID
		choice int
	}
	e := sn.Encryption()
	if e.Phase == PhaseOff {
		return nil
	}
	gone, out, claims := sn.Gone(), map[NodeID]*WireGuard{}, map[netip.Addr]claim{}
	for r, w := range allOf[WireGuard](sn) {
		id := r.ID.Owner
		n, ok := valueOf[Node](sn.tables.get(SelfID(id)))
		c := claim{id, slices.Index(TunnelAddrs(id, e.Range), w.Addr)}
		if !ok || n.Left || gone.Node(id) || c.choice < 0 || r.ID != WireGuardID(id) {
			continue
		}
		if other, taken := claims[w.Addr]; taken {
			if other.choice < c.choice || other.choice == c.choice && other.node < id {
				continue
			}
			delete(out, other.node)
		}
		claims[w.Addr], out[id] = c, w
	}
	return out
}
