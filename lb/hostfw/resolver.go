package hostfw

import (
	"fmt"
	"net/netip"
)

// AllowResolver returns the commands that let DNS queries in to an IPv4 address of this host.
func (d ForeignChain) AllowResolver(a netip.Addr) string {
	switch {
	case d.Firewall == UFW:
		return fmt.Sprintf("ufw prepend allow in to %s port 53", a)
	case d.Firewall == Firewalld:
		return fmt.Sprintf("firewall-cmd --permanent --add-rich-rule='rule family=ipv4 destination address=%s "+
			"service name=dns accept'; firewall-cmd --reload", a)
	case d.Family != "inet" && d.Table == "filter" && d.Chain == "INPUT":
		return fmt.Sprintf("for p in udp tcp; do iptables -I INPUT -d %s -p $p --dport 53 -j ACCEPT; done", a)
	}
	return fmt.Sprintf("nft 'insert rule %s ip daddr %s meta l4proto { tcp, udp } th dport 53 accept'", d, a)
}
