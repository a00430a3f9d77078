package hostchange

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"nodenet/daemon/runtime/docker"
	"nodenet/dns/plugin"
	"nodenet/internal/base/netns"
)

const (
	dnsPort    = 53
	queryTime  = 2 * time.Second
	resolvConf = "/etc/resolv.conf"
	// These bound the queries on a large host.
	maxDomains = 8
	maxClients = 16

	noResponse = -1
)

// client is the host or a container, with the name servers that it queries in turn.
type client struct {
	pid     int // 0: the host
	servers []netip.Addr
}

// rcode returns the first response code that a stub resolver would accept, or else the last one.
func (c client) rcode(ctx context.Context, q dns.Question) int {
	rcode := noResponse
	for _, server := range c.servers {
		if rcode = c.query(ctx, server, q); isAnswer(rcode) {
			break
		}
	}
	return rcode
}

func (c client) query(ctx context.Context, server netip.Addr, q dns.Question) int {
	var conn net.Conn
	dial := func() (err error) {
		conn, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(server, dnsPort)))
		return err
	}
	var err error
	if c.pid == 0 {
		err = dial()
	} else {
		err = netns.In(fmt.Sprintf("/proc/%d/ns/net", c.pid), dial)
	}
	if err != nil {
		return noResponse
	}
	defer conn.Close()
	m := new(dns.Msg).SetQuestion(q.Name, q.Qtype).SetEdns0(dns.DefaultMsgSize, false)
	reply, _, err := (&dns.Client{Timeout: queryTime}).ExchangeWithConnContext(ctx, m, &dns.Conn{Conn: conn})
	if err != nil {
		return noResponse
	}
	return reply.Rcode
}

func isAnswer(rcode int) bool { return rcode == dns.RcodeSuccess || rcode == dns.RcodeNameError }

// answer is the response that a client got before a change.
type answer struct {
	question dns.Question
	rcode    int
}

// answers returns those of the questions that get one.
func (c client) answers(ctx context.Context, questions []dns.Question) []answer {
	all := each(questions, func(q dns.Question) answer { return answer{q, c.rcode(ctx, q)} })
	return slices.DeleteFunc(all, func(a answer) bool { return !isAnswer(a.rcode) })
}

// stillGets returns an error if a name no longer resolves. One that did not exist before may exist now.
func (c client) stillGets(ctx context.Context, before answer) error {
	rcode := c.rcode(ctx, before.question)
	if rcode == before.rcode || rcode == dns.RcodeSuccess {
		return nil
	}
	got := "no response"
	if rcode != noResponse {
		got = dns.RcodeToString[rcode]
	}
	return fmt.Errorf("%s for %s instead of %s", got, strings.TrimSuffix(before.question.Name, "."),
		dns.RcodeToString[before.rcode])
}

// questions stand for the names that the host's programs use: a public one (RFC 2606), the host's search domains, and
// those that systemd-resolved routes to a VPN.
func questions(ctx context.Context) []dns.Question {
	conf, _ := plugin.ReadResolvConf(resolvConf)
	domains := slices.Concat(conf.Search, routingDomains(ctx))
	slices.Sort(domains)
	domains = slices.Compact(domains)
	out := []dns.Question{{Name: "example.com.", Qtype: dns.TypeA}}
	for _, d := range domains[:min(len(domains), maxDomains)] {
		out = append(out, dns.Question{Name: d, Qtype: dns.TypeSOA})
	}
	return out
}

// routingDomains reads lines such as "Link 3 (tun0): ~corp.example".
func routingDomains(ctx context.Context) (domains []string) {
	if _, err := os.Stat("/run/systemd/resolve/io.systemd.Resolve"); err != nil {
		return nil // resolvectl would start it
	}
	ctx, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "resolvectl", "domain").Output()
	for field := range strings.FieldsSeq(string(out)) {
		name, routed := strings.CutPrefix(field, "~")
		if _, valid := dns.IsDomainName(name); routed && valid && name != "." {
			domains = append(domains, dns.CanonicalName(name))
		}
	}
	return domains
}

func clientOf(pid int, file string) client {
	conf, _ := plugin.ReadResolvConf(file) // without it, nothing resolves
	return client{pid, conf.Servers}
}

func hostNameFacts(ctx context.Context) (facts []fact) {
	for _, before := range clientOf(0, resolvConf).answers(ctx, questions(ctx)) {
		facts = append(facts, func(ctx context.Context) error {
			if err := clientOf(0, resolvConf).stillGets(ctx, before); err != nil {
				return fmt.Errorf("the host gets %w", err)
			}
			return nil
		})
	}
	return facts
}

// witness is a container whose name resolution works, and stands for the others on the same networks.
type witness struct {
	docker.Running
	answers []answer
	// inherits is set if it uses the name servers of Docker's settings.
	inherits bool
}

func witnesses(ctx context.Context, containers []docker.Running) []witness {
	var all []witness
	for _, c := range containers {
		w := witness{Running: c, inherits: len(c.OwnDNS) == 0 && !editedResolvConf(c)}
		alike := func(o witness) bool { return o.inherits == w.inherits && slices.Equal(o.Networks, w.Networks) }
		if len(c.Networks) > 0 && len(all) < maxClients && !slices.ContainsFunc(all, alike) {
			all = append(all, w)
		}
	}
	asked := questions(ctx)
	all = each(all, func(w witness) witness {
		w.answers = clientOf(w.PID, w.ResolvConf).answers(ctx, asked)
		return w
	})
	return slices.DeleteFunc(all, func(w witness) bool { return len(w.answers) == 0 })
}

// embeddedDNS is Docker's resolver in a user-defined network. It forwards to the servers of Docker's settings.
var embeddedDNS = netip.MustParseAddr("127.0.0.11")

// editedResolvConf reports whether a container has chosen its own servers, as VPN clients do. Docker knows that by the
// same hash, but does not update it when it writes embeddedDNS there.
func editedResolvConf(c docker.Running) bool {
	if slices.Contains(clientOf(c.PID, c.ResolvConf).servers, embeddedDNS) {
		return false
	}
	text, _ := os.ReadFile(c.ResolvConf)
	hash, err := os.ReadFile(c.ResolvConf + ".hash")
	return err == nil && string(hash) != fmt.Sprintf("sha256:%x", sha256.Sum256(text))
}

// nameFacts hold while the witnesses resolve names as before. One that has ended or was replaced proves nothing.
func nameFacts(e *docker.Engine, list []witness) (facts []fact) {
	for _, w := range list {
		for _, before := range w.answers {
			facts = append(facts, func(ctx context.Context) error {
				now, err := e.Inspect(ctx, w.ID)
				if docker.IsGone(err) || err == nil && now.PID == 0 {
					return nil
				}
				if err != nil {
					return err
				}
				if err := clientOf(now.PID, now.ResolvConf).stillGets(ctx, before); err != nil {
					return fmt.Errorf("container %s gets %w", w.Name, err)
				}
				return nil
			})
		}
	}
	return facts
}
