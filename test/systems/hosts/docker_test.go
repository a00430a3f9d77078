package hosts

import (
	"context"
	"strings"
	"testing"

	"nodenet/test/harness/scenario"
)

// TestSystemDocker: Docker drops forwarded packets if it is the one that turns forwarding on. Its container stays as
// open and as closed as it was.
func TestSystemDocker(t *testing.T) { cross(t, docker("iptables-nft", `chain ip6? filter FORWARD`)) }

// TestSystemLegacyDocker: nftables does not list the rules of iptables-legacy.
func TestSystemLegacyDocker(t *testing.T) { cross(t, docker("iptables-legacy", "iptables-legacy")) }

func docker(iptables, cause string) setup {
	var dockerd *scenario.Process
	start := func(h *hosts, node int) *scenario.Process {
		p := h.daemon(node, "dockerd --live-restore --log-level warn --storage-driver vfs "+
			"--exec-opt native.cgroupdriver=cgroupfs")
		h.t.Cleanup(func() { // or its shim would outlive Docker
			_, _ = h.Lab.Exec(context.Background(), nodeName(node), h.shell(node, "docker rm -f own")...)
		})
		return p
	}
	return setup{
		debian: true,
		cause:  cause,
		start: func(h *hosts) {
			h.each("update-alternatives --set iptables /usr/sbin/" + iptables)
			dockerd = start(h, 1)
			start(h, 2)
			h.until(1, "docker version")
			h.until(2, "docker version")
			pid := strings.TrimSpace(h.on(1, `tar -C /bb -c . | docker import -c 'ENV PATH=/bin' - bb >/dev/null
				docker run -d --name own --stop-timeout 0 -p 9000:7000 -p 9000:7000/udp bb sleep 3600 >/dev/null
				docker inspect -f '{{.State.Pid}}' own`))
			container, world := "/proc/"+pid+"/ns/net", h.netns("outside")
			h.serve(container, "container", port)
			h.serve(container, "container", port+1)
			h.Run("router", "ip route add 172.17.0.0/16 via 192.168.1.11")
			h.keeps(tcp("Docker's published port", world, at(h.addr(1), 9000), "container"),
				udp("Docker's published port", world, at(h.addr(1), 9000), "container"),
				tcp("Docker's container to outside", container, at(outside, port), "outside"))
			h.blocks("Docker's unpublished port", world, at("172.17.0.2", port+1))
		},
		then: []func(*hosts){func(h *hosts) {
			h.blocks("Docker's unpublished port, for a workload", h.client.Netns, at("172.17.0.2", port+1))
			h.keeps(tcp("workload to Docker's published port", h.client.Netns, at(h.addr(1), 9000), "container"))
			dockerd.Stop()
			start(h, 1)
			h.until(1, "docker version")
		}},
	}
}
