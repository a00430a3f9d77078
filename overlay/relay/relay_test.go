package relay

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

func nodeID(c string) state.NodeID { return state.NodeID(strings.Repeat(c, idSize)) }

var self, anna, bert, stranger = nodeID("s"), nodeID("a"), nodeID("b"), nodeID("x")

func newHub() *Hub {
	return New(Options{Self: self, Logger: slog.New(slog.DiscardHandler), Changed: func() {},
		Member:  func(id state.NodeID) bool { return id == anna || id == bert },
		Deliver: func(state.NodeID, state.NodeID, []byte) {},
		Dial: func(context.Context, netip.AddrPort, state.NodeID) (net.Conn, error) {
			return nil, errors.New("refused")
		}})
}

// client is a node's end of a connection to a hub.
type client struct {
	net.Conn
	reader
}

type routed struct{ net.Conn }

func (routed) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(198, 18, 0, 2), Port: 1} }

func connect(t *testing.T, h *Hub, id state.NodeID) *client {
	here, there := net.Pipe()
	go h.Serve(t.Context(), id, routed{there})
	_, _ = here.Write(frame{kind: kindHello, number: 7947}.encode()) // a refusal shows at the next read
	synctest.Wait()
	return &client{here, reader{Reader: bufio.NewReader(here)}}
}

// await returns the next frame of a kind.
func (c *client) await(k kind) (frame, error) {
	for {
		if f, err := c.next(); err != nil || f.kind == k {
			return f, err
		}
	}
}

func (c *client) sendTo(t *testing.T, to state.NodeID, text string) {
	t.Helper()
	if _, err := c.Write(frame{kind: kindTo, node: to, payload: []byte(text)}.encode()); err != nil {
		t.Fatal(err)
	}
}

func TestPacketsPassWithTheirRealSender(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newHub()
		a := connect(t, h, anna)
		a.sendTo(t, bert, "early")
		if f, err := a.await(kindGone); err != nil || f.node != bert {
			t.Fatalf("without the receiver: %+v, %v", f, err)
		}
		b := connect(t, h, bert)
		a.sendTo(t, bert, "packet")
		if f, err := b.await(kindFrom); err != nil || f.node != anna || string(f.payload) != "packet" {
			t.Fatalf("got %+v, %v", f, err)
		}
		if _, err := connect(t, h, stranger).next(); err == nil {
			t.Error("a node that is no member is served")
		}
	})
}

func TestSlowAndSilentNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := connect(t, h, anna), connect(t, h, bert)
		began := time.Now()
		for range 4 * queueLength {
			a.sendTo(t, bert, strings.Repeat("x", 1400))
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("a node that does not read has held up the sender for %s", waited)
		}
		time.Sleep(quickPings + slack + time.Millisecond)
		synctest.Wait()
		if h.Send(bert, bert, nil) {
			t.Error("the connection of a silent node is still used")
		}
	})
}

// FuzzFrames: whatever one member sends, the others are served.
func FuzzFrames(f *testing.F) {
	for k := range kindGone + 2 {
		whole := frame{kind: k, number: 65535, node: bert, addr: netip.IPv6Loopback(), payload: []byte("x")}.encode()
		f.Add(whole)
		f.Add(bytes.Join([][]byte{{byte(k), 0, 1, 0}, whole}, nil))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		bubble.Test(t, func(t *testing.T) {
			h := newHub()
			a := connect(t, h, anna)
			_, _ = a.Write(input) // the hub may end the connection
			synctest.Wait()
			a.Close()
			b := connect(t, h, bert)
			b.sendTo(t, bert, "packet")
			if got, err := b.await(kindFrom); err != nil || string(got.payload) != "packet" {
				t.Fatalf("got %+v, %v", got, err)
			}
		})
	})
}
