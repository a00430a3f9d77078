package hosts

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestSystemUFW: ufw as installed drops what comes in and what is forwarded.
func TestSystemUFW(t *testing.T) {
	cross(t, setup{
		debian: true,
		cause:  `chain ip6? filter (INPUT|FORWARD)`,
		start: func(h *hosts) {
			h.each("ufw allow 2222/tcp; ufw --force enable")
			h.guardsHost()
		},
		then: []func(*hosts){func(h *hosts) { h.each("ufw reload") }, restartNodenet},
	})
}

// TestSystemUFWOfTheManual: its rules open all ports, and do not hide that forwarded packets are dropped.
func TestSystemUFWOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operations/install.md")
	if err != nil {
		t.Fatal(err)
	}
	rules := strings.Join(regexp.MustCompile(`(?m)^ufw .*`).FindAllString(string(page), -1), "; ")
	cross(t, setup{
		debian:   true,
		networks: []string{vxlan},
		cause:    `chain ip6? filter FORWARD`,
		start:    func(h *hosts) { h.each(rules + "; ufw --force enable") },
	})
}

// guardsHost requires that node1's port 2222 stays open, and its port 2223 closed.
func (h *hosts) guardsHost() {
	node, world := h.netns("node1"), h.netns("outside")
	h.serve(node, "host", 2222)
	h.serve(node, "host", 2223)
	h.keeps(tcp("the host's allowed port", world, at(h.addr(1), 2222), "host"))
	h.blocks("another port of the host", world, at(h.addr(1), 2223))
}
