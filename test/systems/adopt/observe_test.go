package adopt

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"nodenet/internal/base/netns"
)

// fact is something that was observed on a host. Its kind and name are those of the manual's tables.
type fact struct{ kind, name, value string }

func (f fact) String() string { return f.kind + ": " + f.name + ": " + f.value }

// place is a network namespace that sends and receives probes.
type place struct {
	name, netns string
	resolvConf  string // empty: it sends no queries
	addrs       []string
}

const (
	probePort = "7000"
	// probeTime is how long a probe waits. Only dropped ones take that long, all at once.
	probeTime = 2 * time.Second
)

// planBoot prints any ordering cycle. The journal lacks those of the boot, which systemd finds before journald runs.
const planBoot = "systemd-analyze verify --man=no default.target 2>&1"

// hostState prints facts, with "|" between their fields. It leaves out the names that Docker makes up.
const hostState = `set +e; {
	ip -o link | awk -F '[:@] ?' '{ print "interface|" $2 "|exists" }'
	ip -o address | awk '$4 !~ /^fe80/ { print "interface|" $2 "|" $4 }'
	for v in -4 -6; do
		ip $v route show table all | grep -vE 'fe80:|ff00:' |
			sed -E 's/ linkdown//; s/.* dev (\S+) .*proto kernel.*/interface|\1|&/; t; s/.*/route|&|/'
		ip $v rule | sed 's/.*/routing rule|&|/'
	done
	ss -Hlntup | awk '{ split($7, user, "\""); n = split($5, at, ":") }
		at[n] < 32768 && $5 !~ /fe80/ { print "port|" at[n] "|" $1, $5, user[2] }'
	nft list tables | awk '{ print "nftables table|" $3 "|" $2 }'
	for tool in iptables ip6tables; do $tool -S | sed "s/.*/iptables rule|&|$tool/"; done
	cd /proc/sys; grep -s . net/ipv4/ip_* net/ipv?/conf/{all,default,eth?}/* net/netfilter/*_tcp_* net/bridge/* |
		sed 's,/,.,g; s/:/|/; s/^/sysctl|/'
	md5sum /etc/{hosts,resolv.conf,dhcpcd.conf,docker/daemon.json} | awk '{ print "file|" $2 "|" $1 }'
	systemctl --failed --plain --no-legend | awk '{ print "unit|" $1 "|failed" }'
	` + planBoot + ` | sed -n 's/.*ordering cycle.*/unit|&|/p'
	echo "restart|docker|$(journalctl -b -o cat _PID=1 | grep -c '^Started docker.service')"
} 2>/dev/null | grep -v veth | sed -E 's/br-[0-9a-f]{12}/br-ID/g'
`

// places lists the host, its neighbours, and the containers outside nodenet's networks.
func (h *host) places() []place {
	list := []place{
		{name: "host", netns: h.Netns(), resolvConf: h.Path("/etc/resolv.conf"), addrs: []string{h.Addr, "10.20.0.1"}},
		{name: "neighbour lan", netns: h.lan.Netns(), addrs: []string{"192.168.1.1", "fd00:1::1"}},
		{name: "neighbour private", netns: h.Path("/run/netns/private"), addrs: []string{"10.20.0.9", "fd00:20::9"}},
	}
	containers := h.Run(`[ ! -e /run/docker.pid ] || docker inspect $(docker ps --format '{{.Names}}' | grep -vx member) \
		-f '{{.Name}} {{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}} {{.GlobalIPv6Address}}{{end}}'`)
	for line := range strings.Lines(containers) {
		f := strings.Fields(line)
		process := h.Path("/proc/" + f[1])
		list = append(list, place{name: "container " + f[0][1:], netns: process + "/ns/net",
			resolvConf: process + "/root/etc/resolv.conf", addrs: f[2:]})
	}
	return list
}

// observe returns the host's state, and the results of probes from each place. more prints further facts.
func (h *host) observe(places []place, more string) (facts []fact, _ error) {
	out, err := h.Try(hostState + more + "\ntrue")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(out) {
		f := append(strings.SplitN(strings.TrimSpace(line), "|", 3), "", "")
		facts = append(facts, fact{f[0], f[1], f[2]})
	}

	targets := map[string]string{ // names by address
		h.Addr + ":8080":           "the published port",
		internet + ":" + probePort: "the internet",
	}
	if h.probesRanges {
		targets[inServices+":"+probePort] = "a server in the service range"
		targets[inWorkloads+":"+probePort] = "a server in the workloads' range"
	}
	for _, p := range places {
		stop, err := p.serve()
		if err != nil {
			return nil, fmt.Errorf("listen in %s: %w", p.name, err)
		}
		defer stop()
		for _, a := range p.addrs {
			targets[net.JoinHostPort(a, probePort)] = p.name
		}
	}

	var mu sync.Mutex
	var probes sync.WaitGroup
	probe := func(from place, run func() []fact) {
		probes.Go(func() {
			var found []fact
			failed := netns.In(from.netns, func() error { found = run(); return nil })
			mu.Lock()
			defer mu.Unlock()
			facts = append(facts, found...)
			err = errors.Join(err, failed)
		})
	}
	for _, from := range places {
		for addr, to := range targets {
			for _, protocol := range []string{"tcp", "udp"} {
				probe(from, func() []fact {
					return []fact{{"path", from.name + " to " + to, protocol + " " + addr + " " + call(protocol, addr)}}
				})
			}
		}
		for name := range queried {
			probe(from, func() []fact { return from.resolve(name) })
		}
	}
	probes.Wait()
	return facts, err
}

// serve responds to probes with the client's address, which shows any NAT.
func (p place) serve() (stop func(), _ error) {
	var tcp net.Listener
	var udp net.PacketConn
	err := netns.In(p.netns, func() (err error) {
		if tcp, err = net.Listen("tcp", ":"+probePort); err != nil {
			return err
		}
		if udp, err = net.ListenPacket("udp", ":"+probePort); err != nil {
			tcp.Close()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	response := func(client net.Addr) []byte {
		addr, _, _ := net.SplitHostPort(client.String())
		return []byte("reaches " + p.name + " as " + addr)
	}
	go func() {
		for c, err := tcp.Accept(); err == nil; c, err = tcp.Accept() {
			_, _ = c.Write(response(c.RemoteAddr()))
			c.Close()
		}
	}()
	go func() {
		for {
			_, client, err := udp.ReadFrom(make([]byte, 1))
			if err != nil {
				return
			}
			_, _ = udp.WriteTo(response(client), client)
		}
	}()
	return func() { tcp.Close(); udp.Close() }, nil
}

// call does not tell a drop from an ICMP error, because the kernel limits the rate of those.
func call(protocol, addr string) string {
	c, err := net.DialTimeout(protocol, addr, probeTime)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return "is refused"
	} else if err != nil {
		return "is closed"
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(probeTime))
	if protocol == "udp" {
		_, _ = io.WriteString(c, "?")
	}
	buf := make([]byte, 200)
	n, err := c.Read(buf)
	if err != nil {
		return "is closed"
	}
	return string(buf[:n])
}

// queried are the names, and what the manual calls them.
var queried = map[string]string{
	"www.example.com.":        "a public name",
	"alias.shop.example.":     "an alias",
	"shop.example.":           "a name in /etc/hosts",
	"db.office.example.":      "an internal name",
	"missing.example.":        "a missing name",
	"app.":                    "a container",
	"7.2.0.192.in-addr.arpa.": "an address",
}

var firstNameServer = regexp.MustCompile(`(?m)^nameserver (\S+)`)

// resolve queries the place's name server for each type of a name.
func (p place) resolve(name string) (facts []fact) {
	conf, _ := os.ReadFile(p.resolvConf)
	server := firstNameServer.FindSubmatch(conf)
	if server == nil {
		return nil
	}
	for _, protocol := range []string{"udp", "tcp"} {
		for _, kind := range []string{"A", "AAAA", "MX", "TXT", "SRV", "PTR"} {
			query := p.name + " " + kind + " of " + queried[name]
			client := dns.Client{Net: protocol, Timeout: probeTime}
			m, _, err := client.Exchange(new(dns.Msg).SetQuestion(name, dns.StringToType[kind]), string(server[1])+":53")
			if err != nil {
				return append(facts, fact{"DNS records", query, protocol + " no response"})
			}
			records, flags := describe(m)
			facts = append(facts, fact{"DNS records", query, protocol + " " + records},
				fact{"DNS flags and TTLs", query, protocol + " " + flags})
		}
	}
	return facts
}

// describe splits a whole response into what a cache must preserve, and the rest.
func describe(m *dns.Msg) (records, flags string) {
	records = dns.RcodeToString[m.Rcode]
	flags = fmt.Sprintf("aa=%t ra=%t tc=%t ad=%t", m.Authoritative, m.RecursionAvailable, m.Truncated, m.AuthenticatedData)
	for _, section := range [][]dns.RR{m.Answer, m.Ns, m.Extra} {
		var lines []string
		for _, rr := range section {
			words := strings.Fields(rr.String())
			flags += " " + words[1]
			lines = append(lines, strings.Join(slices.Delete(words, 1, 2), " "))
		}
		slices.Sort(lines)
		records += fmt.Sprintf(" %q", lines)
	}
	return records, flags
}
