package compose

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"nodenet/test/harness/servers"
)

// load is a client of the shop on the LAN. It sends 20 requests a second, to the addresses in turn, and repeats none.
type load struct {
	stop func()
	wg   sync.WaitGroup

	mu       sync.Mutex
	answers  []string
	failures []string
}

func addresses(list []*servers.Server) (addrs []string) {
	for _, srv := range list {
		addrs = append(addrs, srv.Addr)
	}
	return addrs
}

// startLoad requests the paths of a host name in turn; without any, its root.
func (p *shop) startLoad(to []string, name string, paths ...string) *load {
	if len(paths) == 0 {
		paths = []string{"/"}
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.authority))
	transport := &http.Transport{
		DialContext:     p.lan.Dial,
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: name},
	}
	client := &http.Client{Timeout: 40 * time.Second, Transport: transport}
	clients := []*http.Client{client}
	if p.reconnects {
		once := transport.Clone()
		once.DisableKeepAlives = true
		clients = append(clients, &http.Client{Timeout: client.Timeout, Transport: once})
	}
	ctx, stop := context.WithCancel(p.s.T().Context())
	l := &load{}
	l.stop = func() {
		stop()
		l.wg.Wait()
		client.CloseIdleConnections()
	}
	l.wg.Go(func() {
		tick := time.NewTicker(time.Second / 20)
		defer tick.Stop()
		for i := 0; ctx.Err() == nil; i++ {
			round := i / len(to)
			l.wg.Go(func() { l.ask(clients[round%len(clients)], to[i%len(to)], name, paths[round%len(paths)]) })
			<-tick.C
		}
	})
	return l
}

func (l *load) ask(client *http.Client, addr, name, path string) {
	began := time.Now()
	answer, err := get(client, addr, name, path)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failures = append(l.failures, fmt.Sprintf("%s%s at %s after %s: %v", addr, path, began.Format("15:04:05.000"),
			time.Since(began).Round(time.Millisecond), err))
		return
	}
	l.answers = append(l.answers, answer)
}

func get(client *http.Client, addr, name, path string) (string, error) {
	req, err := http.NewRequest(http.MethodGet, "https://"+net.JoinHostPort(addr, "443")+path, nil)
	if err != nil {
		return "", err
	}
	req.Host = name
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s from %q", resp.Status, resp.Header.Get("Server"))
	}
	return strings.TrimSpace(string(body)), err
}

// count returns how many requests have ended.
func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.answers) + len(l.failures)
}
