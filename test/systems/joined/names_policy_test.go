package joined

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"nodenet/test/harness/servers"
)

// addEgressPolicy admits the internet but not the LAN, for containers with restrictedFlags.
const addEgressPolicy = `nodectl policy add -f - <<'END'
policy out.shop {
    select role=hook
    egress {
        to prefix 0.0.0.0/0 except 10.0.0.0/8 192.168.0.0/16
    }
}
END`

const restrictedFlags = "--label role=hook"

// directQuery is a script that succeeds if a workload reaches the hosts' name server by itself.
func directQuery(from *workload, name string) string {
	return from.netns.inside("busybox nslookup -type=a -retry=1 -timeout=1 " + name + ". " + hostsResolver)
}

// TestSystemNamesUnderPolicy matters most for Docker 26, which forwards queries from the container's own address.
func TestSystemNamesUnderPolicy(t *testing.T) {
	w := newNamesSite(t, "")
	db := onShop(byDocker, "db", 0)
	w.launch(db)
	w.hosts[0].Run(addEgressPolicy)
	for host, on := range w.hosts {
		free := onShop(byDocker, "free-"+on.Name, host)
		hook := onShop(byDocker, "hook-"+on.Name, host)
		hook.flags = restrictedFlags
		office := onShop(byDocker, "office-"+on.Name, host)
		office.flags = restrictedFlags
		office.dns = officeResolver
		on.Until("nodectl policy show out.shop")
		w.launch(free, hook, office)
		on.Until(directQuery(free, "example.com"))
		hook.willAnswer("db", db.addrs["shop"])
		hook.willAnswer("example.com", publicAddr)

		// The policy rightly blocks a server that the container has chosen, but that must be no surprise.
		on.Until(fmt.Sprintf("nodectl status | grep %s | grep -Fw %s", office.name, officeResolver))
		w.Reject(on.Run("nodectl status"), hook.name, free.name)

		keepsNames := func(when string) {
			t.Helper()
			hook.answers(when, "example.com", publicAddr)
			hook.answers(when, "none.example.com", "NXDOMAIN")
			hook.answers(when, "db", db.addrs["shop"])
			office.answers(when, "db", db.addrs["shop"])
			if _, err := on.Try(directQuery(hook, "nas")); err == nil || w.hasLeaked("nas") {
				t.Errorf("%s: %s reaches the LAN's name server", when, hook.name)
			}
		}
		keepsNames("with the daemon")
		stopDaemon(on)
		keepsNames("in the outage")
		on.Run("systemctl start nodenet")
	}
}

// vpnAnswer is what the name servers behind the VPN have for every name.
const vpnAnswer = "203.0.113.1"

// vpnCase is a container with a VPN or a kill switch, with and without nodenet.
type vpnCase struct {
	control *workload
	joined  []*workload
}

// startVPN creates the far end of the tunnels: a namespace with the addresses of the LAN's name servers.
func (w *namesSite) startVPN(on *servers.Server) {
	on.Run("ip netns add vpn; ip -n vpn link set lo up")
	for _, resolver := range []string{hostsResolver, officeResolver} {
		on.Run("ip -n vpn address add " + resolver + " dev lo")
		w.serveIn(container{site: w.site, on: on, netns: "/run/netns/vpn"}, resolver+":53")
	}
}

// connectVPN overrides the default route as OpenVPN does. A veth pair is the tunnel.
func connectVPN(c *workload, tunnel int) {
	c.netns.on.Run(fmt.Sprintf(`ip -n vpn link add peer%d type veth peer name tun0 netns %s
		ip -n vpn address add 10.8.%[1]d.1/24 dev peer%[1]d; ip -n vpn link set peer%[1]d up`, tunnel, c.netns.netns))
	c.netns.on.Run(c.netns.inside(fmt.Sprintf(`ip address add 10.8.%d.2/24 dev tun0; ip link set tun0 up
		ip route add 0.0.0.0/1 via 10.8.%[1]d.1; ip route add 128.0.0.0/1 via 10.8.%[1]d.1`, tunnel)))
}

// engageKillSwitch leaves what a VPN's container has while its tunnel is down.
func engageKillSwitch(c *workload, _ int) {
	c.netns.on.Run(c.netns.inside("iptables -A OUTPUT -o lo -j ACCEPT; iptables -P OUTPUT DROP"))
}

func (w *namesSite) startVPNCases(host int) (cases []vpnCase) {
	w.startVPN(w.hosts[host])
	tunnels := 0
	for _, guard := range []struct {
		name  string
		apply func(*workload, int)
	}{
		{"tunnel", connectVPN},
		{"killswitch", engageKillSwitch},
	} {
		for _, dns := range []string{"", officeResolver} {
			name := guard.name + "-" + w.hosts[host].Name
			if dns != "" {
				name += "-dns"
			}
			control := &workload{name: name + "-control", runtime: byDocker, host: host, bridge: "edge"}
			free := onShop(byDocker, name, host)
			restricted := onShop(byDocker, name+"-policy", host)
			restricted.flags = restrictedFlags
			all := []*workload{control, free, restricted}
			for _, c := range all {
				c.dns = dns
			}
			w.launch(all...)
			for _, c := range all {
				tunnels++
				guard.apply(c, tunnels)
			}
			cases = append(cases, vpnCase{control: control, joined: all[1:]})
		}
	}
	return cases
}

// TestSystemNamesBehindVPN lets no query pass a VPN that does not pass it without nodenet.
// Docker 28 itself sends those for the host's name servers from the host.
//
// haugene/docker-transmission-openvpn#1455, sebgl/htpc-download-box#22: a VPN's container uses the LAN's name server.
func TestSystemNamesBehindVPN(t *testing.T) {
	w := newNamesSite(t, "docker network create edge")
	db := onShop(byDocker, "db", 0)
	w.launch(db)
	w.hosts[0].Run(addEgressPolicy)
	w.hosts[1].Until("nodectl policy show out.shop")
	cases := slices.Concat(w.startVPNCases(0), w.startVPNCases(1))

	round := 0
	leaksNothing := func(when string) {
		t.Helper()
		round++
		var wg sync.WaitGroup
		for _, c := range cases {
			wg.Go(func() { w.compareLeaks(c, when, round) })
		}
		wg.Wait()
		for _, c := range cases {
			for _, joined := range c.joined {
				joined.answers(when, "db", db.addrs["shop"])
			}
		}
	}
	cases[len(cases)-1].joined[0].willAnswer("db", db.addrs["shop"])
	leaksNothing("with the hosts' upstream")
	for _, on := range w.hosts {
		stopDaemon(on)
		leaksNothing("in an outage of " + on.Name)
		on.Run("systemctl start nodenet")
	}

	// The VPN has no server at this address, and nodenet would reach it from the host.
	const clusterResolver = "192.168.1.9"
	w.serveColliding(clusterResolver, "198.18.0.")
	w.hosts[0].Run("nodectl dns upstream set " + clusterResolver)
	for _, on := range w.hosts {
		on.Until("nodectl dns query example.com | grep -Fw 198.18.0.1")
	}
	leaksNothing("with the cluster's upstream")
	for _, on := range w.hosts {
		stopDaemon(on)
		leaksNothing("with the cluster's upstream, in an outage of " + on.Name)
		on.Run("systemctl start nodenet")
	}
}

// compareLeaks gives each query a name of its own, which no cache has and which identifies it at the upstream.
func (w *namesSite) compareLeaks(c vpnCase, when string, round int) {
	probe := func(from *workload) (response string, hasLeaked bool) {
		name := fmt.Sprintf("%s.round%d.example.com", from.name, round)
		response = from.ask("udp", name)
		from.ask("tcp", name) // the VPN's servers have no TCP, which must not send the query elsewhere
		return response, w.hasLeaked(name)
	}
	want, leaksAnyway := probe(c.control)
	for _, joined := range c.joined {
		got, hasLeaked := probe(joined)
		if hasLeaked && !leaksAnyway {
			w.T().Errorf("%s: a query of %s has reached an upstream", when, joined.name)
		}
		if want == vpnAnswer && got != want {
			w.T().Errorf("%s: %s gets %s, but the VPN's response without nodenet", when, joined.name, got)
		}
	}
	if c.control.dns != "" && leaksAnyway {
		w.T().Errorf("%s: %s leaks without nodenet, so it tests nothing", when, c.control.name)
	}
}
