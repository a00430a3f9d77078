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

	"nodenet/test/servers"
)

// load is a client of the shop on the LAN. It sends 20 requests a second, to the servers in turn, and repeats none.
type load struct {
	stop func()
	wg   sync.WaitGroup

	mu       sync.Mutex
	answers  []string
	failures []string
}

func startLoad(ctx context.Context, lan *servers.LAN, authority string, to []*servers.Server) *load {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(authority))
	client := &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DialContext:     lan.Dial,
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: host},
	}}
	ctx, stop := context.WithCancel(ctx)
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
			l.wg.Go(func() { l.ask(client, to[i%len(to)]) })
			<-tick.C
		}
	})
	return l
}

func (l *load) ask(client *http.Client, srv *servers.Server) {
	began := time.Now()
	answer, err := get(client, srv.Addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failures = append(l.failures, fmt.Sprintf("%s at %s after %s: %v", srv.Name, began.Format("15:04:05.000"),
			time.Since(began).Round(time.Millisecond), err))
		return
	}
	l.answers = append(l.answers, answer)
}

func get(client *http.Client, addr string) (string, error) {
	req, err := http.NewRequest(http.MethodGet, "https://"+net.JoinHostPort(addr, "443"), nil)
	if err != nil {
		return "", err
	}
	req.Host = host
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
