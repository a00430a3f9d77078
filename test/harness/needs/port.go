package needs

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"
)

// Port returns a port that nothing has, for TCP and UDP on all addresses. It stays free until the test listens there:
// Linux gives none like it to connections, and no other test gets it before this one ends.
//
// The port of a closed listener on 127.0.0.1:0 will not do. Any process may get it next, and a connection from another
// loopback address may have it already, even in TIME_WAIT, so that it cannot be bound on all addresses.
func Port(t testing.TB) uint16 {
	t.Helper()
	for range 100 {
		port := 10000 + rand.N[uint16](20000) // below net.ipv4.ip_local_port_range
		// Abstract sockets belong to the network namespace, as ports do.
		claim, err := net.Listen("unix", fmt.Sprint("@nodenet-test-port-", port))
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = claim.Close() })
		if isFree(port) {
			return port
		}
	}
	t.Fatal("no free port")
	return 0
}

func isFree(port uint16) bool {
	syscall.ForkLock.RLock() // a child would keep the sockets open until its exec
	defer syscall.ForkLock.RUnlock()
	l, err := net.Listen("tcp", fmt.Sprint(":", port))
	if err != nil {
		return false
	}
	defer func() { _ = l.Close() }()
	c, err := net.ListenPacket("udp", fmt.Sprint(":", port))
	return err == nil && c.Close() == nil
}
