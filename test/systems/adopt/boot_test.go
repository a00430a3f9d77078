package adopt

import (
	"fmt"
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// shows waits for facts of a host that has no twin.
func (h *host) shows(when string, patterns ...string) {
	h.s.T().Helper()
	h.s.Eventually(when, servers.Soon, func() error {
		facts, err := h.observe(h.places(), "")
		if lacking := missing(facts, patterns); err == nil && len(lacking) > 0 {
			return fmt.Errorf("missing: %q", lacking)
		}
		return err
	})
}

const unpublished = "path: neighbour lan to container app: tcp * is closed"

// A Docker that comes later sets its policy as without nodenet, and workloads need no further command.
func TestSystemDockerAfterNodenet(t *testing.T) {
	h := bootUsed(scenario.New(t), servers.OldDocker, noForwarding)
	h.install()
	h.Until("grep -x 1 /proc/sys/net/ipv4/conf/eth0/forwarding")
	h.Run("install dockerd /usr/sbin; systemctl unmask docker docker.socket; systemctl start docker")
	works := func(when string) {
		h.shows(when, "iptables rule: -P FORWARD DROP: iptables", lansApart, published, unpublished)
		h.Until("nodectl exec -- ping -c 1 -W 1 192.168.1.1")
		h.Until("nodectl status --check")
	}
	works("Docker has started")
	h.Reboot()
	works("the host has booted")
}

// Where an earlier release has enabled forwarding before Docker, Docker sets no policy.
func TestSystemDockerWithoutPolicy(t *testing.T) {
	h := bootUsed(scenario.New(t), servers.OldDocker, noForwarding)
	h.install()
	h.Until("grep -x 1 /proc/sys/net/ipv4/conf/eth0/forwarding")
	h.Run(`install dockerd /usr/sbin; systemctl unmask docker docker.socket
		cd /var/lib/nodenet; echo '{"net/ipv4/ip_forward": {}}' >new; mv new forwarding.json`) // as release 0.4.0 leaves it
	h.Reboot()
	h.shows("the host stays as it was", "iptables rule: -P FORWARD ACCEPT: iptables", lansApart, published, unpublished)

	h.s.Want(h.Run("systemctl stop nodenet; nodectl cleanup"), "table ip lans-until-reboot stays")
	h.Run("systemctl start nodenet")
	h.Until("! nft list table ip lans-until-reboot")
	h.Run("systemctl stop nodenet; nodectl cleanup; dpkg --force-unsafe-io --remove nodenet")
	h.shows("a removal opens nothing", lansApart, published, unpublished)

	h.Run("dpkg --force-unsafe-io -i /share/nodenet.deb")
	h.Run("systemctl stop nodenet; rm /var/lib/nodenet/sysctl.json /var/lib/nodenet/forwarding.json")
	h.Reboot()
	h.shows("Docker has its policy back", "iptables rule: -P FORWARD DROP: iptables", "interface: nn-pods: exists", lansApart)
}

// Docker is installed, but has not started in this boot.
func TestSystemStoppedDocker(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		byHand bool
	}{
		"used before": {byHand: true},
		"never used":  {script: "rm -r /var/lib/docker/network"},
	} {
		t.Run(name, func(t *testing.T) {
			h := boot(t, past{prepare: func(h *host) { h.Run("systemctl disable docker docker.socket") }})
			h.Reboot()
			h.Run(c.script)
			h.install()
			h.Until("grep -x 1 /proc/sys/net/ipv4/conf/eth0/forwarding")
			h.s.Want(h.Run("systemctl start docker; iptables -S FORWARD"), "^-P FORWARD DROP")
			if c.byHand {
				h.Until("nodectl status | grep 'firewall integrate docker'")
				h.Run("nodectl firewall integrate docker")
			}
			h.Until("nodectl status --check")
		})
	}
}

// The uplink of a host may be a router in a container or a VM, which starts after nodenet.
func TestSystemNetworkAfterRuntime(t *testing.T) {
	h := boot(t, past{prepare: func(h *host) {
		h.Run(unit("uplink", "After=containerd.service\nBefore=network-online.target",
			"Type=oneshot\nRemainAfterExit=yes\nExecStart=true"))
	}})
	h.install()
	h.s.Reject(h.Run(planBoot+" || true"), "ordering cycle")
	h.Reboot()
	h.Run("for unit in nodenet containerd uplink docker; do systemctl is-active $unit; done")
}
