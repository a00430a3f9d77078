package web

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"log"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/pebble"
	"nodenet/test/harness/scenario"
)

var figures = flag.Bool("figures", false, "measure")

// outsideEnv makes this program the authority: its plan in JSON.
const outsideEnv = "NODENET_WEB_AUTHORITY"

// plan is what the authority needs to know of the lab.
type plan struct {
	Nodes map[netip.Addr]int // the daemons' processes
	Kills string             // the node that orders for this host name dies during the challenge
}

func TestCertificates(t *testing.T) { certificates(t, 4, 6) }

// TestSystemThirtyNodes takes too long with the race detector.
func TestSystemThirtyNodes(t *testing.T) { certificates(t, 30, 20) }

// certificates: the nodes of a cluster order one certificate for each host name, though the
// one that orders is killed in the middle of a challenge, and all of them serve it. Both kinds
// of challenge are answered by nodes that did not order, and no check fails.
func certificates(t *testing.T, nodes, names int) {
	dir := t.TempDir()
	trustPebble(t, dir)
	s := scenario.Up(t, lab.Options{Nodes: nodes, Cluster: "acme https://example.com:14000/dir",
		Nodefile: "network pods 10.244.0.0/16\ntraefik_labels {\ntls_domains host0.example.org\n}\n"})
	p := plan{Nodes: map[netip.Addr]int{}, Kills: "host3.example.org"}
	list, err := s.Lab.Nodes()
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range list {
		p.Nodes[n.Addr] = n.Proc.PID
	}
	text, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	authority := s.Start("outside", fmt.Sprintf("env '%s=%s' %s", outsideEnv, text, os.Args[0]))
	s.Until("outside", "ss -Hltn sport = :14000", "LISTEN")
	s.Run("node1", "nodectl ingress add host0.example.org web") // tls_domains gives it a certificate
	for i := 1; i < names; i++ {
		s.Run("node1", fmt.Sprintf("nodectl ingress add host%d.example.org web --certificate acme", i))
	}
	s.Eventually("all nodes serve all certificates", 5*time.Minute, func() error {
		if out := authority.Output(); strings.Contains(out, "set INVALID") {
			t.Fatalf("the authority asked a node that was not ready for its challenge:\n%s", out)
		}
		if n := strings.Count(authority.Output(), "on all nodes"); n < names {
			return fmt.Errorf("%d of %d:\n%s", n, names, authority.Output())
		}
		return nil
	})
	out := authority.Stop()
	s.Want(out, `^killed 192\.168\.1\.\d+ while it ordered for host3\.example\.org$`)
	if n := strings.Count(out, "Issued certificate serial "); n != names {
		t.Errorf("%d certificates for %d names:\n%s", n, names, out)
	}
	if *figures { // median and longest
		var took []time.Duration
		for _, m := range regexp.MustCompile(`on all nodes after (\S+)`).FindAllStringSubmatch(out, -1) {
			d, _ := time.ParseDuration(m[1])
			took = append(took, d)
		}
		slices.Sort(took)
		t.Logf("| a new certificate is on %d nodes | median %s | longest %s |", nodes, took[len(took)/2], took[len(took)-1])
	}
}

// trustPebble makes the lab's daemons trust the authority's own certificate, and no other.
func trustPebble(t *testing.T, dir string) {
	a, err := pebble.Start(pebble.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	file := filepath.Join(dir, "pebble.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate().Raw}), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", file)
	t.Setenv("SSL_CERT_DIR", dir)
}

// authority is the public authority. It asks the nodes that did not order, in turn, and looks when
// each has a new certificate.
func authority(text string) {
	var p plan
	if err := json.Unmarshal([]byte(text), &p); err != nil {
		log.Fatal(err)
	}
	ln, err := net.Listen("tcp", ":14000")
	if err != nil {
		log.Fatal(err)
	}
	var mu sync.Mutex
	var orders, dead netip.Addr
	turn := 0
	isDead := func(a netip.Addr) bool {
		mu.Lock()
		defer mu.Unlock()
		return a == dead
	}
	all := slices.SortedFunc(maps.Keys(p.Nodes), netip.Addr.Compare)
	_, err = pebble.Start(pebble.Options{
		Listener: ln, HTTP: 80, HTTPS: 443, Log: os.Stdout,
		Ordered: func(client netip.Addr) {
			mu.Lock()
			defer mu.Unlock()
			orders = client.Unmap()
		},
		Offer: func(host string) string {
			if strings.ContainsAny(host, "02468") {
				return "http-01"
			}
			return "tls-alpn-01"
		},
		Addr: func(host string) netip.Addr {
			mu.Lock()
			defer mu.Unlock()
			if host == p.Kills && !dead.IsValid() {
				dead = orders
				unix.Kill(p.Nodes[dead], unix.SIGKILL)
				fmt.Println("killed", dead, "while it ordered for", host)
			}
			for {
				turn++
				if a := all[turn%len(all)]; a != orders && a != dead {
					return a
				}
			}
		},
		Fetched: func(c *x509.Certificate) {
			go func() {
				began := time.Now()
				var asking sync.WaitGroup // all at once, or the time of each handshake would add up
				for a := range p.Nodes {
					asking.Go(func() {
						for range time.Tick(100 * time.Millisecond) { // more handshakes would take the nodes' processors
							if serves(a, c) || isDead(a) {
								return
							}
						}
					})
				}
				asking.Wait()
				fmt.Println(c.DNSNames[0], "on all nodes after", time.Since(began).Round(time.Millisecond))
			}()
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	select {}
}

// serves reports whether a node has a certificate for its host name.
func serves(a netip.Addr, c *x509.Certificate) bool {
	conn, err := tls.Dial("tcp", netip.AddrPortFrom(a, 443).String(), &tls.Config{ServerName: c.DNSNames[0], InsecureSkipVerify: true})
	if err != nil {
		return false
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].Equal(c)
}
