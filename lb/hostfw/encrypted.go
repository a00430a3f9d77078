package hostfw

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// With encryption, VXLAN and membership come in by the WireGuard device, from tunnel addresses. Rules that allow these
// ports from the addresses of the servers no longer match.

// Encrypted is what comes in by that device. The zero value means that there is none.
type Encrypted struct {
	Link  string
	Range netip.Prefix // of the tunnel addresses
	Ports []Port
}

// AllowDevice returns the command that lets all packets of a device in to this host.
func (d ForeignChain) AllowDevice(device string) string {
	switch {
	case d.Firewall == UFW:
		return "ufw allow in on " + device
	case d.Firewall == Firewalld:
		return trust([]passRule{{device: device}})
	case d.Family != "inet" && d.Table == "filter" && d.Chain == "INPUT":
		return fmt.Sprintf("iptables -I INPUT -i %s -j ACCEPT", device)
	}
	return fmt.Sprintf("nft insert rule %s iifname %s accept", d, device)
}

// EncryptedDrop returns what another firewall does to the packets from WireGuard, and the fix; empty: they pass.
func (b *Keeper) EncryptedDrop() (problem, fix string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.cutOff) == 0 {
		return "", ""
	}
	d := b.cutOff[0]
	return fmt.Sprintf("another firewall drops the encrypted packets of other nodes: chain %s has no rule for %s", d,
		b.encrypted), d.AllowDevice(b.encrypted)
}

// checkEncrypted looks for chains that would drop these packets.
func (b *Keeper) checkEncrypted(k *kernel, e Encrypted) {
	drops, err := k.encryptedDrops(e)
	if err != nil {
		b.log.Debug("other firewalls not looked at", "err", err)
		return
	}
	b.mu.Lock()
	was := len(b.cutOff)
	b.cutOff = drops
	b.mu.Unlock()
	if was == 0 && len(drops) > 0 {
		b.log.Error("another firewall drops the encrypted packets of other nodes", "chain", drops[0].String(),
			"fix", drops[0].AllowDevice(e.Link))
	}
}

// encryptedDrops finds chains that drop packets to this host by default, and lead to no rule for the device, for the
// tunnel addresses, or for each port from any source.
func (k *kernel) encryptedDrops(e Encrypted) (out []ForeignChain, _ error) {
	if e.Link == "" {
		return nil, nil
	}
	chains, err := k.dropping(nftables.ChainHookInput)
	if err != nil {
		return nil, err
	}
	for _, c := range chains {
		if c.Family == "ip6" {
			continue
		}
		if open, err := k.admits(c.reached(), e); err != nil {
			return nil, err
		} else if !open {
			out = append(out, c.ForeignChain)
		}
	}
	return out, nil
}

func (k *kernel) admits(rules []*nftables.Rule, e Encrypted) (bool, error) {
	closed := slices.Clone(e.Ports)
	for _, r := range rules {
		if slices.ContainsFunc(r.Exprs, func(x expr.Any) bool {
			v, ok := x.(*expr.Verdict)
			return ok && v.Kind == expr.VerdictDrop
		}) {
			continue
		}
		m := parseMatch(r.Exprs)
		missing, err := k.unnamed(r, []string{e.Link})
		if err != nil || len(missing) == 0 || m.network.IsValid() && m.network == e.Range {
			return err == nil, err
		}
		if slices.ContainsFunc(r.Exprs, readsOrigin) {
			continue
		}
		named, err := k.portsOf(r)
		if err != nil {
			return false, err
		}
		closed = withoutPorts(closed, named)
	}
	return len(closed) == 0, nil
}

// readsOrigin reports whether an expression reads the device or the source address of a packet.
func readsOrigin(e expr.Any) bool {
	switch e := e.(type) {
	case *expr.Meta:
		return e.Key == expr.MetaKeyIIF || e.Key == expr.MetaKeyIIFNAME
	case *expr.Payload:
		return e.Base == expr.PayloadBaseNetworkHeader && (e.Offset == 12 || e.Offset == 8 && e.Len > 1) // IPv4, IPv6
	}
	return false
}

// reached returns the rules of the chain and of those that it leads to. One table has the chains of all hooks.
func (c *dropChain) reached() (out []*nftables.Rule) {
	names := []string{c.Chain}
	for i := 0; i < len(names); i++ {
		for _, r := range c.rules {
			if r.Chain.Name != names[i] {
				continue
			}
			out = append(out, r)
			for _, e := range r.Exprs {
				if v, ok := e.(*expr.Verdict); ok && v.Chain != "" && !slices.Contains(names, v.Chain) {
					names = append(names, v.Chain)
				}
			}
		}
	}
	return out
}

// DeviceDrops returns the chains of other programs that drop what WireGuard brings to a port. It opens a netlink
// socket in the calling thread's network namespace.
func DeviceDrops(device string, p Port) ([]ForeignChain, error) {
	c, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	return kernelOf(c).encryptedDrops(Encrypted{Link: device, Ports: []Port{p}})
}
