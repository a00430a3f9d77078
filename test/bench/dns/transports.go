package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/internal/lab"
	"nodenet/test/harness/paired"
)

const (
	serverName = "dns.example.org" // of all servers' certificate
	plainZone  = "example.org."    // is forwarded over UDP
	secureZone = "dot.example.org."
)

// transportsNodefile takes the ports of plain DNS, DoT and DoH, the file with certificate and key, the cache, and the
// upstream's ports of DoT and plain DNS.
const transportsNodefile = `.:%d tls://.:%d https://.:%d {
	bind 127.0.0.1
	tls %[4]s %[4]s
	cluster cluster.local
	blocklist
	%[5]s
	forward ` + secureZone + ` tls://127.0.0.1:%[6]d {
		tls %[4]s
		tls_servername ` + serverName + `
	}
	forward . 127.0.0.1:%[7]d
	loadbalance
}
`

// transportRows are the loads of transports. A row with a zone asks for new names in it, the others for cached names.
var transportRows = []struct {
	figure string
	load   pipelined
	zone   string
}{
	{figure: "cache hit over UDP, 20 in flight", load: pipelined{overUDP, 4, 5}},
	{figure: "cache hit over TCP, 20 in flight", load: pipelined{overTCP, 4, 5}},
	{figure: "cache hit over DoT, 20 in flight", load: pipelined{overDoT, 4, 5}},
	{figure: "cache hit over DoH, 20 in flight", load: pipelined{overDoH, 4, 5}},
	{figure: "miss to a UDP upstream, 20 in flight", load: pipelined{overUDP, 4, 5}, zone: plainZone},
	{figure: "miss to a DoT upstream, 20 in flight", load: pipelined{overUDP, 4, 5}, zone: secureZone},
	{figure: "cache hit over TCP, 1 in flight", load: pipelined{overTCP, 1, 1}},
	{figure: "cache hit over DoT, 1 in flight", load: pipelined{overDoT, 1, 1}},
	{figure: "cache hit over DoH, 1 in flight", load: pipelined{overDoH, 1, 1}},
	{figure: "miss to a DoT upstream, 1 in flight", load: pipelined{overUDP, 1, 1}, zone: secureZone},
}

// transports measures whole daemons and Unbound over each transport, in labs. Another Unbound is their upstream.
func (b *bench) transports() (err error) {
	file := filepath.Join(b.dir, "dns.pem")
	trust, err := writeCertificate(file)
	if err != nil {
		return err
	}
	port := b.securePorts()
	up := b.securePorts()
	var (
		labs              []*lab.Lab
		servers, unbounds []*server
	)
	defer func() {
		stopAll(unbounds)
		for _, l := range labs {
			err = errors.Join(err, l.Down(context.Background()))
		}
	}()
	for i, build := range paired.Builds() {
		l, d, err := daemonInLab(i, build, port, fmt.Sprintf(transportsNodefile, port, port+overDoT.offset,
			port+overDoH.offset, file, defaultCache(), up+overDoT.offset, up))
		if err != nil {
			return err
		}
		labs = append(labs, l)
		servers = append(servers, d)
		upstream, err := b.secureUnbound(fmt.Sprint("upstream", i), d.netns, clientCore, up, 9, file, fmt.Sprintf(
			"  local-zone: %[1]s redirect\n  local-data: \"%[1]s 3600 A 192.0.2.1\"\n", plainZone))
		if err != nil {
			return err
		}
		unbounds = append(unbounds, upstream)
		if err := errors.Join(d.moveTo(serverCore), d.beside(d.wait)); err != nil {
			return err
		}
	}
	unbound, err := b.secureUnbound("unbound", servers[0].netns, serverCore, b.securePorts(), up, file, fmt.Sprintf(
		"forward-zone:\n  name: %s\n  forward-tls-upstream: yes\n  forward-addr: 127.0.0.1@%d#%s\n",
		secureZone, up+overDoT.offset, serverName))
	if err != nil {
		return err
	}
	unbounds = append(unbounds, unbound)
	return b.compareTransports(append(servers, unbound), trust)
}

func (b *bench) compareTransports(servers []*server, trust *tls.Config) error {
	const queries = 1000 // of a connection, whose handshake then hardly counts
	for _, r := range transportRows {
		rates, err := b.rates(servers, func(s *server) (tally, error) {
			w := workload{records: 100}
			random := rand.New(rand.NewPCG(7, 8))
			for i := range queries * r.load.conns {
				name := fmt.Sprintf("host-%d.%s", i%100, plainZone)
				if r.zone != "" {
					name = fmt.Sprintf("host-%x.%s", rand.Uint64(), r.zone)
				}
				w.add(random, name, wire.TypeA)
			}
			t, err := r.load.run(s, w, trust)
			if err != nil {
				return t, err
			}
			return t, t.check(w)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", r.figure, err)
		}
		ours := rates[servers[0].name]
		cpu := func(rates []float64) string { return fmt.Sprintf("%.1f µs", 1e6/median(rates)) }
		for _, s := range servers[1:] {
			theirs := rates[s.name]
			b.rows = append(b.rows, row{"CPU a query, " + r.figure + ", beside " + s.name, cpu(ours), cpu(theirs),
				paired.Of(theirs, ours).String()})
		}
	}
	return nil
}

// securePorts returns a port for plain DNS, which those of DoT and DoH follow.
func (b *bench) securePorts() int {
	port := b.port()
	b.next += overDoH.offset
	return port
}

// secureUnbound starts Unbound with all transports. file has its certificate and key, and more ends its configuration.
func (b *bench) secureUnbound(name, netns string, core, port, up int, file, more string) (*server, error) {
	dir, err := os.MkdirTemp(b.dir, name)
	if err != nil {
		return nil, err
	}
	exe := findPeer("unbound")
	if exe == "" {
		return nil, errors.New("unbound is needed: run .ci/deps-bench")
	}
	secure := fmt.Sprintf(`  interface: 127.0.0.1@%[1]d
  interface: 127.0.0.1@%[2]d
  tls-port: %[1]d
  https-port: %[2]d
  tls-service-key: %[3]s
  tls-service-pem: %[3]s
  tls-cert-bundle: %[3]s
  incoming-num-tcp: 100
`, port+overDoT.offset, port+overDoH.offset, file)
	if err := unboundConf(dir, port, up, secure+more); err != nil {
		return nil, err
	}
	return startIn(netns, name, dir, port, core, exe, "-d", "-c", dir+"/unbound.conf")
}

// writeCertificate writes a self-signed certificate with its key, and returns a client's configuration that trusts it.
func writeCertificate(file string) (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	template := &x509.Certificate{DNSNames: []string{serverName}, NotBefore: now, NotAfter: now.AddDate(0, 0, 1)}
	template.Subject.CommonName = serverName
	cert, certErr := x509.CreateCertificate(cryptorand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: serverName}
	trust.RootCAs.AppendCertsFromPEM(text)
	return trust, conf(file, "%s%s", text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}
