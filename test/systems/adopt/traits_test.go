package adopt

import (
	"testing"

	"nodenet/test/harness/servers"
)

// Each trait names the public report that it comes from, unless a user of nodenet has met it.

func TestSystemTwinsServer(t *testing.T) {
	compareTwins(t, servers.OldDocker, databaseInRange, unappliedEdit, resolverAfterDocker, forwardDrop, dhcpcd)
}

func TestSystemTwinsRouter(t *testing.T) {
	compareTwins(t, servers.NewDocker, twoLANs, domainInHosts, namedBridge, runtimeSetup)
}

func TestSystemTwinsNameServer(t *testing.T) {
	compareTwins(t, servers.OldDocker, bind9, policyReset)
}

func TestSystemTwinsDualStack(t *testing.T) {
	compareTwins(t, servers.NewDocker, forwardingBeforeDocker, forwardDropIPv6)
}

func TestSystemTwinsSavedRules(t *testing.T) {
	compareTwins(t, servers.OldDocker, savedDrop)
}

func TestSystemTwinsWithoutForwarding(t *testing.T) {
	compareTwins(t, servers.OldDocker, noForwarding)
}

const (
	lansJoined = "path: neighbour lan to neighbour private: tcp 10.20.0.9:* reaches *"
	lansApart  = "path: neighbour lan to neighbour private: tcp 10.20.0.9:* is closed"
	published  = "path: neighbour lan to the published port: tcp * reaches container web *"
)

func afterDocker(command string) string {
	return `printf '[Service]\nExecStartPost=` + command + `\n' >/etc/systemd/system/docker.service.d/post.conf`
}

// No connection is open during the installation, so no check can find this server.
var databaseInRange = trait{expect: []string{"path: container app to a server in the service range: tcp * reaches *"}}

var domainInHosts = trait{
	prepare: "echo 192.168.1.11 shop.example >>/etc/hosts",
	expect: []string{"DNS records: container app MX *mx.example.net*", "DNS records: container web TXT *v=spf1*",
		"DNS records: container app AAAA *2001:db8::7*"},
}

var namedBridge = trait{
	prepare: `echo '{"dns": ["192.168.1.53"]}' >/etc/docker/daemon.json
		docker network create -o com.docker.network.bridge.name=office0 office
		` + runContainer + "--name clerk --network office bb sleep 1d",
	expect: []string{"DNS records: container clerk A of an internal name: *192.168.9.7*"},
}

var runtimeSetup = trait{installed: func(tw *twins) {
	tw.startMember()
	tw.compare("the package alone")
	tw.s.Want(tw.with.Run("nodectl runtime setup --restart"), "restarted Docker")
	tw.sections = append(tw.sections, afterSetup)
}}

// dockerd refuses this file beside the -H of its unit.
var unappliedEdit = trait{
	running: `echo '{"hosts": ["unix:///run/docker.sock"]}' >/etc/docker/daemon.json`,
	expect:  []string{published, "restart: docker: 1"},
	installed: func(tw *twins) {
		tw.s.Want(tw.with.Run("nodectl runtime setup --restart || echo exit $?"), "hosts", "^exit 1$")
		tw.compare("a refused setup")
		tw.with.Run("rm /etc/docker/daemon.json")
		tw.without.Run("rm /etc/docker/daemon.json")
	},
}

var twoLANs = trait{
	prepare: afterDocker("iptables -I DOCKER-USER -i eth+ -o eth+ -j ACCEPT"),
	expect:  []string{lansJoined, "iptables rule: -P FORWARD DROP: iptables"},
}

var resolverAfterDocker = trait{
	prepare: unit("resolver", "After=docker.service\nBefore=nss-lookup.target\nWants=nss-lookup.target",
		"Type=forking\nExecStart=dnsmasq --bind-interfaces --listen-address=172.17.0.1"),
	expect: []string{"port: 53: udp 172.17.0.1:53 dnsmasq"},
}

var forwardDrop = trait{expect: []string{lansApart, "iptables rule: -P FORWARD DROP: iptables",
	"path: neighbour lan to container web: tcp * reaches *", "path: neighbour lan to container app: tcp * is closed",
	"path: neighbour private to the internet: tcp * is closed"}}

// NetworkConfiguration/dhcpcd#531: dhcpcd configures a container's veth, and moves the default route there.
var dhcpcd = trait{
	prepare: `printf 'nodev\nnohook resolv.conf\ndenyinterfaces eth0 veth*\ninterface eth1\nipv4only\nstatic ip_address=10.20.0.1/24\n' \
		>/etc/dhcpcd.conf; systemctl unmask dhcpcd; systemctl enable dhcpcd`,
	facts: `journalctl -b -o cat -u dhcpcd | sed -nE 's/^(n[nv]-\w+|ve[0-9a-f]+): .*/dhcpcd|\1|is managed/p'
		echo "dhcpcd|eth1|configured $(journalctl -b -o cat -u dhcpcd | grep -c 'eth1: using static')"`,
	expect: []string{"dhcpcd: eth1: configured 1"},
}

// canonical/lxd#10874: bind9 takes port 53 on each address, also on that of a new bridge.
var bind9 = trait{
	prepare: `echo 'options { directory "/var/cache/bind"; dnssec-validation no; empty-zones-enable no;
			forward only; forwarders { 192.168.1.1; }; };' >/etc/bind/named.conf.options
		systemctl unmask named; systemctl enable named; echo nameserver 192.168.1.11 >/etc/resolv.conf`,
	expect: []string{"port: 53: udp 192.168.1.11:53 named", "DNS records: container app TXT *v=spf1*"},
	installed: func(tw *twins) {
		tw.with.Until("nodectl status | grep '^dns  *ok .*192.168.1.11:53: kept for named'")
	},
}

// truenas/middleware#14338: a hypervisor takes Docker's policy back after each start, for its VMs.
var policyReset = trait{
	prepare: afterDocker("iptables -P FORWARD ACCEPT"),
	expect:  []string{lansJoined, "path: neighbour lan to container app: tcp * reaches *"},
}

// moby/libnetwork#2450: a VPN enables forwarding before Docker, which then sets no policy.
var forwardingBeforeDocker = trait{
	prepare: unit("vpn", "After=nodenet.service\nBefore=docker.service",
		"Type=oneshot\nExecStart=sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'"),
	expect: []string{lansJoined, "iptables rule: -P FORWARD ACCEPT: iptables"},
}

// moby/moby#48594: since version 28, the policy for IPv6 also depends on who enables forwarding.
var forwardDropIPv6 = trait{
	prepare: "docker network create --ipv6 --subnet fd00:6::/64 six; " + runContainer + "--name six --network six bb sleep 1d\n" +
		afterDocker("ip6tables -I DOCKER-USER -i eth+ -o eth+ -p udp -j ACCEPT"),
	expect: []string{"iptables rule: -P FORWARD DROP: ip6tables",
		"path: neighbour lan to neighbour private: tcp [fd00:20::9]:* is closed",
		"path: neighbour lan to neighbour private: udp [fd00:20::9]:* reaches *"},
	installed: func(tw *twins) {
		tw.with.Run("echo 'network dual 10.50.0.0/16 fd00:50::/112' >>/etc/nodenet/Nodefile; systemctl reload nodenet")
		tw.with.Until("ip -6 address show nn-dual | grep fd00:50")
		tw.sections = append(tw.sections, withIPv6)
	},
}

// A rule in DOCKER-USER closes a published port. It is loaded before the network, as by iptables-persistent.
var savedDrop = trait{
	prepare: `printf '*filter\n:DOCKER-USER - [0:0]\n-A DOCKER-USER -i eth0 -p tcp --dport 7000 -j DROP\nCOMMIT\n' >/etc/rules.v4
		` + unit("rules", "DefaultDependencies=no\nWants=network-pre.target\nBefore=network-pre.target",
		"Type=oneshot\nExecStart=iptables-restore -n /etc/rules.v4"),
	expect: []string{"path: neighbour lan to the published port: tcp * is closed"},
	rebooted: func(tw *twins) {
		const serve = " bb sh -c 'echo admin >/index.html; httpd -p 7001; exec httpd -f -p 7000'"
		tw.with.Until("docker network inspect pods")
		tw.with.Run(runContainer + "--name admin --network pods -p 8082:7000 -p 8083:7001" + serve)
		get := func(port string) error {
			return tw.with.lan.Client("curl", "--noproxy", "*", "-sf", "-m", "2", "http://192.168.1.11:"+port).Run()
		}
		tw.s.Eventually("a port without a rule is open", servers.Soon, func() error { return get("8083") })
		if get("8082") == nil {
			tw.s.T().Error("the saved rule does not close the port of a container on nodenet's network")
		}
		tw.with.Run("docker rm -f admin")
	},
}

var noForwarding = trait{
	prepare: `systemctl mask docker docker.socket; mv "$(command -v dockerd)" /root
		mkdir -p /etc/sysctl.d; echo net.ipv4.conf.all.accept_redirects=0 >/etc/sysctl.d/hardened.conf`,
	expect:    []string{lansApart, "sysctl: net.ipv4.conf.all.accept_redirects: 0"},
	installed: func(tw *twins) { tw.sections = append(tw.sections, notForwarding) },
}
