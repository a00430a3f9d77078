package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/dns/batch"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/base/backoff"
)

// listenConfig opens sockets on addresses that need not exist yet (IP_FREEBIND,
// ip(7)), so that sockets and addresses may come in any order. A shared one goes
// beside others on its address.
func listenConfig(shared bool) *net.ListenConfig {
	return &net.ListenConfig{Control: func(network, address string, c syscall.RawConn) error {
		var serr error
		err := c.Control(func(fd uintptr) {
			level, opt := unix.IPPROTO_IP, unix.IP_FREEBIND
			if network == "udp6" || network == "tcp6" {
				level, opt = unix.IPPROTO_IPV6, unix.IPV6_FREEBIND
			}
			serr = unix.SetsockoptInt(int(fd), level, opt, 1)
		})
		if err = errors.Join(err, serr); err == nil && shared {
			err = batch.ReusePort(network, address, c)
		}
		return err
	}}
}

// server answers on one address.
type server struct {
	kept   []string                  // names of the sockets that the Keeper holds
	failed atomic.Bool               // a socket has ended by itself
	close  func(ctx context.Context) // answers what was asked already, as long as ctx lasts
}

// fail lets the loop open the server again.
func (s *Server) fail(v *server) {
	v.failed.Store(true)
	s.loop.Wake()
}

// openPlain binds the UDP and TCP sockets of an address and begins to serve. Answers
// come from the address that was asked, because the sockets are bound to it.
func (s *Server) openPlain(at site) (*server, error) {
	conns, kept, err := s.openUDP(at.addr)
	if err != nil {
		return nil, fmt.Errorf("open udp socket: %w", err)
	}
	ln, keptTCP, err := s.listenTCP(s.background, at.addr)
	if err != nil {
		s.unkeep(kept)
		for _, c := range conns {
			c.Close()
		}
		return nil, fmt.Errorf("open tcp socket: %w", err)
	}
	v := &server{kept: append(kept, keptTCP...)}
	udp := s.serveUDP(at, conns, func() { s.fail(v) })
	tcp := s.serveStream(at, ln, nil, func() { s.fail(v) })
	v.close = func(ctx context.Context) {
		udp.close(ctx)
		tcp.close(ctx)
	}
	return v, nil
}

// table returns what answers on a socket now: blocks and addresses change.
func (s *Server) table(at site) *table {
	if t := s.live.Load().tables[at]; t != nil {
		return t
	}
	return newTable()
}

// isResource reports whether an error of accept is a lack of descriptors or
// memory, which passes.
func isResource(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOBUFS) ||
		errors.Is(err, syscall.ENOMEM)
}

// wantedServer is a server that the server blocks ask for.
type wantedServer struct {
	name string         // in problems, such as "listen tls 10.96.0.10:853"
	at   site           // zero: HTTP for the host itself, such as metrics
	http netip.AddrPort // of HTTP; zero: it is bound by a host name
	as   any            // comparable: what was opened for another value is replaced
	fix  string         // what to do when it cannot be opened
	open func() (*server, error)
}

// opened is a server that runs.
type opened struct {
	wantedServer
	*server
}

// closeTimeout is how long questions in hand may take when their server ends.
const closeTimeout = time.Second

func (o opened) end() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	o.close(ctx)
}

// wanted lists the servers that must run.
func (s *Server) wanted(now time.Time) (out []wantedServer) {
	l := s.live.Load()
	if s.mayListen(now) {
		for at, t := range l.tables {
			w := wantedServer{name: "listen " + at.String(), at: at,
				fix:  "stop the other program and run `nodectl handover PORT`, or give the block another address with `bind`",
				open: func() (*server, error) { return s.openPlain(at) },
			}
			if at.scheme != "" {
				w.as, w.fix = *t.tls, "correct the directive `tls`, or "+w.fix
				w.open = func() (*server, error) { return s.openSecure(at, *t.tls) }
			}
			out = append(out, w)
		}
	}
	for addr, paths := range httpPaths(l.blocks) {
		list := strings.Join(paths, " and ")
		out = append(out, wantedServer{
			name: "http " + addr, http: httpAddress(addr), as: list, fix: "give " + list + " another address in the Nodefile",
			open: func() (*server, error) { return s.openHTTP(addr, paths) },
		})
	}
	return out
}

// retries are the pauses before a socket that cannot be opened is tried again.
var retries = backoff.Policy{First: 100 * time.Millisecond, Most: 10 * time.Second}

// listen opens and closes just what differs from what the blocks ask for, and
// returns when it wants to be called again. Failures to open a socket are reported.
func (s *Server) listen(now time.Time, addrs []netip.Addr) (again time.Duration) {
	want := make(map[string]wantedServer)
	for _, e := range s.wanted(now) {
		want[e.name] = e
	}
	for name, o := range s.served {
		e, again := want[name]
		failed := o.failed.Load()
		if again && e.as == o.as && !failed {
			continue
		}
		s.unkeep(o.kept)
		delete(s.served, name)
		if files, ok := o.as.(tlsFiles); ok {
			s.note("certificate "+files.cert, nil, "")
		}
		if again { // the next one needs the port
			o.end()
		} else {
			s.closing.Go(o.end)
		}
		if failed {
			s.log.Warn("dns socket failed, it is opened again", o.at.attrs()...)
		} else if o.at != (site{}) {
			s.log.Info("dns socket closed", o.at.attrs()...)
		}
	}
	var taken []string
	refused, foreign := make(map[string]bool), make(map[netip.AddrPort]bool)
	for name, e := range want {
		if _, ok := s.served[name]; ok {
			continue
		}
		srv, err := s.claim(e)
		if err != nil {
			refused[name] = true
			foreign[e.at.addr] = true
			problem := s.opt.Explain(err)
			if errors.As(err, new(takenError)) && e.at != (site{}) {
				problem = s.takenProblem(e.at, problem)
			}
			if problem == nil {
				taken = append(taken, fmt.Sprintf("not on %s: %v", e.at, err))
			}
			s.note(name, problem, e.fix)
			continue
		}
		s.served[name] = opened{e, srv}
		if e.at != (site{}) {
			s.log.Info("dns socket open", e.at.attrs()...)
		}
	}
	for name := range s.refused {
		if !refused[name] {
			s.note(name, nil, "")
		}
	}
	s.refused = refused
	s.noteForeign(foreign)
	slices.Sort(taken)
	s.mu.Lock()
	s.listening = s.addresses(addrs)
	s.taken = taken
	s.mu.Unlock()
	if len(refused) == 0 {
		s.retry = 0
		return tick
	}
	s.retry = retries.Next(s.retry)
	return s.retry
}

// noteForeign tells the forwarders which addresses of this server belong to others. A host's resolv.conf may name its
// own address, for a Pi-hole that runs there.
func (s *Server) noteForeign(now map[netip.AddrPort]bool) {
	was := s.foreign.Swap(&now)
	if was == nil && len(now) == 0 || was != nil && maps.Equal(*was, now) {
		return
	}
	for _, b := range s.live.Load().blocks {
		for f := range plugin.Select[*forward.Forward](b.plugins) {
			f.Refresh()
		}
	}
}

// claim opens a server, unless its address is kept for another program.
func (s *Server) claim(w wantedServer) (srv *server, err error) {
	at := cmp.Or(w.at.addr, w.http)
	if s.opt.Claim == nil || !at.IsValid() {
		return w.open()
	}
	taken := true // unless Claim tries to open it
	err = s.opt.Claim(at, func() (err error) {
		srv, err = w.open()
		taken = errors.Is(err, syscall.EADDRINUSE)
		return err
	})
	if err != nil && taken {
		return nil, takenError{err}
	}
	return srv, err
}

// addresses are those that are listened on, in the order of addrs.
func (s *Server) addresses(addrs []netip.Addr) (out []netip.AddrPort) {
	for o := range maps.Values(s.served) {
		if o.at != (site{}) {
			out = append(out, o.at.addr)
		}
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	slices.SortStableFunc(out, func(a, b netip.AddrPort) int {
		return slices.Index(addrs, a.Addr()) - slices.Index(addrs, b.Addr())
	})
	return out
}

// closeAll ends all servers.
func (s *Server) closeAll() {
	for _, o := range s.served {
		s.closing.Go(o.end)
	}
	s.closing.Wait()
}
