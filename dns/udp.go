package dns

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"time"

	wire "github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"nodenet/dns/batch"
	"nodenet/dns/plugin/packed"
	"nodenet/internal/access"
	"nodenet/internal/base/hoplimit"
)

const (
	// batchSize is how many datagrams are read and written at a time at most.
	batchSize = packed.BatchSize
	// maxShards bounds the sockets of one address.
	maxShards = 16
)

// udpServer serves one address over UDP with a socket a core. Each socket has
// a loop that answers what the packed path can; the rest goes to workers.
type udpServer struct {
	srv    *Server
	at     site
	conns  []*net.UDPConn
	loops  sync.WaitGroup
	jobs   sync.WaitGroup
	ctx    context.Context // of the jobs
	cancel context.CancelFunc
}

// openUDP binds the sockets that are missing beside those that were handed over, and
// returns the names under which they are kept. The first one is bound without
// SO_REUSEPORT, so that an address which another program has is an error, whatever
// options that program uses.
func (s *Server) openUDP(addr netip.AddrPort) (conns []*net.UDPConn, kept []string, err error) {
	defer func() {
		if err != nil {
			for _, c := range conns {
				c.Close()
			}
			s.unkeep(kept)
		}
	}()
	shards := min(runtime.GOMAXPROCS(0), maxShards)
	if s.opt.ListenPacket != nil || addr.Addr().IsUnspecified() { // see loopWildcard
		shards = 1
	}
	taken := s.takeUDP(addr)
	for i := 0; len(conns) < shards || len(taken) > 0; i++ {
		c, name := taken[i], socketName("udp", addr, i)
		if c != nil {
			delete(taken, i)
			conns, kept = append(conns, c), append(kept, name)
			continue
		}
		others := len(conns) + len(taken)
		if others >= shards {
			continue
		}
		open := s.opt.ListenPacket
		if open == nil {
			open = listenConfig(others > 0).ListenPacket
		}
		pc, err := open(s.background, "udp", addr.String())
		if err != nil {
			return conns, kept, err
		}
		c = pc.(*net.UDPConn)
		conns = append(conns, c)
		if addr.Addr().IsUnspecified() {
			break // it is not kept
		}
		batch.Enlarge(c)
		kept = append(kept, s.keep(name, c)...)
		if raw, err := c.SyscallConn(); err == nil && others == 0 && shards > 1 {
			if err := batch.ReusePort("", "", raw); err != nil {
				return conns, kept, err
			}
		}
	}
	return conns, kept, nil
}

// serveUDP begins to serve. It calls failed when a socket fails.
func (s *Server) serveUDP(at site, conns []*net.UDPConn, failed func()) *udpServer {
	u := &udpServer{srv: s, at: at, conns: conns}
	u.ctx, u.cancel = context.WithCancel(s.background)
	loop := u.loop
	if at.addr.Addr().IsUnspecified() {
		loop = u.loopWildcard
	}
	for _, c := range conns {
		u.loops.Go(func() {
			if err := loop(c); !errors.Is(err, errDrained) {
				failed()
			}
		})
	}
	return u
}

// errDrained ends a loop whose socket closes.
var errDrained = errors.New("drained")

// loop serves one socket until its read deadline is over or it fails.
func (u *udpServer) loop(c *net.UDPConn) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	in := batch.NewReader(raw, batchSize, wire.DefaultMsgSize)
	if a := u.at.addr.Addr(); a != u.srv.opt.Resolver && !a.IsLoopback() { // other nodes do not send to those
		if err := hoplimit.Request(c); err != nil {
			return err
		}
		in.WithControl(hoplimit.Space)
	}
	out := batch.NewWriter(raw, batchSize, defaultBufsize)
	r := new(responder)
	r.Turn = rand.Uint64() | 1
	later, err := newReplies(c, u.srv.metrics)
	if err != nil {
		return err
	}
	l := &udpLoop{conn: c, in: in, out: out, r: r, later: later}
	for behind := true; ; {
		n, err := in.Read()
		if behind && n < batchSize {
			// All queries that waited for this process are read: see makeRoom.
			behind = false
			batch.Enlarge(c)
		}
		switch {
		case isTimeout(err):
			// The queries in the queue are still answered.
			for {
				if n, err = in.Poll(); err != nil || n == 0 {
					return errDrained
				}
				u.batch(l, n)
			}
		case errors.Is(err, net.ErrClosed):
			return err
		case err != nil:
			if errors.Is(err, unix.EBADF) || errors.Is(err, unix.ENOTSOCK) {
				return err
			}
			continue // an error of one datagram, such as a checksum
		}
		u.batch(l, n)
	}
}

func isTimeout(err error) bool { return errors.Is(err, os.ErrDeadlineExceeded) }

// udpLoop is what one receive loop works with.
type udpLoop struct {
	conn    *net.UDPConn
	in      *batch.Reader
	out     *batch.Writer
	r       *responder
	tally   tally
	later   *replies      // for answers that come from elsewhere
	relayed batch.Flushes // sockets to upstreams that questions went into
}

// batch answers n datagrams. A panic costs the rest of the batch.
func (u *udpServer) batch(l *udpLoop, n int) {
	c, in, out, r := l.conn, l.in, l.out, l.r
	defer func() {
		if e := recover(); e != nil {
			u.srv.panicked("dns receive loop", e)
		}
		r.end()
		l.tally.flush(u.srv.metrics)
		l.relayed.Flush()
		// A client that cannot be reached is no error of ours.
		_ = out.Flush()
	}()
	t := u.srv.table(u.at)
	r.begin(u.srv)
	ahead := r.lookAhead(t, n, in.Data)
	for i := range n {
		from := in.Addr(i)
		if !t.limit.Allow(from.Addr(), r.Now) {
			u.srv.metrics.limited.Inc() // its address may be another's: no answer
			continue
		}
		r.next(i, ahead)
		query, room := in.Data(i), out.Room()
		if in.Cut(i) {
			continue // no question is that long
		}
		r.Client = from.Addr()
		ctx := u.ctx
		if access.IsMasqueraded(hoplimit.In(in.Control(i))) {
			ctx = asMasqueraded(ctx)
		} else if size := r.respond(t, query, room); size > 0 {
			out.Reply(in, i, size)
			l.tally.add(r.plan, r.Type, r.Rcode(), r.source)
			u.srv.metrics.observePacked(&r.Writer, &l.tally, r.Now, 0)
			continue
		} else if r.relay != nil && u.send(l, in.Peer(i)) {
			continue
		}
		reply := func(b []byte) { _, _ = c.WriteToUDPAddrPort(b, from) }
		if !u.chain(ctx, query, from, reply) {
			if size := r.Fail(query, room); size > 0 {
				out.Reply(in, i, size)
			}
			u.srv.metrics.busy.Inc()
		}
	}
}

// chain lets a worker answer a question through the plugins. A client that cannot be
// reached is no error of ours. False: all workers are busy.
func (u *udpServer) chain(ctx context.Context, query []byte, from netip.AddrPort, reply func([]byte)) bool {
	query = bytes.Clone(query)
	u.jobs.Add(1)
	ok := u.srv.pool.do(func() {
		defer u.jobs.Done()
		u.srv.serve(ctx, u.srv.table(u.at), query, from, "udp", reply)
	})
	if !ok {
		u.jobs.Done()
	}
	return ok
}

// close ends the loops once their queues are empty, waits for the queries in
// flight until ctx ends, and closes the sockets.
func (u *udpServer) close(ctx context.Context) {
	u.makeRoom()
	for _, c := range u.conns {
		// A socket that has failed already has no deadline.
		_ = c.SetReadDeadline(time.Unix(1, 0))
	}
	u.loops.Wait()
	done := make(chan struct{})
	go func() {
		u.jobs.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	u.cancel()
	for _, c := range u.conns {
		c.Close()
	}
}
