// Package dropcause finds out why this host drops the tunnel packets of other nodes.
package dropcause

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"nodenet/lb/hostfw"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
)

// Finder returns a function for tunnel.Options.Cause.
func Finder(local func() overlay.Local) func(port uint16, from netip.Addr) (cause, fix string) {
	var mu sync.Mutex
	var looked time.Time
	drops := map[uint16][]hostfw.InputDrop{}
	return func(port uint16, from netip.Addr) (cause, fix string) {
		dev := local().UnderlayDev
		_, back, err := host.IsLocal(from)
		if back == link.WireGuardName {
			if chains, _ := hostfw.DeviceDrops(back, from, hostfw.Port{Proto: "udp", Number: port}); len(chains) > 0 {
				return fmt.Sprintf("chain %s drops them", chains[0]), chains[0].AllowDevice(back)
			}
			return "", ""
		}
		if err == nil && back != dev && from.Is4() && strictSource(dev) {
			return fmt.Sprintf("they arrive on %s, the return path uses %s, and rp_filter is strict", dev, back),
				fmt.Sprintf("correct the route that `ip route get %s` shows; if it is right, sysctl -w "+
					"net.ipv4.conf.%s.rp_filter=2", from, dev)
		}
		mu.Lock()
		defer mu.Unlock()
		if time.Since(looked) > 5*time.Second { // many nodes may ask
			clear(drops)
			looked = time.Now()
		}
		if _, ok := drops[port]; !ok {
			// Without them, the cause is not known.
			drops[port], _ = hostfw.InputDrops([]hostfw.Port{{Proto: "udp", Number: port}})
		}
		if len(drops[port]) == 0 {
			return "", ""
		}
		of := netip.PrefixFrom(from, from.BitLen())
		for _, lan := range local().OnLink { // with the other servers there
			if lan.Contains(from) {
				of = lan.Masked()
			}
		}
		return fmt.Sprintf("chain %s drops them", drops[port][0].ForeignChain), drops[port][0].Fix(of)
	}
}

// strictSource reports whether a device drops packets whose way back is another one.
func strictSource(dev string) bool {
	mode := "0"
	for _, d := range []string{"all", dev} { // the larger value counts
		b, _ := os.ReadFile("/proc/sys/net/ipv4/conf/" + d + "/rp_filter")
		mode = max(mode, strings.TrimSpace(string(b)))
	}
	return mode == "1"
}
