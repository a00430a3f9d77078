package robustness

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"nodenet/api"
	"nodenet/internal/base/netns"
)

func at(addr netip.Addr, port uint16) string { return netip.AddrPortFrom(addr, port).String() }

// fetch sends a request on a new TCP connection from a network namespace, and returns the response.
func fetch(ns, addr, request string, limit time.Duration) (string, error) {
	var conn net.Conn
	err := netns.In(ns, func() (err error) { conn, err = net.DialTimeout("tcp", addr, limit); return err })
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(conn, request); err != nil {
		return "", err
	}
	response, err := io.ReadAll(conn)
	return string(response), err
}

// nobody is the response to a connection that is denied or refused.
const nobody = ""

// survey is checks of traffic that run at the same time.
type survey struct {
	wg    sync.WaitGroup
	mu    sync.Mutex
	first error
}

func (s *survey) fail(subject, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first = cmp.Or(s.first, violated(subject, format, args...))
}

// connect expects the response of one of some servers.
func (s *survey) connect(subject, ns, addr string, want ...string) {
	limit := 2 * time.Second
	if len(want) == 0 || slices.Contains(want, nobody) {
		limit, want = 300*time.Millisecond, append([]string{nobody}, want...)
	}
	s.wg.Go(func() {
		if got, err := fetch(ns, addr, "", limit); !slices.Contains(want, got) {
			s.fail(subject, "from %s to %s at %s: got %q (%v), want one of %q", ns, subject, addr, got, err, want)
		}
	})
}

// resolve expects exactly some addresses for a name.
func (s *survey) resolve(ns, name string, want ...netip.Addr) {
	s.wg.Go(func() {
		var got []netip.Addr
		err := netns.In(ns, func() error {
			for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
				response, err := dns.Exchange(new(dns.Msg).SetQuestion(name+".", kind), "10.96.0.10:53")
				if err != nil {
					return err
				}
				for _, rr := range response.Answer {
					got = append(got, netip.MustParseAddr(dns.Field(rr, 1)))
				}
			}
			return nil
		})
		slices.SortFunc(got, netip.Addr.Compare)
		if err != nil || !slices.Equal(got, want) {
			s.fail(strings.Split(name, ".")[0], "in %s, %s resolves to %v (%v), want %v", ns, name, got, err, want)
		}
	})
}

// redirect expects that the ingress redirects to the only target, or not at all.
func (s *survey) redirect(ns, addr, host string, targets []string) {
	s.wg.Go(func() {
		got, err := fetch(ns, addr, "GET / HTTP/1.0\r\nHost: "+host+"\r\n\r\n", 2*time.Second)
		if strings.Contains(got, "Location: "+strings.Join(targets, "")) != (len(targets) > 0) {
			s.fail(host, "%s at %s responds %q (%v), want a redirect to %v", host, addr, got, err, targets)
		}
	})
}

// response is what a probe gets from a workload under the model's policies and networks.
func (c *cluster) response(w *workload) string {
	for o, v := range c.agreed {
		if o.kind == "policy" && slices.Contains(v, "select app="+w.app) && slices.Contains(v, "deny ingress") {
			return nobody
		}
	}
	if w.app == "isolated" {
		return nobody
	}
	return w.name
}

// responses returns those of all workloads with one of some labels.
func (c *cluster) responses(apps ...string) (all []string) {
	for _, w := range c.workloads {
		if slices.Contains(apps, w.app) {
			all = append(all, c.response(w))
		}
	}
	return all
}

// checkTraffic compares DNS and connections with the model, from each probe and from the LAN.
func (c *cluster) checkTraffic() error {
	var services []api.Service
	if err := c.query(1, "service ls", &services); err != nil {
		return err
	}
	router, err := c.Lab.View("router")
	if err != nil {
		return err
	}
	var s survey
	for _, client := range c.workloads {
		if client.app != probe {
			continue
		}
		ns, host := client.netns(), c.Lab.Node(client.node).Addr
		for _, w := range c.workloads {
			if w.app != "isolated" {
				s.resolve(ns, w.name+".default.pod.cluster.local", w.addrs...)
			}
			for _, addr := range w.addrs {
				s.connect(w.name, ns, at(addr, port), c.response(w))
			}
		}
		for slot := range slots {
			name, route := inSlot("name", slot), inSlot("ingress", slot)
			var addrs []netip.Addr
			for _, a := range c.agreed[name].after("A ") {
				addrs = append(addrs, netip.MustParseAddr(a))
			}
			s.resolve(ns, name.name, addrs...)
			targets := c.agreed[route].after("redirect ")
			if slices.Contains(c.agreed[route], routeAllowlist) {
				targets = nil
			}
			s.redirect(router.Netns, at(host, 80), route.name, targets)
			target := nobody
			if c.agreed[published(client.node, 8000+slot)] != nil {
				target = client.name
			}
			s.connect("publish", router.Netns, at(host, uint16(8000+slot)), target)

			service := inSlot("service", slot)
			c.checkService(&s, client, router.Netns, service.name, c.agreed[service], services)
			var labelled value
			if len(c.responses(app(slot))) > 0 {
				labelled = lines("select app=" + app(slot))
			}
			c.checkService(&s, client, router.Netns, app(slot)+".default", labelled, services)
		}
	}
	s.wg.Wait()
	return s.first
}

// checkService takes the backends from the model, and only the allocated addresses and ports from the list.
func (c *cluster) checkService(s *survey, client *workload, lan, name string, want value, list []api.Service) {
	i := slices.IndexFunc(list, func(s api.Service) bool { return s.FullName() == name })
	if (i >= 0) != (want != nil) {
		s.fail(name, "service %s is %s, but `service ls` disagrees", name, want)
	}
	if i < 0 {
		s.resolve(client.netns(), name+".svc.cluster.local")
		return
	}
	selected := c.responses(want.after("select app=")...)
	backends, vips := slices.Concat(selected, want.after("backend ")), []netip.Addr{list[i].VIP}
	s.connect(name, client.netns(), at(list[i].VIP, port), backends...)
	if c.dualStack {
		vips = append(vips, list[i].VIP6)
		s.connect(name, client.netns(), at(list[i].VIP6, port), selected...)
	}
	s.resolve(client.netns(), name+".svc.cluster.local", vips...)
	switch nodePort := list[i].Ports[0].NodePort; {
	case nodePort == 0 && slices.Contains(want, "nodeport"):
		s.fail(name, "service %s has no node port", name)
	case nodePort != 0 && slices.Contains(want, serviceAllowlist):
		s.connect(name, lan, at(c.Lab.Node(client.node).Addr, nodePort))
	case nodePort != 0:
		s.connect(name, lan, at(c.Lab.Node(client.node).Addr, nodePort), backends...)
	}
}

// guard notes a breach when a vault receives a datagram.
func (c *cluster) guard(w *workload) {
	var conn net.PacketConn
	c.must(netns.In(w.netns(), func() (err error) { conn, err = net.ListenPacket("udp", ":7000"); return err }))
	c.t.Cleanup(func() { conn.Close() })
	w.sockets = append(w.sockets, conn)
	go func() {
		if _, from, err := conn.ReadFrom(make([]byte, 1)); err == nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.breach = cmp.Or(c.breach, fmt.Errorf("%s on node%d received a denied datagram from %s at %s",
				w.name, w.node, from, time.Now().Format("15:04:05.000")))
		}
	}()
}

// sendDenied sends datagrams from each probe to each vault until the test ends. That the path works otherwise is shown
// by checkTraffic, with the TCP port that the policy allows.
func (c *cluster) sendDenied() {
	var wg sync.WaitGroup
	c.t.Cleanup(wg.Wait)
	wg.Go(func() {
		for ; c.t.Context().Err() == nil; time.Sleep(25 * time.Millisecond) {
			if c.deniedPaused.Load() {
				continue
			}
			var sources []string
			var targets []netip.Addr
			c.mu.Lock()
			for _, w := range c.workloads {
				if w.held && w.app == probe {
					sources = append(sources, w.netns())
				} else if w.held && w.app == vault {
					targets = append(targets, w.addrs...)
				}
			}
			c.mu.Unlock()
			for _, ns := range sources {
				// Namespaces and routes come and go, so errors are normal.
				_ = netns.In(ns, func() error {
					conn, err := net.ListenUDP("udp", nil)
					if err != nil {
						return err
					}
					for _, addr := range targets {
						_, _ = conn.WriteToUDPAddrPort([]byte{0}, netip.AddrPortFrom(addr, port))
					}
					return conn.Close()
				})
			}
		}
	})
}
