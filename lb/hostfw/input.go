package hostfw

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/lb/nft"
	"nodenet/spec/word"
)

// InputDrop is a base chain of another program for packets to this host. It
// drops packets by default, and has no rule that accepts the ports.
type InputDrop struct {
	ForeignChain
	Ports []Port
}

// Fix returns the command that lets packets of a host, or of a network, in to the first port.
func (d InputDrop) Fix(of netip.Prefix) string {
	p, family, version, iptables := d.Ports[0], "ip", "ipv4", "iptables"
	from := strings.TrimSuffix(of.String(), fmt.Sprint("/", of.Addr().BitLen()))
	if of.Addr().Is6() {
		family, version, iptables = "ip6", "ipv6", "ip6tables"
	}
	switch {
	case d.Firewall == UFW:
		return fmt.Sprintf("ufw allow proto %s from %s to any port %d", p.Proto, from, p.Number)
	case d.Firewall == Firewalld:
		return fmt.Sprintf("firewall-cmd --permanent --add-rich-rule='rule family=%s source address=%s port port=%d "+
			"protocol=%s accept'; firewall-cmd --reload", version, from, p.Number, p.Proto)
	case d.Family != "inet" && d.Table == "filter" && d.Chain == "INPUT":
		return fmt.Sprintf("%s -I INPUT -s %s -p %s --dport %d -j ACCEPT", iptables, from, p.Proto, p.Number)
	}
	return fmt.Sprintf("nft insert rule %s %s saddr %s %s dport %d accept", d.ForeignChain, family, from, p.Proto,
		p.Number)
}

// FixAll returns the commands that let packets of some networks in to all ports; empty: the chain sees none of them.
func (d InputDrop) FixAll(of []netip.Prefix) string {
	const reload = "; firewall-cmd --reload"
	var out []string
	end := ""
	for _, from := range of {
		if d.Family != "inet" && d.only6() != from.Addr().Is6() {
			continue
		}
		for i := range d.Ports {
			command, reloads := strings.CutSuffix(InputDrop{d.ForeignChain, d.Ports[i:]}.Fix(from), reload)
			if out = append(out, command); reloads {
				end = reload
			}
		}
	}
	return strings.Join(out, "; ") + end
}

// Port is a port with its protocol.
type Port struct {
	Proto  string // "tcp" or "udp"
	Number uint16
}

func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Proto) }

// InputDrops finds chains of other programs that drop packets to the given ports
// of this host. A rule that accepts a port from some clients counts as one for all.
// It opens a netlink socket in the calling thread's network namespace.
func InputDrops(ports []Port) ([]InputDrop, error) {
	k, err := openKernel()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	return k.inputDrops(ports)
}

func (k *kernel) inputDrops(ports []Port) (out []InputDrop, _ error) {
	chains, err := k.filters("input")
	for _, c := range chains {
		if left := slices.DeleteFunc(slices.Clone(ports), c.admitsPort); c.dropsByDefault() && len(left) > 0 {
			out = append(out, InputDrop{c.ForeignChain, left})
		}
	}
	return out, err
}

func (c *chain) admitsPort(p Port) bool {
	return c.admits(p.sample(nft.V4, c.hook), p.sample(nft.V6, c.hook))
}

// sample returns a packet to this port of the host, or in the hook output one from it.
func (p Port) sample(v nft.Version, hook string) sample {
	f := destPort
	if hook == "output" {
		f = sourcePort
	}
	return newSample(v, word.ProtocolNumber(p.Proto), f, inName, source4).port(f, p.Number)
}
