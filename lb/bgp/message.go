package bgp

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"slices"
	"time"

	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"nodenet/config"
)

const (
	// perUpdate IPv6 addresses and 64 large communities fit into the 4096 bytes of a message.
	perUpdate = 150
	localPref = 100
	// minUpdate is the size of an UPDATE's two length fields.
	minUpdate = 4
)

// readMessage reads one message. An UPDATE is returned empty: no route is learned, so no attribute that a router
// passes on from elsewhere can end the session.
func readMessage(r io.Reader) (packet.BGPBody, error) {
	var h packet.BGPHeader
	head := make([]byte, packet.BGP_HEADER_LENGTH)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, err
	}
	if err := h.DecodeFromBytes(head); err != nil {
		return nil, err
	}
	if h.Len > packet.BGP_MAX_MESSAGE_LENGTH {
		return nil, packet.NewMessageError(packet.BGP_ERROR_MESSAGE_HEADER_ERROR, packet.BGP_ERROR_SUB_BAD_MESSAGE_LENGTH,
			head[16:18], fmt.Sprintf("message of %d bytes is too long", h.Len))
	}
	body := make([]byte, int(h.Len)-len(head))
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, err
	}
	if h.Type == packet.BGP_MSG_UPDATE && len(body) >= minUpdate {
		return &packet.BGPUpdate{}, nil
	}
	m, err := packet.ParseBGPBody(&h, body)
	if err != nil {
		return nil, err
	}
	if n, ok := m.Body.(*packet.BGPNotification); ok {
		return nil, notified(packet.NewNotificationErrorCode(n.ErrorCode, n.ErrorSubcode))
	}
	return m.Body, nil
}

// notified is the error for a NOTIFICATION of the peer.
type notified packet.NotificationErrorCode

func (n notified) Error() string {
	return "the router sent a NOTIFICATION: " + packet.NotificationErrorCode(n).String()
}

// notification returns an error that ends the session with a NOTIFICATION to the peer.
func notification(code, subcode uint8, text string) error {
	return packet.NewMessageError(code, subcode, nil, text)
}

var (
	errShutdown   = notification(packet.BGP_ERROR_CEASE, packet.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, "shut down")
	errHoldTime   = notification(packet.BGP_ERROR_HOLD_TIMER_EXPIRED, 0, "hold timer expired")
	errUnexpected = notification(packet.BGP_ERROR_FSM_ERROR, 0, "the router sent a message out of order")
)

// flushes reports whether a router drops the routes of a session that ended with err, despite graceful restart.
func flushes(err error) bool {
	_, sent := errors.AsType[*packet.MessageError](err)
	_, received := errors.AsType[notified](err)
	return sent || received
}

// offer is this node's side of a session.
type offer struct {
	*config.BGP
	peer                  config.BGPPeer
	id                    netip.Addr
	restarted, forwarding bool // the R and F bits of RFC 4724
}

func (o *offer) family() packet.Family {
	if o.peer.Addr.Is4() {
		return packet.RF_IPv4_UC
	}
	return packet.RF_IPv6_UC
}

func (o *offer) internal() bool { return o.AS == o.peer.AS }

// shortAS is the AS number for fields of two bytes (RFC 6793).
func (o *offer) shortAS() uint16 {
	if o.AS > math.MaxUint16 {
		return packet.AS_TRANS
	}
	return uint16(o.AS)
}

func (o *offer) open() (*packet.BGPMessage, error) {
	caps := []packet.ParameterCapabilityInterface{
		packet.NewCapMultiProtocol(o.family()), packet.NewCapRouteRefresh(), packet.NewCapFourOctetASNumber(o.AS)}
	if o.RestartTime > 0 {
		// Without the N bit of RFC 8538, so that the routes of a silent node go after the hold time.
		caps = append(caps, packet.NewCapGracefulRestart(o.restarted, false, uint16(time.Duration(o.RestartTime).Seconds()),
			[]*packet.CapGracefulRestartTuple{packet.NewCapGracefulRestartTuple(o.family(), o.forwarding)}))
	}
	return packet.NewBGPOpenMessage(o.shortAS(), uint16(time.Duration(o.HoldTime).Seconds()), o.id,
		[]packet.OptionParameterInterface{packet.NewOptionParameterCapability(caps)})
}

// terms are what both sides agreed on.
type terms struct {
	hold     time.Duration // 0: no keepalives
	longAS   bool          // AS numbers have four bytes
	graceful bool
}

func (o *offer) negotiate(m *packet.BGPOpen) (t terms, _ error) {
	if _, err := packet.ValidateOpenMsg(m, o.peer.AS, o.AS, o.id); err != nil {
		return t, err
	}
	t.hold = min(time.Duration(o.HoldTime), time.Duration(m.HoldTime)*time.Second)
	var families []packet.Family
	for _, param := range m.OptParams {
		caps, ok := param.(*packet.OptionParameterCapability)
		if !ok {
			continue
		}
		for _, c := range caps.Capability {
			switch c := c.(type) {
			case *packet.CapMultiProtocol:
				families = append(families, c.CapValue)
			case *packet.CapFourOctetASNumber:
				t.longAS = true
			case *packet.CapGracefulRestart:
				t.graceful = o.RestartTime > 0
			}
		}
	}
	if families == nil { // a router without RFC 4760
		families = []packet.Family{packet.RF_IPv4_UC}
	}
	if !slices.Contains(families, o.family()) {
		return t, notification(packet.BGP_ERROR_OPEN_MESSAGE_ERROR, packet.BGP_ERROR_SUB_UNSUPPORTED_CAPABILITY,
			fmt.Sprintf("the router has not enabled %s for this node", o.family()))
	}
	return t, nil
}

// attributes returns the path attributes of all routes, except for the next hop.
func (o *offer) attributes(t terms) []packet.PathAttributeInterface {
	attrs := []packet.PathAttributeInterface{packet.NewPathAttributeOrigin(packet.BGP_ORIGIN_ATTR_TYPE_IGP)}
	var path []packet.AsPathParamInterface
	long := packet.NewAs4PathParam(packet.BGP_ASPATH_ATTR_TYPE_SEQ, []uint32{o.AS})
	switch {
	case o.internal():
		attrs = append(attrs, packet.NewPathAttributeLocalPref(localPref))
	case t.longAS:
		path = append(path, long)
	default:
		path = append(path, packet.NewAsPathParam(packet.BGP_ASPATH_ATTR_TYPE_SEQ, []uint16{o.shortAS()}))
		if o.shortAS() == packet.AS_TRANS {
			attrs = append(attrs, packet.NewPathAttributeAs4Path([]*packet.As4PathParam{long}))
		}
	}
	var plain []uint32
	var large []*packet.LargeCommunity
	for _, c := range o.Communities {
		if len(c) == 2 {
			plain = append(plain, c[0]<<16|c[1])
		} else {
			large = append(large, packet.NewLargeCommunity(c[0], c[1], c[2]))
		}
	}
	if plain != nil {
		attrs = append(attrs, packet.NewPathAttributeCommunities(plain))
	}
	if large != nil {
		attrs = append(attrs, packet.NewPathAttributeLargeCommunities(large))
	}
	return append(attrs, packet.NewPathAttributeAsPath(path))
}

func (s *session) announcement(routes []packet.PathNLRI) (_ *packet.BGPMessage, err error) {
	var hop packet.PathAttributeInterface
	if s.local.Is4() {
		hop, err = packet.NewPathAttributeNextHop(s.local)
	} else {
		hop, err = packet.NewPathAttributeMpReachNLRI(s.family(), routes, s.local)
		routes = nil
	}
	if err != nil {
		return nil, err
	}
	attrs := append(s.attributes(s.terms), hop)
	slices.SortFunc(attrs, func(a, b packet.PathAttributeInterface) int { return int(a.GetType()) - int(b.GetType()) })
	return packet.NewBGPUpdateMessage(nil, attrs, routes), nil
}

func (s *session) withdrawal(routes []packet.PathNLRI) (*packet.BGPMessage, error) {
	if s.local.Is4() {
		return packet.NewBGPUpdateMessage(routes, nil, nil), nil
	}
	gone, err := packet.NewPathAttributeMpUnreachNLRI(s.family(), routes)
	return packet.NewBGPUpdateMessage(nil, []packet.PathAttributeInterface{gone}, nil), err
}
