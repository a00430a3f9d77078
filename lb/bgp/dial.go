package bgp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/config"
	"nodenet/config/usertext"
)

const (
	dialTimeout = 4 * time.Second
	// networkControl is DSCP CS6, which switches queue ahead of bulk traffic.
	networkControl = 0xc0
)

// dial connects to the peer. It reads the password each time, so a corrected file needs no restart.
func dial(ctx context.Context, o *offer) (net.Conn, error) {
	key, err := readPassword(o.peer)
	if err != nil {
		return nil, err
	}
	d := net.Dialer{Timeout: dialTimeout, Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		errControl := c.Control(func(fd uintptr) { err = o.setOptions(int(fd), key) })
		return cmp.Or(errControl, err)
	}}
	if o.peer.Source.IsValid() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(o.peer.Source, 0))
	}
	return d.DialContext(ctx, "tcp", netip.AddrPortFrom(o.peer.Addr, cmp.Or(o.peer.Port, config.DefaultBGPPort)).String())
}

func (o *offer) setOptions(fd int, key *unix.TCPMD5Sig) error {
	if key != nil {
		if err := unix.SetsockoptTCPMD5Sig(fd, unix.IPPROTO_TCP, unix.TCP_MD5SIG, key); err != nil {
			return fmt.Errorf("set the password, for which the kernel needs CONFIG_TCP_MD5SIG: %w", err)
		}
	}
	level, hops, class := unix.IPPROTO_IP, unix.IP_TTL, unix.IP_TOS
	if o.peer.Addr.Is6() {
		level, hops, class = unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS, unix.IPV6_TCLASS
	}
	ttl := 1
	if o.internal() {
		ttl = -1 // the host's default
	}
	return errors.Join(unix.SetsockoptInt(fd, level, hops, cmp.Or(o.peer.Multihop, ttl)),
		unix.SetsockoptInt(fd, level, class, networkControl))
}

// readPassword returns the key of RFC 2385, or nil for a peer without one.
func readPassword(p config.BGPPeer) (*unix.TCPMD5Sig, error) {
	if p.Password == "" {
		return nil, nil
	}
	if err := usertext.CheckPrivate("BGP password", p.Password); err != nil {
		return nil, err
	}
	text, err := usertext.Passphrase.ReadFile(p.Password)
	if err != nil {
		return nil, err
	}
	password := strings.TrimSpace(string(text.Bytes))
	if password == "" || len(password) > unix.TCP_MD5SIG_MAXKEYLEN || strings.Contains(password, "\n") {
		return nil, fmt.Errorf("%s: write the BGP password as one line of 1 to %d bytes", p.Password,
			unix.TCP_MD5SIG_MAXKEYLEN)
	}
	key := &unix.TCPMD5Sig{Keylen: uint16(len(password))}
	copy(key.Key[:], password)
	if p.Addr.Is4() {
		key.Addr.Family = unix.AF_INET
		copy(key.Addr.Data[2:], p.Addr.AsSlice()) // after the port
	} else {
		key.Addr.Family = unix.AF_INET6
		copy(key.Addr.Data[6:], p.Addr.AsSlice()) // after the port and the flow label
	}
	return key, nil
}
