package dhcp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"
)

const (
	// A message is sent again after resendAfter, and given up after answerTime. dnsmasq pings an address for three
	// seconds before it offers it.
	resendAfter = time.Second
	answerTime  = 2 * time.Second
	offerWait   = 5 * time.Second
	// refusalGrace is the time that other servers have to agree after one has refused.
	refusalGrace = 300 * time.Millisecond
)

var errNoServer = errors.New("no DHCP server responds")

// HostLease is an address that the host's own DHCP client has leased from a server of its LAN.
type HostLease struct {
	Link     int // index of the interface that has the address now
	Addr     netip.Addr
	MAC      net.HardwareAddr
	Hostname string // empty: none is sent
	// ClientIDs are the identifiers that the client may have used, the likeliest first; at least one. An empty one
	// stands for none. dnsmasq then finds the lease by its MAC, but not every server does.
	ClientIDs [][]byte
}

// Renew prolongs the lease, or leases the same address again if the server has forgotten it. It returns the lease time,
// and the identifier that the server accepted. It changes nothing on the host.
func (l HostLease) Renew(ctx context.Context) (time.Duration, []byte, error) {
	sock, err := openSocket(l.Link)
	if err != nil {
		return 0, nil, err
	}
	defer sock.Close()
	defer context.AfterFunc(ctx, func() { _ = sock.Close() })()

	// The server's address is not known, so the request is a broadcast: REBINDING in RFC 2131 section 4.3.2.
	failure := errNoServer
	for _, id := range l.ClientIDs {
		reply, err := l.exchange(sock, dhcpv4.MessageTypeRequest, id, dhcpv4.WithClientIP(l.Addr.AsSlice()))
		switch {
		case err != nil:
			return 0, nil, err
		case l.granted(reply):
			return reply.IPAddressLeaseTime(0), id, nil
		case reply != nil:
			failure = refusedBy(reply)
		}
	}

	// The DISCOVER only finds a server. If it named the address, that server's ping would find it in use.
	id := l.ClientIDs[0]
	offer, err := l.exchange(sock, dhcpv4.MessageTypeDiscover, id, dhcpv4.WithBroadcast(true))
	if err != nil {
		return 0, nil, err
	}
	if offer == nil {
		return 0, nil, failure
	}
	reply, err := l.exchange(sock, dhcpv4.MessageTypeRequest, id, dhcpv4.WithBroadcast(true),
		dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(l.Addr.AsSlice())),
		dhcpv4.WithOption(dhcpv4.OptServerIdentifier(offer.ServerIdentifier())))
	if err != nil {
		return 0, nil, err
	}
	if !l.granted(reply) {
		return 0, nil, refusedBy(offer)
	}
	return reply.IPAddressLeaseTime(0), id, nil
}

func (l HostLease) granted(reply *dhcpv4.DHCPv4) bool {
	return reply != nil && reply.MessageType() == dhcpv4.MessageTypeAck && addr4(reply.YourIPAddr) == l.Addr &&
		reply.IPAddressLeaseTime(0) > 0
}

func refusedBy(reply *dhcpv4.DHCPv4) error {
	return fmt.Errorf("the DHCP server %s refuses it", reply.ServerIdentifier())
}

func (l HostLease) message(kind dhcpv4.MessageType, id []byte, fields []dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) {
	fields = append(fields, dhcpv4.WithHwAddr(l.MAC), dhcpv4.WithMessageType(kind))
	if len(id) > 0 {
		fields = append(fields, dhcpv4.WithOption(dhcpv4.OptClientIdentifier(id)))
	}
	if l.Hostname != "" { // some servers drop the name of a lease that is renewed without it
		fields = append(fields, dhcpv4.WithOption(dhcpv4.OptHostName(l.Hostname)))
	}
	return dhcpv4.New(fields...)
}

// exchange broadcasts a message. It returns the first offer or grant, or else a refusal; nil: no server has responded.
func (l HostLease) exchange(sock *socket, kind dhcpv4.MessageType, id []byte,
	fields ...dhcpv4.Modifier) (*dhcpv4.DHCPv4, error) {
	m, err := l.message(kind, id, fields)
	if err != nil {
		return nil, fmt.Errorf("create a DHCP message: %w", err)
	}
	end := time.Now().Add(answerTime)
	if kind == dhcpv4.MessageTypeDiscover {
		end = time.Now().Add(offerWait)
	}

	var accepted, refusal *dhcpv4.DHCPv4
	sock.replies = func(payload []byte) {
		reply, err := dhcpv4.FromBytes(payload)
		switch {
		case err != nil, reply.OpCode != dhcpv4.OpcodeBootReply, reply.TransactionID != m.TransactionID,
			!bytes.Equal(reply.ClientHWAddr, l.MAC):
		case kind == dhcpv4.MessageTypeDiscover:
			if addr4(reply.YourIPAddr).IsValid() { // proxy DHCP offers no address
				accepted = reply
			}
		case l.granted(reply):
			accepted = reply
		case refusal == nil:
			refusal = reply
			end = time.Now().Add(refusalGrace)
		}
	}
	var resend time.Time
	packet := make([]byte, 1<<16)
	for accepted == nil && time.Now().Before(end) {
		if !time.Now().Before(resend) {
			if err := sock.broadcast(m); err != nil {
				return nil, fmt.Errorf("send a DHCP message: %w", err)
			}
			resend = time.Now().Add(resendAfter)
		}
		err := sock.SetReadDeadline(time.Now().Add(min(time.Until(resend), time.Until(end))))
		if err == nil {
			_, _, err = sock.ReadFrom(packet)
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, fmt.Errorf("receive a DHCP message: %w", err)
		}
	}
	return cmp.Or(accepted, refusal), nil
}

// broadcast sends a client's message to all servers, from the address that the client has.
func (s *socket) broadcast(m *dhcpv4.DHCPv4) error {
	conn := nclient4.NewBroadcastUDPConn(s.Conn, &net.UDPAddr{IP: m.ClientIPAddr, Port: clientPort})
	_, err := conn.WriteTo(m.ToBytes(), &net.UDPAddr{IP: net.IPv4bcast, Port: serverPort})
	return err
}
