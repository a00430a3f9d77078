package batch

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

// piped runs a test with a Stream whose peer gets each write to the connection with one read.
func piped(t *testing.T, test func(t *testing.T, s *Stream, peer net.Conn)) {
	bubble.Test(t, func(t *testing.T) {
		c, peer := net.Pipe()
		defer c.Close()
		defer peer.Close()
		test(t, NewStream(c, time.Minute), peer)
	})
}

func write(t *testing.T, s *Stream, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if _, err := io.WriteString(s, part); err != nil {
			t.Fatal(err)
		}
	}
}

func expect(t *testing.T, peer net.Conn, want string) {
	t.Helper()
	b := make([]byte, 100)
	if n, err := peer.Read(b); string(b[:n]) != want {
		t.Fatalf("read %q, %v; want %q", b[:n], err, want)
	}
}

func TestStreamGathersDuringWrite(t *testing.T) {
	piped(t, func(t *testing.T, s *Stream, peer net.Conn) {
		write(t, s, "a")
		synctest.Wait()
		write(t, s, "b", "c")
		expect(t, peer, "a")
		expect(t, peer, "bc")
	})
}

func TestStreamHoldsUntilRead(t *testing.T) {
	piped(t, func(t *testing.T, s *Stream, peer net.Conn) {
		s.Hold()
		write(t, s, "a")
		synctest.Wait()
		write(t, s, "b")
		go func() { _, _ = s.Read(make([]byte, 1)) }()
		expect(t, peer, "ab")
		synctest.Wait()
		write(t, s, "c")
		expect(t, peer, "c")
	})
}

func TestStreamCloseSendsQueue(t *testing.T) {
	piped(t, func(t *testing.T, s *Stream, peer net.Conn) {
		s.Hold()
		write(t, s, "a")
		_ = s.SetWriteDeadline(time.Now()) // as TLS does
		go s.Close()
		expect(t, peer, "a")
		expect(t, peer, "")
		if _, err := io.WriteString(s, "b"); !errors.Is(err, net.ErrClosed) {
			t.Errorf("write after Close: %v", err)
		}
	})
}

func TestStreamPeerDoesNotRead(t *testing.T) {
	piped(t, func(t *testing.T, s *Stream, peer net.Conn) {
		if _, err := s.Write(make([]byte, streamQueue)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("write to a full queue: %v", err)
		}
		if _, err := peer.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("the peer reads: %v", err)
		}
	})
}
