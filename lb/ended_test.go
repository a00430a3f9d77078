package lb

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/test/harness/needs"
)

// TestAnswerUnderWay: a backend is taken out while it works on a request. The client gets the answer, and a reset
// for what it sends then.
func TestAnswerUnderWay(t *testing.T) {
	needs.Root(t, "network namespaces")
	rev := uint64(0)
	view := func(backend string) *state.View {
		rev++
		return state.NewView(state.View{Rev: rev, Self: selfID}, nil, []*state.ServiceView{svc("e", "10.96.0.50", "tcp", 80, 0, backend)})
	}
	tp := newTopology(t, view("10.244.0.2:7300"))
	set := func(v *state.View) {
		l := testLocal()
		l.Marks = 0xff000000
		tp.lb.Set(v, l)
		eventually(t, "the view is applied", func() bool { s := tp.lb.Status().Line(); return s.OK && s.Applied == v.Rev })
	}
	server, err := tp.w1.Listen(t.Context(), "tcp", ":7300")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for name, from := range map[string]*space{"workload": tp.w2, "node": tp.node, "outside": tp.outer} {
		t.Run(name, func(t *testing.T) {
			set(view("10.244.0.2:7300"))
			client, err := from.DialContext(t.Context(), "tcp", "10.96.0.50:80")
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			backend, err := server.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer backend.Close()
			say := func(from, to net.Conn, text string) error {
				_ = to.SetDeadline(time.Now().Add(patience))
				if _, err := io.WriteString(from, text); err != nil {
					return err
				}
				_, err := io.ReadFull(to, make([]byte, len(text)))
				return err
			}
			if err := say(client, backend, "a question"); err != nil {
				t.Fatal(err)
			}
			set(view("10.244.0.3:7300"))
			if err := say(backend, client, "the answer"); err != nil {
				t.Errorf("the answer: %v", err)
			}
			_, err = io.WriteString(client, "another question")
			if err == nil {
				_, err = client.Read(make([]byte, 1))
			}
			if !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
				t.Errorf("after another question: %v, want a reset", err)
			}
		})
	}
}
