package joined

import (
	"flag"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

var (
	figures     = flag.Bool("figures", false, "measure")
	peerPackage = flag.String("peer", "", "the .deb for the server with runtime setup (default: today's)")
)

// TestFigures compares a server without `runtime setup` and one with it. They take turns.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-cni")
	}
	s := scenario.New(t)
	w := newSite(s, servers.Boot(s, 2, servers.NewDocker, servers.NewDocker))
	if *peerPackage == "" {
		*peerPackage = servers.Package(t)
	}
	w.lan.Put("peer", *peerPackage)
	w.lan.Servers[0].Run("dpkg -i /share/*.deb")
	w.lan.Servers[1].Run("dpkg -i /share/peer; nodectl runtime setup --restart")
	var apps []container
	for _, on := range w.lan.Servers {
		on.Run("nodectl service add db --port 80 --backend 10.244.9.8")
		on.Until("docker network inspect pods")
		on.Run("docker network create shop")
		w.start(on, "cache", "--network shop")
		apps = append(apps, w.start(on, "app", "--network pods --network shop"))
	}
	compare := func(what string, rounds int, measure func(container) time.Duration) {
		var times [2][]time.Duration
		for range rounds {
			for i, app := range apps {
				times[i] = append(times[i], measure(app))
			}
		}
		joined := slices.Sorted(slices.Values(times[0]))[rounds/2]
		setUp := slices.Sorted(slices.Values(times[1]))[rounds/2]
		t.Logf("%s: %v, with runtime setup %v: %.2f ×", what, joined, setUp, float64(joined)/float64(setUp))
	}
	queries := 0
	for _, pattern := range []string{"db", "app", "cache", "example.com", "N.example.com"} { // the last is in no cache
		compare("query for "+pattern, 2000, func(c container) time.Duration {
			queries++
			name := strings.Replace(pattern, "N", strconv.Itoa(queries), 1)
			conn, err := c.dial("udp", embedded)
			w.check(err)
			defer conn.Close()
			began := time.Now()
			_, err = exchange(conn, name)
			w.check(err)
			return time.Since(began)
		})
	}
	memory := w.lan.Servers[0].Run("grep -E '^(Rss|Anonymous):' /proc/$(systemctl show -P MainPID nodenet-dns-standby)/smaps_rollup")
	t.Log("memory of the standby:", strings.Fields(memory))
	compare("docker run", 40, func(c container) time.Duration {
		began := time.Now()
		c.on.Run("docker run --rm --network pods bb true")
		return time.Since(began)
	})
}
