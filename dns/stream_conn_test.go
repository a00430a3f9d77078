package dns

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	wire "github.com/miekg/dns"
)

const (
	packedName = "web-service.apps.svc.cluster.local."
	slowName   = "slow.example." // waits for pipeline.release
)

// pipeline is a client's connection to a server with a slow upstream.
type pipeline struct {
	streamClient
	server  *streams
	proto   string
	release func()
}

// pipelining runs a test over TCP and over TLS.
func pipelining(t *testing.T, test func(*testing.T, *pipeline)) {
	for _, proto := range []string{"tcp", "tls"} {
		t.Run(proto, func(t *testing.T) {
			t.Parallel()
			released := make(chan struct{})
			up := newUpstream(t, func(r *wire.Msg, tcp bool) bool {
				if r.Question[0].Name == slowName {
					<-released
				}
				return says("A 192.0.2.7")(r, tcp)
			})
			// The timeout of the upstream must not end a wait that a test looks for.
			s := servingStreams(t, Options{}, fmt.Sprintf("cluster\nforward . %s {\nread_timeout 5m\n}", up.Addr))
			setView(s.Server, testView())
			waitFor(t, "the view", func() bool { return s.Status().Applied == testView().Rev })
			release := sync.OnceFunc(func() { close(released) })
			defer release()
			test(t, &pipeline{streamClient: s.dial(t, proto, anyone), server: s, proto: proto, release: release})
		})
	}
}

// frames returns queries for some names, as they are on a stream.
func frames(t *testing.T, names ...string) (out []byte) {
	for _, name := range names {
		out = append(out, framed(mustPack(t, asking(name, nil)))...)
	}
	return out
}

// expect reads the responses for some names, in any order.
func (c streamClient) expect(names ...string) {
	c.t.Helper()
	var got []string
	for range names {
		r := mustUnpack(c.t, c.receive())
		if len(r.Answer) != 1 {
			c.t.Fatalf("response without its address:\n%v", r)
		}
		got = append(got, r.Question[0].Name)
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(names))) {
		c.t.Fatalf("responses for %v, want %v", got, names)
	}
}

// A query may be split anywhere, and the response to the one before does not wait for its rest.
func TestStreamSplitQuery(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		query := frames(t, packedName)
		for at := 1; at < len(query); at++ {
			p.send(slices.Concat(query, query[:at]))
			p.expect(packedName)
			p.send(query[at:])
			p.expect(packedName)
		}
	})
}

func TestStreamLongQuery(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		long := asking(packedName, func(m *wire.Msg) {
			m.SetEdns0(1232, false)
			m.IsEdns0().Option = []wire.EDNS0{&wire.EDNS0_PADDING{Padding: make([]byte, 60000)}}
		})
		p.send(slices.Concat(framed(mustPack(t, long)), frames(t, packedName)))
		p.expect(packedName, packedName)
	})
}

// glibc sends A and AAAA in one segment, and needs both responses on that connection. See systemd/systemd#11332.
func TestStreamQueriesInOneSegment(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		for _, name := range []string{packedName, "quick.example."} {
			six := new(wire.Msg).SetQuestion(name, wire.TypeAAAA)
			p.send(slices.Concat(frames(t, name), framed(mustPack(t, six))))
			first := mustUnpack(t, p.receive()).Question[0]
			second := mustUnpack(t, p.receive()).Question[0]
			if first.Name != name || second.Name != name || first.Qtype == second.Qtype {
				t.Errorf("responses for %v and %v", first, second)
			}
		}
	})
}

func TestStreamSlowQuery(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		p.send(frames(t, packedName, slowName, packedName, "quick.example."))
		p.expect(packedName, packedName, "quick.example.")
		p.release()
		p.expect(slowName)
	})
}

// A reader that waits for a place in the chain has sent the responses that were ready.
func TestStreamTooManySlowQueries(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		slow := slices.Repeat([]string{slowName}, maxPipelined)
		p.send(slices.Concat(frames(t, slow...), frames(t, packedName, slowName)))
		p.expect(packedName)
		p.release()
		p.expect(append(slow, slowName)...)
	})
}

func TestStreamHalfClose(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		p.send(frames(t, slowName, packedName))
		if err := p.Conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		p.expect(packedName)
		p.release()
		p.expect(slowName)
		if rest, err := io.ReadAll(p); len(rest) > 0 || err != nil {
			t.Errorf("after the responses: %x, %v", rest, err)
		}
	})
}

// A client that does not read loses its connection, and holds up no other.
func TestStreamClientDoesNotRead(t *testing.T) {
	pipelining(t, func(t *testing.T, p *pipeline) {
		// A long name fills the socket buffers with few queries.
		queries := bytes.Repeat(frames(t, strings.Repeat("a.", 110)+"svc.cluster.local."), 200)
		var err error
		for err == nil {
			_, err = p.Write(queries)
			other := p.server.dial(t, p.proto, kid)
			other.send(frames(t, packedName))
			other.expect(packedName)
			other.Close()
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the server keeps the connection")
		}
	})
}
