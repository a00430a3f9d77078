package lan

import (
	"net"
	"testing"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

func TestResponseFilter(t *testing.T) {
	router := net.HardwareAddr{2, 0, 0, 0, 0, 1}
	peer := net.HardwareAddr{2, 0, 0, 0, 0, 2}
	const syn, psh = 0x02, 0x08
	for name, c := range map[string]struct {
		from   net.HardwareAddr
		proto  byte
		port   byte
		flags  byte
		passes bool
	}{
		"an acknowledgement":  {from: router, proto: unix.IPPROTO_TCP, flags: flagACK, passes: true},
		"a SYN-ACK":           {from: router, proto: unix.IPPROTO_TCP, flags: syn | flagACK, passes: true},
		"a DNS response":      {from: router, proto: unix.IPPROTO_UDP, port: 53, passes: true},
		"a client's SYN":      {from: router, proto: unix.IPPROTO_TCP, flags: syn},
		"a repeated request":  {from: router, proto: unix.IPPROTO_TCP, flags: psh | flagACK},
		"a client's datagram": {from: router, proto: unix.IPPROTO_UDP, port: 99},
		"another protocol":    {from: router, proto: unix.IPPROTO_ICMP, flags: flagACK},
		"a packet of the LAN": {from: peer, proto: unix.IPPROTO_TCP, flags: flagACK},
	} {
		for _, ip := range []struct{ size, protoAt int }{{20, ipv4Proto}, {24, ipv4Proto}, {40, ipv6Proto}} {
			frame := make([]byte, 100)
			copy(frame[frameSource:], c.from)
			frame[frameHeader] = byte(ip.size / 4)
			frame[frameHeader+ip.protoAt] = c.proto
			frame[frameHeader+ip.size+1] = c.port
			frame[frameHeader+ip.size+tcpFlags] = c.flags
			filter := responseFilter(router, ip.protoAt == ipv4Proto)
			filter[0] = bpf.LoadConstant{Val: unix.PACKET_HOST} // only the kernel knows a packet's type
			vm, err := bpf.NewVM(filter)
			if err != nil {
				t.Fatal(err)
			}
			if kept, err := vm.Run(frame); err != nil || kept > 0 != c.passes {
				t.Errorf("%s with a header of %d bytes: kept %d bytes, %v", name, ip.size, kept, err)
			}
		}
	}
}
