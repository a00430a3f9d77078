package dnsproxy

import (
	"net"
	"sync"
	"time"
)

const (
	maxIdle = 16
	// idleFor is short, because a socket keeps its namespace alive.
	idleFor = time.Second
)

// idleSockets keeps UDP sockets to Docker's resolver for further queries. A new one takes a visit to the namespace, and a
// conntrack entry. The zero value is empty, and safe for concurrent use.
type idleSockets struct {
	mu      sync.Mutex
	sockets []*net.UDPConn
	expires bool // a timer runs
}

// take returns nil if there is none.
func (s *idleSockets) take() *net.UDPConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := len(s.sockets) - 1
	if last < 0 {
		return nil
	}
	c := s.sockets[last]
	s.sockets = s.sockets[:last]
	return c
}

// put takes a connection that awaits no response, and keeps or closes it.
func (s *idleSockets) put(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	udp, ok := c.(*net.UDPConn)
	if !ok || len(s.sockets) == maxIdle {
		c.Close()
		return
	}
	s.sockets = append(s.sockets, udp)
	if !s.expires {
		s.expires = true
		time.AfterFunc(idleFor, s.closeAll)
	}
}

func (s *idleSockets) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.sockets {
		c.Close()
	}
	s.sockets = nil
	s.expires = false
}
