// Package wireguard reads and changes the keys and peers of the node's WireGuard device, which package overlay
// makes. The kernel's module drives the device or, where there is none, a process of its own (Serve).
package wireguard

import (
	"context"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// Key is a private or public key.
type Key = wgtypes.Key

// PrivateKey derives a node's key for WireGuard from its identity, so that there is no second file to keep.
func PrivateKey(identity ed25519.PrivateKey) Key {
	key, err := hkdf.Key(sha256.New, identity.Seed(), nil, "nodenet wireguard v1", wgtypes.KeyLen)
	if err != nil {
		panic(err) // only for a length beyond HKDF's limit
	}
	return Key(key)
}

// State is what the device holds.
type State struct {
	Public Key // zero: it has no key yet
	Port   uint16
	Peers  map[Key]Peer
}

// Peer is a peer of the device.
type Peer struct {
	Endpoint       netip.AddrPort // as set, or from where the last packet came
	Allowed        []netip.Prefix // its sources, in no order
	Handshake      time.Time      // zero: there was none
	Sent, Received int64          // bytes
}

// Change adds, changes or removes one peer. Zero fields leave it as it is. Nothing is ever replaced as a whole: that
// would drop packets (cilium/cilium#34612) or end sessions.
type Change struct {
	Key      Key
	Remove   bool
	Endpoint netip.AddrPort
	// Allow adds to the peer's sources, and Revoke takes from them.
	Allow, Revoke []netip.Prefix
}

// Device is the node's device. It is not safe for concurrent use.
type Device struct {
	// Start starts the process that calls Serve, and does not wait for its end.
	Start func(context.Context) error

	client  *wgctrl.Client
	name    string        // by which client knows it
	pending chan struct{} // closed when the last request has ended; nil: there was none
	tuned   bool          // mergeSegments was called
}

// patience is how long the process may take to start or to answer.
const patience = 20 * time.Second

// ErrNoLink means that package overlay has not made the device.
var ErrNoLink = errors.New("there is no device " + link.WireGuardName)

// Read returns what the device holds. If it needs a process and has none, Read starts one.
func (d *Device) Read(ctx context.Context) (State, error) {
	s, err := d.read(ctx)
	if !errors.Is(err, os.ErrNotExist) {
		return s, err
	}
	if _, err := net.InterfaceByName(link.WireGuardName); err != nil {
		return s, ErrNoLink
	}
	if err := d.Start(ctx); err != nil {
		return s, fmt.Errorf("start WireGuard's process: %w", err)
	}
	starting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for errors.Is(err, os.ErrNotExist) {
		if !backoff.Sleep(starting, 20*time.Millisecond) {
			return s, errors.New("WireGuard's process does not start")
		}
		s, err = d.read(ctx)
	}
	return s, err
}

// read fails with os.ErrNotExist if neither the kernel nor a process drives the device.
func (d *Device) read(ctx context.Context) (State, error) {
	socket, err := socketName()
	if err == nil && d.client == nil {
		d.client, err = wgctrl.New()
	}
	if err != nil {
		return State{}, fmt.Errorf("open WireGuard's control: %v", err) // %v: it does not mean that the device is absent
	}
	var dev *wgtypes.Device
	for _, name := range []string{link.WireGuardName, socket} {
		d.name = name
		var got *wgtypes.Device
		if err = d.request(ctx, func() (err error) { got, err = d.client.Device(name); return err }); err == nil {
			dev = got
		}
		if !errors.Is(err, os.ErrNotExist) {
			break
		}
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		err = os.ErrNotExist // a process that was killed has left its socket
	}
	if err != nil {
		return State{}, fmt.Errorf("read WireGuard's peers: %w", err)
	}
	if dev.Type == wgtypes.LinuxKernel && (!d.tuned || dev.PublicKey == Key{}) { // one without a key is new
		mergeSegments()
		d.tuned = true
	}
	s := State{Public: dev.PublicKey, Port: uint16(dev.ListenPort), Peers: make(map[Key]Peer, len(dev.Peers))}
	for _, p := range dev.Peers {
		s.Peers[p.PublicKey] = peerOf(&p)
	}
	return s, nil
}

func peerOf(p *wgtypes.Peer) Peer {
	out := Peer{Sent: p.TransmitBytes, Received: p.ReceiveBytes}
	if p.LastHandshakeTime.Unix() > 0 {
		out.Handshake = p.LastHandshakeTime
	}
	if p.Endpoint != nil {
		out.Endpoint = netip.AddrPortFrom(rtnl.AddrOf(p.Endpoint.IP), uint16(p.Endpoint.Port))
	}
	for i := range p.AllowedIPs {
		if allowed, ok := rtnl.PrefixOf(&p.AllowedIPs[i]); ok {
			out.Allowed = append(out.Allowed, allowed)
		}
	}
	return out
}

// Listen gives the device its key and its UDP port. Read comes first.
func (d *Device) Listen(ctx context.Context, private Key, port uint16) error {
	if err := d.configure(ctx, wgtypes.Config{PrivateKey: &private, ListenPort: new(int(port))}); err != nil {
		return fmt.Errorf("let WireGuard listen on UDP port %d: %w", port, err)
	}
	return nil
}

// Change changes peers, in the order of the list. Read comes first.
func (d *Device) Change(ctx context.Context, changes []Change) error {
	revoking, err := revocations(changes)
	if err != nil {
		return err
	}
	c := wgtypes.Config{Peers: revoking}
	for _, x := range changes {
		p := wgtypes.PeerConfig{PublicKey: x.Key, Remove: x.Remove, AllowedIPs: ipNets(x.Allow)}
		if x.Endpoint.IsValid() {
			p.Endpoint = net.UDPAddrFromAddrPort(x.Endpoint)
		}
		c.Peers = append(c.Peers, p)
	}
	if err := d.configure(ctx, c); err != nil {
		return fmt.Errorf("change WireGuard's peers: %w", err)
	}
	return nil
}

// revocations returns the steps that revoke sources. WireGuard has no request for that, but a source belongs to the
// peer that got it last. So a temporary peer takes them, and is removed.
func revocations(changes []Change) ([]wgtypes.PeerConfig, error) {
	var revoked []netip.Prefix
	for _, x := range changes {
		revoked = append(revoked, x.Revoke...)
	}
	if len(revoked) == 0 {
		return nil, nil
	}
	private, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return nil, fmt.Errorf("generate a temporary key: %w", err)
	}
	key := private.PublicKey()
	return []wgtypes.PeerConfig{{PublicKey: key, AllowedIPs: ipNets(revoked)}, {PublicKey: key, Remove: true}}, nil
}

func ipNets(prefixes []netip.Prefix) (nets []net.IPNet) {
	for _, p := range prefixes {
		nets = append(nets, *rtnl.IPNet(p))
	}
	return nets
}

func (d *Device) configure(ctx context.Context, c wgtypes.Config) error {
	name := d.name
	return d.request(ctx, func() error { return d.client.ConfigureDevice(name, c) })
}

// request bounds the wait for a process that hangs. The library has no deadlines.
func (d *Device) request(ctx context.Context, do func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	hangs := errors.New("WireGuard's process does not respond")
	if d.pending != nil {
		select {
		case <-d.pending:
		case <-ctx.Done():
			return hangs
		}
	}
	var err error
	done := make(chan struct{})
	d.pending = done
	go func() { defer close(done); err = do() }()
	select {
	case <-done:
		return err
	case <-ctx.Done():
		return hangs
	}
}

// Close releases the control socket. The device stays as it is.
func (d *Device) Close() {
	if d.client != nil {
		_ = d.client.Close() // nothing was buffered
	}
}
