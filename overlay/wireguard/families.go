package wireguard

import (
	"reflect"
	"sync/atomic"

	"golang.zx2c4.com/wireguard/conn"
)

// dualStack is the library's UDP socket, with a sender of its own for each IP version.
//
// The library reuses its buffers for destination addresses. After an IPv4 packet, it copies only four bytes of the
// next IPv6 address into one, so that packet goes to another host (WireGuard/wireguard-go#135).
type dualStack struct {
	conn.Bind // never opened; for the methods that need no socket
	senders   atomic.Pointer[senders]
}

type senders struct {
	ipv4 conn.Bind // it also receives, and closes the sockets
	ipv6 conn.Bind // a copy: the same sockets, but other buffers
}

func newDualStack() *dualStack {
	d := &dualStack{Bind: conn.NewStdNetBind()}
	d.senders.Store(&senders{ipv4: d.Bind, ipv6: d.Bind})
	return d
}

// Open implements conn.Bind. It starts with a new bind: only one with unused locks and pools may be copied.
func (d *dualStack) Open(port uint16) ([]conn.ReceiveFunc, uint16, error) {
	open := conn.NewStdNetBind()
	receivers, port, err := open.Open(port)
	if err != nil {
		return nil, 0, err
	}
	second := new(conn.StdNetBind)
	reflect.ValueOf(second).Elem().Set(reflect.ValueOf(open).Elem())
	d.senders.Store(&senders{ipv4: open, ipv6: second})
	return receivers, port, nil
}

// Send implements conn.Bind.
func (d *dualStack) Send(packets [][]byte, to conn.Endpoint) error {
	if to.DstIP().Is6() {
		return d.senders.Load().ipv6.Send(packets, to)
	}
	return d.senders.Load().ipv4.Send(packets, to)
}

// SetMark implements conn.Bind.
func (d *dualStack) SetMark(mark uint32) error { return d.senders.Load().ipv4.SetMark(mark) }

// Close implements conn.Bind.
func (d *dualStack) Close() error { return d.senders.Load().ipv4.Close() }
