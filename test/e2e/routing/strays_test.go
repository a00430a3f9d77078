package routing

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/overlay/conntrack"
	"nodenet/test/harness/scenario"
)

// segment returns a TCP segment from the host outside to port 80 of routed4.
func segment(port uint16, flags byte) []byte {
	b := append(binary.BigEndian.AppendUint16(nil, port), 0, 80, 0, 0, 0, 1, 0, 0, 0, 1, 5<<4, flags, 1, 0, 0, 0, 0, 0)
	var sum uint32
	for word := range slices.Chunk(slices.Concat([]byte{203, 0, 113, 10}, netip.MustParseAddr(routed4).AsSlice(),
		[]byte{0, 6, 0, 20}, b), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	binary.BigEndian.PutUint16(b[16:], ^uint16(sum%0xffff))
	return b
}

// TestStraySegments: a segment of no connection crosses each tunnel at most once, and no node takes it for a connection.
// That would let it pass the rules for its real interface.
func TestStraySegments(t *testing.T) {
	m := upMoving(scenario.New(t), lab.Options{Nodes: 3})
	var conns heldConns
	for i := 1; i <= 2; i++ {
		m.route(i)
		conns = append(conns, m.hold(1, routed4)...)
	}
	m.route(3)
	m.kept("both nodes are known to have connections", conns)
	for _, node := range m.nodes {
		m.Shell(node, `nft 'add table ip count; add chain ip count in { type filter hook prerouting priority -400; }
add rule ip count in ip daddr `+routed4+` tcp sport < 2000 counter'`)
	}
	const fin, syn, rst, ack = 1, 2, 4, 16
	m.must(m.outside.Do(func() error {
		c, err := net.Dial("ip4:tcp", routed4)
		if err != nil {
			return err
		}
		for i, flags := range []byte{ack, fin | ack, rst, 0, syn | ack} {
			_, failed := c.Write(segment(uint16(1000+i), flags))
			err = errors.Join(err, failed)
		}
		return errors.Join(err, c.Close())
	}))
	arrivals := map[string]int{"node3": 5, "node1": 4, "node2": 4} // a SYN is never passed on
	for node, want := range arrivals {
		m.Until(node, "nft list chain ip count in", fmt.Sprintf("packets %d ", want))
	}
	m.kept("after the strays", conns)
	for _, node := range m.nodes {
		m.Want(m.Run(node, "nft list chain ip count in"), fmt.Sprintf("packets %d ", arrivals[node]))
		m.must(m.Existing(m.Lab.Name() + "-" + node).Do(func() error {
			flows, err := conntrack.Table{}.Flows(netip.MustParseAddrPort(routed4 + ":80"))
			if slices.ContainsFunc(flows, func(c conntrack.Connection) bool { return c.Src.Port() < 2000 }) {
				t.Errorf("%s tracks a stray segment: %v", node, flows)
			}
			return err
		}))
	}

	// UDP is balanced anew.
	m.Run("node1", "nodectl service add udp --port 9/udp --select at=node1 --address "+routed4)
	var server net.PacketConn
	var client net.Conn
	m.must(m.Existing("wnode1").Do(func() (err error) { server, err = net.ListenPacket("udp4", ":9"); return err }))
	m.must(m.outside.Do(func() (err error) { client, err = net.Dial("udp4", routed4+":9"); return err }))
	defer func() { m.must(errors.Join(server.Close(), client.Close())) }()
	deadline, b := time.Now().Add(time.Minute), make([]byte, 1)
	m.must(errors.Join(server.SetDeadline(deadline), client.SetDeadline(deadline)))
	for _, i := range []int{2, 3, 1} {
		m.Until(m.nodes[i-1], "nodectl service ls", `^udp\.default .* 1/1`)
		m.Applied(i)
		m.route(i)
		_, err := client.Write(b)
		m.must(err)
		_, from, err := server.ReadFrom(b)
		m.must(err)
		_, err = server.WriteTo(b, from)
		m.must(err)
		_, err = client.Read(b)
		m.must(err)
	}
}
