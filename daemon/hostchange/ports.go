package hostchange

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"nodenet/config"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/lb/hostfw"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// holders names the other programs that have ports of the host.
type holders map[hostfw.Port]string

func tcp(number uint16) hostfw.Port { return hostfw.Port{Proto: "tcp", Number: number} }
func udp(number uint16) hostfw.Port { return hostfw.Port{Proto: "udp", Number: number} }

// swarmPorts cannot be changed, except the last one before the swarm is created.
var swarmPorts = []hostfw.Port{tcp(7946), udp(7946), udp(4789)}

// findHolders looks for the programs that have some ports. Those of Swarm count while Docker is stopped too.
// If the kernel lists no sockets, a clash shows when the daemon binds the port.
func findHolders(wanted func(number uint16) bool) holders {
	bound, _ := sockets.Kernel{}.Bound()
	tunnels, _ := host.TunnelPorts()
	bound = slices.DeleteFunc(bound, func(s sockets.Socket) bool { return !wanted(s.At.Port()) })
	owners := ownersOf(bound)
	found := holders{}
	for i, owner := range owners {
		port := hostfw.Port{Proto: bound[i].Proto, Number: bound[i].At.Port()}
		device, isTunnel := tunnels[port.Number]
		switch {
		case sockets.IsNodenet(owner):
		case owner != "":
			found[port] = owner
		case isTunnel && device != "":
			found[port] = "the VXLAN interface " + device
		case !isTunnel && port.Proto == "udp" && !isOwnWireGuard(port):
			found[port] = "a tunnel in the kernel"
		}
	}
	if inSwarm() {
		for _, port := range swarmPorts {
			found[port] = "Docker Swarm"
		}
	}
	return found
}

// isOwnWireGuard reports whether a socket of the kernel may be that of nodenet's WireGuard interface, which outlasts the
// daemon.
func isOwnWireGuard(port hostfw.Port) bool {
	_, err := net.InterfaceByName(link.WireGuardName)
	return err == nil && port.Number%portStep == config.DefaultSyncPort%portStep
}

// ownersOf returns the process of each socket; empty: the kernel has it.
func ownersOf(list []sockets.Socket) (owners []string) {
	if len(list) == 0 {
		return nil // a search reads the descriptors of all processes
	}
	var inodes []uint32
	for _, s := range list {
		inodes = append(inodes, s.Inode)
	}
	byInode := sockets.Kernel{}.Owners(inodes...)
	for _, inode := range inodes {
		owners = append(owners, byInode[inode])
	}
	return owners
}

// A cluster tries the default ports, and then those that are a multiple of portStep above them.
const portStep, portTries = 10, 20

func isCandidate(number uint16) bool {
	return slices.ContainsFunc([]uint16{config.DefaultGossipPort, config.DefaultSyncPort, spec.DefaultTunnelPort},
		func(first uint16) bool {
			return number >= first && (number-first)%portStep == 0 && (number-first)/portStep <= portTries
		})
}

// ChoosePorts returns the ports for a new cluster, and a notice for each default one that another program has.
func ChoosePorts(cfg *config.Config) (config.Ports, []string) {
	return findHolders(isCandidate).choose(cfg)
}

func (taken holders) choose(cfg *config.Config) (p config.Ports, notices []string) {
	if len(cfg.Cluster.Join) > 0 { // the other nodes join without a token, and so cannot learn the ports
		return p, nil
	}
	pick := func(use string, standard, configured uint16, holder func(uint16) string) uint16 {
		other := holder(standard)
		if other == "" || configured != standard {
			return 0
		}
		number := standard
		for try := 0; try < portTries && holder(number) != ""; try++ {
			number += portStep
		}
		notices = append(notices, fmt.Sprintf("%s has port %d, so this cluster uses %d for %s", other, standard, number, use))
		return number
	}
	either := func(number uint16) string { return cmp.Or(taken[tcp(number)], taken[udp(number)]) }
	p.Gossip = pick("membership", config.DefaultGossipPort, cfg.Cluster.GossipPort, either)
	p.Sync = pick("the cluster state", config.DefaultSyncPort, cfg.Cluster.SyncPort, either)
	p.Tunnel = pick("VXLAN", spec.DefaultTunnelPort, spec.DefaultTunnelPort,
		func(number uint16) string { return taken[udp(number)] })
	return p, notices
}

// need is a port that a configuration opens for the other nodes.
type need struct {
	port hostfw.Port
	fix  string
}

func needs(cfg *config.Config) []need {
	const own = "write `cluster { %s PORT }` with a free port into this host's Nodefile"
	c := &cfg.Cluster
	list := []need{
		{tcp(c.GossipPort), fmt.Sprintf(own, "gossip_port")},
		{udp(c.GossipPort), fmt.Sprintf(own, "gossip_port")},
		{tcp(c.SyncPort), fmt.Sprintf(own, "sync_port")},
	}
	for _, n := range cfg.Networks {
		port := udp(n.TunnelPort())
		listed := slices.ContainsFunc(list, func(o need) bool { return o.port == port })
		if n.Encapsulates() && !config.HasOutsidePeers(&n) && !listed {
			list = append(list, need{port, "write another `port` into `network " + n.Name + "` in the Nodefile of all nodes"})
		}
	}
	return list
}

// checkPorts refuses a configuration whose ports another program has.
func checkPorts(cfg *config.Config) error {
	list := needs(cfg)
	taken := findHolders(func(number uint16) bool {
		return slices.ContainsFunc(list, func(n need) bool { return n.port.Number == number })
	})
	return taken.check(list)
}

func (taken holders) check(list []need) error {
	var errs []error
	reported := map[uint16]bool{}
	for _, n := range list {
		if other := taken[n.port]; other != "" && !reported[n.port.Number] {
			reported[n.port.Number] = true
			errs = append(errs, fmt.Errorf("%s has port %s, which the cluster uses: %s", other, n.port, n.fix))
		}
	}
	if len(errs) > 0 {
		errs = append(errs, errors.New("or create the cluster on this host, where it chooses free ports"))
	}
	return errors.Join(errs...)
}

// closedPorts returns a notice for each firewall that has no rule for the other nodes. That breaks nothing that works.
func closedPorts(cfg *config.Config) (notices []string) {
	var ports []hostfw.Port
	for _, n := range needs(cfg) {
		ports = append(ports, n.port)
	}
	drops, _ := hostfw.InputDrops(ports) // `status` reports it later
	for _, d := range drops {
		if d.Family != "ip6" {
			notices = append(notices, fmt.Sprintf("chain %s has no rule for %s: open these ports to the other nodes",
				d.ForeignChain, strings.Trim(fmt.Sprint(d.Ports), "[]")))
		}
	}
	return notices
}

// checkResolverPort refuses a host on which another DNS server would get the queries for the resolver's address.
func checkResolverPort(resolver netip.Addr) error {
	bound, _ := sockets.Kernel{}.Bound() // without them, the queries of the next check show it
	at := netip.AddrPortFrom(resolver, dnsPort)
	bound = slices.DeleteFunc(bound, func(s sockets.Socket) bool { return s.Proto != "udp" || !s.Collides(at) || s.Link != 0 })
	for _, owner := range ownersOf(bound) {
		// systemd keeps the daemon's sockets while it restarts.
		if owner != "" && !sockets.IsNodenet(owner) && !strings.HasSuffix(owner, " (pid 1)") {
			return fmt.Errorf("%s has port 53 on all addresses, so nodenet cannot serve DNS at %s: bind it to the host's own "+
				"addresses, as with `-p ADDRESS:53:53/udp` or dnsmasq's bind-interfaces, then run `nodectl handover 53`",
				owner, resolver)
		}
	}
	return nil
}

// checkResolverFirewall refuses a firewall without any rule for DNS. Setup adds the rule for ufw, and firewalld accepts all
// packets from Docker's bridges.
func checkResolverFirewall(resolver netip.Addr) error {
	for _, d := range resolverDrops() {
		if d.Firewall != hostfw.UFW && d.Firewall != hostfw.Firewalld {
			return fmt.Errorf("chain %s would drop the DNS queries of containers: %s", d.ForeignChain, allowResolver(d, resolver))
		}
	}
	return nil
}

func resolverDrops() []hostfw.InputDrop {
	drops, _ := hostfw.InputDrops([]hostfw.Port{udp(dnsPort)}) // a kernel without nftables has no such chain
	return slices.DeleteFunc(drops, func(d hostfw.InputDrop) bool { return d.Family == "ip6" })
}

func allowResolver(d hostfw.InputDrop, resolver netip.Addr) string {
	return fmt.Sprintf("run `%s`, and add that rule to the firewall's files", d.AllowResolver(resolver))
}
