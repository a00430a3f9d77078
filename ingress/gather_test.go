package ingress

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/ingress/http1"
	"nodenet/test/harness/bubble"
)

// gathering is a gatherer on a pipe, whose writes block until the peer reads.
type gathering struct {
	*gatherer
	peer net.Conn
}

// closesWrite is a pipe whose CloseWrite ends the stream.
type closesWrite struct{ net.Conn }

func (c closesWrite) CloseWrite() error { return c.Close() }

func withGatherer(t *testing.T, play func(*testing.T, gathering)) {
	bubble.Test(t, func(t *testing.T) {
		conn, peer := net.Pipe()
		defer peer.Close()
		play(t, gathering{newGatherer(closesWrite{conn}, new(sync.WaitGroup)), peer})
	})
}

// block writes a text, and returns when sending it waits for the peer.
func (g gathering) block(t *testing.T, text string) {
	t.Helper()
	if _, err := io.WriteString(g, text); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

// wantRest reads until the stream ends.
func (g gathering) wantRest(t *testing.T, want string) {
	t.Helper()
	if got, err := io.ReadAll(g.peer); string(got) != want || err != nil {
		t.Errorf("the peer got %q and %v, want %q", got, err, want)
	}
}

// TestGatherKeepsOrder: writes of any size arrive intact, and none of them needs a later write or a Close for that.
func TestGatherKeepsOrder(t *testing.T) {
	withGatherer(t, func(t *testing.T, g gathering) {
		const size = len(http1.Buffer{})
		sizes := []int{0, 1, 9, size - 1, size, size + 1, 3*size + 7}
		random := rand.NewChaCha8([32]byte{})
		for _, first := range sizes {
			for _, second := range sizes {
				want := make([]byte, first+second)
				_, _ = random.Read(want)
				var writing sync.WaitGroup
				writing.Go(func() {
					for _, part := range [][]byte{want[:first], want[first:]} {
						if n, err := g.Write(part); n != len(part) || err != nil {
							t.Errorf("wrote %d of %d bytes: %v", n, len(part), err)
						}
					}
				})
				got := make([]byte, len(want))
				if _, err := io.ReadFull(g.peer, got); err != nil || !bytes.Equal(got, want) {
					t.Fatalf("writes of %d and %d bytes arrive changed: %v", first, second, err)
				}
				writing.Wait()
			}
		}
		synctest.Wait()
		if g.buffer != nil {
			t.Error("the idle connection keeps its buffer")
		}
		// The gatherer is not closed, so synctest fails if it keeps a goroutine.
	})
}

// TestGatherBackPressure: a peer that does not read holds up the writer after one buffer at most.
func TestGatherBackPressure(t *testing.T) {
	withGatherer(t, func(t *testing.T, g gathering) {
		var taken atomic.Int64
		go func() {
			for {
				n, err := g.Write(make([]byte, 100))
				if err != nil {
					return
				}
				taken.Add(int64(n))
			}
		}()
		synctest.Wait()
		if n := int(taken.Load()); n == 0 || n > len(http1.Buffer{}) {
			t.Errorf("%d bytes were taken, want some, and one buffer at most", n)
		}
	})
}

// TestGatherLateError: the error of a write that has returned closes the connection, and fails all further writes.
func TestGatherLateError(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(gathering) error
		want  error
	}{
		"the peer leaves": {
			fault: func(g gathering) error { return g.peer.Close() },
			want:  io.ErrClosedPipe,
		},
		"the write deadline passes": {
			fault: func(g gathering) error { return g.conn.SetWriteDeadline(time.Now().Add(time.Minute)) },
			want:  os.ErrDeadlineExceeded,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGatherer(t, func(t *testing.T, g gathering) {
				g.block(t, "first")
				if err := tc.fault(g); err != nil {
					t.Fatal(err)
				}
				for range 2 {
					if _, err := io.WriteString(g, "next"); !errors.Is(err, tc.want) {
						t.Errorf("write: %v, want %v", err, tc.want)
					}
				}
				synctest.Wait()
				if _, err := g.conn.Read(make([]byte, 1)); !errors.Is(err, io.ErrClosedPipe) {
					t.Errorf("read: %v, want a closed connection", err)
				}
			})
		})
	}
}

// TestGatherClose: Close does not wait for a stalled peer, and ends blocked reads and writes. The peer still gets what
// was written before, however late it reads.
func TestGatherClose(t *testing.T) {
	withGatherer(t, func(t *testing.T, g gathering) {
		g.block(t, "the end")
		read := make(chan error)
		go func() {
			_, err := g.conn.Read(make([]byte, 1))
			read <- err
		}()
		written := make(chan error)
		go func() {
			_, err := io.WriteString(g, "too late")
			written <- err
		}()
		synctest.Wait()

		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
		if err := <-read; err == nil {
			t.Error("the blocked read succeeds")
		}
		if err := <-written; !errors.Is(err, net.ErrClosed) {
			t.Errorf("the blocked write: %v", err)
		}
		if err := g.Close(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("the second Close: %v", err)
		}
		time.Sleep(night)
		g.wantRest(t, "the end")
		g.closing.Wait()
	})
}

// TestGatherCloseWrite: the stream ends after what was written.
func TestGatherCloseWrite(t *testing.T) {
	withGatherer(t, func(t *testing.T, g gathering) {
		g.block(t, "the end")
		go func() { _ = g.CloseWrite() }()
		synctest.Wait()
		g.wantRest(t, "the end")
	})
}
