package traefik

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"nodenet/daemon/runtime/traefik"
	"nodenet/test/harness/needs"
)

// entrypoint is a port of Traefik, with what an operator uses it for.
type entrypoint struct {
	port    uint16
	scheme  string
	private bool
}

// entrypoints are those that a site may have.
var entrypoints = []entrypoint{
	{port: 80, scheme: "http"},
	{port: 443, scheme: "https"},
	{port: 8081, scheme: "http", private: true},
	{port: 8443, scheme: "https", private: true},
}

// reference is a process of Traefik. It reads the containers of one site after another from a mock of Docker's API.
type reference struct {
	addr        netip.Addr
	entrypoints []entrypoint
	events      chan struct{}

	mu         sync.Mutex
	loads      int
	containers []traefik.Container
	routerOf   map[string]string // by the serial number of a request, from the access log
	log        []string          // since the last load
}

// ownConfiguration has the certificate, and the service behind the marker of load.
const ownConfiguration = `
tls: {stores: {default: {defaultCertificate: {certFile: cert.pem, keyFile: key.pem}}}}
tcp: {services: {marker: {loadBalancer: {servers: [{address: "%s"}]}}}}`

// startTraefik runs Traefik with the site's arguments and file, and without containers.
func (s *site) startTraefik(t *testing.T, slot int) *reference {
	r := &reference{addr: traefikAddr(slot), events: make(chan struct{}, 1), routerOf: map[string]string{}}
	for _, e := range entrypoints {
		if address := fmt.Sprint("=", traefikAddr(0), ":", e.port); slices.ContainsFunc(strings.Fields(s.files["arguments"]),
			func(argument string) bool { return strings.HasSuffix(argument, address) }) {
			r.entrypoints = append(r.entrypoints, e)
		}
	}
	dir := t.TempDir()
	serve(t, "unix", filepath.Join(dir, "docker.sock"), r.dockerAPI, false)
	cert, err := certificate()
	must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	must(t, err)
	must(t, os.Mkdir(filepath.Join(dir, "files"), 0o700))
	for name, content := range map[string][]byte{
		"files/site.yml": []byte(s.files["traefik.yml"]),
		"files/own.yml":  fmt.Appendf(nil, ownConfiguration, serveMarker(t)),
		"cert.pem":       pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}),
		"key.pem":        pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	arguments := strings.ReplaceAll(s.files["arguments"], traefikAddr(0).String(), r.addr.String())
	cmd := exec.CommandContext(t.Context(), needs.Program(t, "traefik"), append(strings.Fields(arguments),
		"--global.checknewversion=false", "--global.sendanonymoususage=false", "--providers.providersthrottleduration=0s",
		"--log.nocolor", "--accesslog.addinternals", "--accesslog.format=json", "--accesslog.fields.defaultmode=drop",
		"--accesslog.fields.names.RouterName=keep", "--accesslog.fields.headers.names."+serialHeader+"=keep",
		"--providers.file.directory=files", "--providers.file.watch=false",
		"--providers.docker.endpoint=unix://"+dir+"/docker.sock")...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	out, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Start())
	var reading sync.WaitGroup
	reading.Go(func() { r.readLog(out) })
	t.Cleanup(func() {
		reading.Wait()
		_ = cmd.Wait() // it is killed
	})
	return r
}

const marker = "ready" // as long as the header of a TLS record

// serveMarker returns an address that sends the marker to each client.
func serveMarker(t *testing.T) net.Addr {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			_, _ = io.WriteString(conn, marker)
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	})
	t.Cleanup(func() {
		_ = ln.Close()
		accepting.Wait()
	})
	return ln.Addr()
}

func (r *reference) readLog(out io.Reader) {
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var access map[string]string
		err := json.Unmarshal(lines.Bytes(), &access)
		r.mu.Lock()
		if err == nil {
			r.routerOf[access["request_"+serialHeader]] = access["RouterName"]
		} else if !strings.Contains(lines.Text(), "Error while handling TCP connection") { // that of the marker
			r.log = append(r.log, lines.Text())
		}
		r.mu.Unlock()
	}
}

func (r *reference) errors() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.log, "\n")
}

func (r *reference) crashed() bool { return strings.Contains(r.errors(), "Error in Go routine") }

// router returns the name of the router that sent a response, as its labels have it; empty: there was none.
func (r *reference) router(t *testing.T, resp response) (name string) {
	if resp.is(0, http.StatusBadRequest, http.StatusNotFound, http.StatusMisdirectedRequest) {
		return ""
	}
	eventually(t, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		var logged bool
		if name, logged = r.routerOf[resp.serial]; !logged {
			return fmt.Errorf("Traefik has not logged the response %s", resp.text)
		}
		return nil
	})
	for _, prefix := range []string{"web-", "websecure-", "lan-"} { // a router with several entrypoints is copied
		name = strings.TrimPrefix(name, prefix)
	}
	return strings.TrimSuffix(name, "@docker")
}

// load replaces the containers, and returns when each entrypoint uses their labels. Traefik switches entrypoints one by
// one, so a TCP router for a new name marks the configuration on each.
func (r *reference) load(t *testing.T, s *site) {
	r.mu.Lock()
	r.loads++
	name := fmt.Sprintf("load%d.invalid", r.loads)
	r.containers = append(slices.Clone(s.containers), traefik.Container{ID: marker, Name: marker, Ports: []uint16{80},
		Labels: map[string]string{
			"traefik.enable":                             "true",
			"traefik.tcp.routers.marker.rule":            "HostSNI(`" + name + "`)",
			"traefik.tcp.routers.marker.entrypoints":     strings.Join(s.entrypointNames(), ","),
			"traefik.tcp.routers.marker.service":         "marker@file",
			"traefik.tcp.routers.marker.tls.passthrough": "true",
		}})
	r.log = nil
	clear(r.routerOf)
	r.mu.Unlock()
	select {
	case r.events <- struct{}{}:
	default: // Traefik has yet to get the last one
	}
	for _, e := range r.entrypoints {
		eventually(t, func() error {
			conn, err := dial(route{to: netip.AddrPortFrom(r.addr, e.port), from: anyClient}, nil)
			if err != nil {
				return fmt.Errorf("%w\n%s", err, r.errors())
			}
			defer func() { _ = conn.Close() }()
			// Traefik has no certificate for this cipher, so a handshake with it ends at once.
			err = tls.Client(conn, &tls.Config{ServerName: name, MaxVersion: tls.VersionTLS12,
				CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256}}).Handshake()
			if record, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(record.RecordHeader[:]) == marker {
				return nil
			}
			if r.crashed() {
				t.Fatal("Traefik has crashed")
			}
			return fmt.Errorf("port %d of Traefik lacks the new labels: %w\n%s", e.port, err, r.errors())
		})
	}
}

var entrypointAddress = regexp.MustCompile(`(?i)--entrypoints\.([^.]+)\.address=`)

func (s *site) entrypointNames() (names []string) {
	for _, found := range entrypointAddress.FindAllStringSubmatch(s.files["arguments"], -1) {
		names = append(names, found[1])
	}
	return names
}

func (r *reference) dockerAPI(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	all := r.containers
	r.mu.Unlock()
	w.Header().Set("Api-Version", "1.44")
	var list []string
	for i, c := range all {
		list = append(list, fmt.Sprintf(`{"Id": %q}`, c.ID))
		if !strings.HasSuffix(req.URL.Path, "/containers/"+c.ID+"/json") {
			continue
		}
		var ports []string
		for _, p := range c.Ports {
			ports = append(ports, fmt.Sprintf(`"%d/tcp": null`, p))
		}
		labels, _ := json.Marshal(c.Labels)
		_, _ = fmt.Fprintf(w, `{"Id": %q, "Name": "/%[1]s", "State": {"Running": true, "Status": "running"}, "HostConfig": {},
			"Config": {"Labels": %s}, "NetworkSettings": {"Ports": {%s}, "Networks": {"pods": {"IPAddress": "%s"}}}}`,
			c.ID, labels, strings.Join(ports, ","), containerAddr(i))
		return
	}
	switch {
	case strings.HasSuffix(req.URL.Path, "/containers/json"):
		_, _ = fmt.Fprintf(w, "[%s]", strings.Join(list, ","))
	case strings.HasSuffix(req.URL.Path, "/events"):
		for {
			_ = http.NewResponseController(w).Flush()
			select {
			case <-r.events:
				_, _ = io.WriteString(w, `{"Type": "container", "Action": "start"}`+"\n")
			case <-req.Context().Done():
				return
			}
		}
	default:
		_, _ = io.WriteString(w, `{"ApiVersion": "1.44", "Version": "28.0.0"}`)
	}
}
