package robustness

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/test/harness/scenario"
)

// grayFaults leave the victim half working. Each takes as long as several other rounds, so a seed draws only one.
var grayFaults = []fault{
	grayFault("pair cut", gray{pair: true, start: func(r round) func() {
		return r.DropInSwitch(scenario.Between(r.victim, r.other), scenario.Between(r.other, r.victim))
	}}),
	grayFault("one-way cut", gray{pair: true, start: func(r round) func() {
		return r.DropInSwitch(scenario.Between(r.victim, r.other))
	}}),
	grayFault("blocked tunnel", gray{start: func(r round) func() {
		return r.DropInSwitch(scenario.Tunnel(nodeName(r.victim), r.encrypted))
	}}),
	grayFault("no gateway", gray{start: func(r round) func() {
		return r.DropInSwitch(scenario.Gateway(nodeName(r.victim))...)
	}}),
	grayFault("half of a bond", gray{start: func(r round) func() {
		return r.DropInSwitch(scenario.BondLink(nodeName(r.victim), r.IntN(2)))
	}}),
	grayFault("flapping link", gray{period: 6 * time.Second, start: func(r round) func() {
		return r.FlapLink(r.victim)
	}}),
	grayFault("packet loss", gray{start: func(r round) func() {
		return r.DropInSwitch(scenario.Loss(nodeName(r.victim))...)
	}}),
	grayFault("full conntrack", gray{local: true, start: func(r round) func() { return r.FillConntrack(r.victim) }}),
	{name: "gray: hung backend", run: round.hungBackend},
}

// gray is a fault of the victim's network.
type gray struct {
	start  func(round) (repair func())
	pair   bool          // it is only between the victim and the other node
	local  bool          // it also breaks connections within the victim
	period time.Duration // after which it repeats
}

func grayFault(name string, g gray) fault {
	return fault{name: "gray: " + name, leaves: brokenPath, run: g.run}
}

// run demands responses for all clients that have a working path to a backend. Then it runs operations.
func (g gray) run(r round) {
	requests := g.toVIPs(r)
	requests = append(requests, g.toFloatingIPs(r)...)
	r.eventually(patience, func() error { return allRespond(requests, 0) })

	repair := g.start(r)
	r.eventually(patience, func() error { return allRespond(requests, g.period+2*time.Second) })
	r.note("%d clients get responses", len(requests))
	under := conditions{split: true}
	if g.local {
		under.down = r.victim
	}
	r.operate(pairs/2, under)
	repair()
	r.converge()
	r.nodectl(r.other, "service rm floating")
}

// works reports whether the fault spares the path between two nodes.
func (g gray) works(r round, from, to int) bool {
	switch {
	case from != r.victim && to != r.victim:
		return true
	case from == to:
		return !g.local
	}
	return g.pair && from != r.other && to != r.other
}

// served reports whether a node has a working path to a probe on a node that is not drained.
func (g gray) served(r round, from int) bool {
	return slices.ContainsFunc(r.nodes, func(to int) bool { return g.works(r, from, to) && !r.drained(to) })
}

func (c *cluster) drained(node int) bool { return c.agreed[object{"drain", nodeName(node)}] != nil }

// toVIPs returns a request to each VIP of the probes' service, from each node that can be served.
func (g gray) toVIPs(r round) (requests []request) {
	var service api.Service
	r.must(r.query(r.other, "service show "+probe, &service))
	for _, node := range r.nodes {
		if !g.served(r, node) {
			continue
		}
		for _, vip := range []netip.Addr{service.VIP, service.VIP6} {
			if vip.IsValid() {
				client := r.find(node, probe).netns()
				requests = append(requests, request{netns: client, addr: at(vip, port), want: probe})
			}
		}
	}
	return requests
}

// toFloatingIPs adds a service with so many addresses that the victim is likely to hold some. It returns a request
// to each from behind the router, if another node could serve them.
func (g gray) toFloatingIPs(r round) (requests []request) {
	command := "service add floating --port 7000 --select app=probe --announce"
	for i := range 3 * r.size {
		addr := netip.AddrFrom4([4]byte{192, 168, 1, byte(200 + i)})
		command += " --address " + addr.String()
		requests = append(requests, request{netns: r.outside(), addr: at(addr, port), want: probe})
	}
	r.nodectl(r.other, command)
	if !slices.ContainsFunc(r.nodes, func(node int) bool { return node != r.victim && !r.drained(node) }) {
		return nil
	}
	return requests
}

func (c *cluster) outside() string {
	view, err := c.Lab.View("outside")
	c.must(err)
	return view.Netns
}

// hungBackend routes the ingress to three backends without a health check. One accepts connections, and never responds.
func (r round) hungBackend() {
	command := "service add hung --port 80"
	for i, server := range servers {
		addr := server + ":7001"
		command += " --backend " + addr
		var listener net.Listener
		r.must(netns.In(r.outside(), func() (err error) {
			listener, err = net.Listen("tcp", addr)
			return err
		}))
		defer listener.Close()
		if i > 0 {
			go func() { _ = http.Serve(listener, http.RedirectHandler("/responds", http.StatusFound)) }() // until Close
		}
	}
	r.nodectl(r.victim, command)
	r.nodectl(r.victim, "ingress add hung.example.com hung --allow-http")
	page := request{netns: r.outside(), addr: at(r.Lab.Node(r.victim).Addr, 80), want: "/responds",
		text: "GET / HTTP/1.0\r\nHost: hung.example.com\r\n\r\n"}
	r.eventually(patience, func() error { return allRespond([]request{page, page, page}, 2*time.Second) })
	r.nodectl(r.victim, "ingress rm hung.example.com")
	r.nodectl(r.victim, "service rm hung")
}

// request is what a client sends on a new connection, and a part of the response that it wants.
type request struct{ netns, addr, text, want string }

// allRespond repeats requests for some time, and ends at the first one that is lost. None may need a second SYN.
func allRespond(requests []request, lasting time.Duration) error {
	const pause = 200 * time.Millisecond
	for range lasting/pause + 1 {
		var s survey
		for _, q := range requests {
			s.wg.Go(func() {
				if got, err := fetch(q.netns, q.addr, q.text, 900*time.Millisecond); !strings.Contains(got, q.want) {
					s.fail(q.want, "%s has a working path to a backend, but %s responds %q (%v)",
						q.netns, q.addr, got, err)
				}
			})
		}
		s.wg.Wait()
		if s.first != nil {
			return s.first
		}
		time.Sleep(pause)
	}
	return nil
}
