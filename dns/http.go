package dns

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/cluster"
)

// httpPaths returns what is served on which addresses. Blocks may share one.
func httpPaths(blocks []*block) map[string][]string {
	want := make(map[string][]string)
	for _, b := range blocks {
		for path, addr := range b.http {
			if !slices.Contains(want[addr], path) {
				want[addr] = append(want[addr], path)
				slices.Sort(want[addr])
			}
		}
	}
	return want
}

// httpAddress parses ADDRESS:PORT or :PORT. For a host name it returns the zero value.
func httpAddress(addr string) netip.AddrPort {
	if strings.HasPrefix(addr, ":") {
		addr = "[::]" + addr
	}
	at, _ := netip.ParseAddrPort(addr)
	return at
}

func (s *Server) openHTTP(addr string, paths []string) (*server, error) {
	ln, err := s.opt.Listen(s.background, "tcp", addr)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	for _, path := range paths {
		mux.Handle("GET "+path, s.httpHandler(path))
		if path == "/metrics" {
			mux.HandleFunc("GET /targets", s.serveTargets)
		}
	}
	return serveWeb(&http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}, ln, nil), nil
}

// serveWeb serves HTTP on one address.
func serveWeb(srv *http.Server, ln net.Listener, kept []string) *server {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = srv.Serve(ln) // ends with ErrServerClosed only
	}()
	return &server{kept: kept, close: func(ctx context.Context) {
		if srv.Shutdown(ctx) != nil {
			_ = srv.Close() // a client keeps its connection open
		}
		<-done
	}}
}

func (s *Server) httpHandler(path string) http.Handler {
	switch path {
	case "/metrics":
		return promhttp.HandlerFor(s.opt.Registry, promhttp.HandlerOpts{})
	case pprofPath:
		return pprofHandler()
	case "/ready":
		return statusHandler(s.unready)
	}
	return statusHandler(func() string {
		if s.draining.Load() {
			return "shutting down"
		}
		return ""
	})
}

// statusHandler answers 200 OK, or 503 with what is missing.
func statusHandler(missing func() string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if m := missing(); m != "" {
			http.Error(w, m, http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, "OK")
	})
}

// unready lists the reasons why the server is not ready; "": it is.
func (s *Server) unready() string {
	var missing []string
	if s.draining.Load() {
		missing = append(missing, "shutting down")
	}
	if s.applied.Load() == nil && s.hasCluster() {
		missing = append(missing, "cluster data")
	}
	if s.opt.Ready != nil && !s.opt.Ready() {
		missing = append(missing, "node")
	}
	return strings.Join(missing, ", ")
}

func (s *Server) hasCluster() bool {
	return slices.ContainsFunc(s.live.Load().blocks, func(b *block) bool {
		for range plugin.Select[*cluster.Cluster](b.plugins) {
			return true
		}
		return false
	})
}

// pprofPath is where profiles are.
const pprofPath = "/debug/pprof/"

// pprofHandler serves the profiles of the process.
func pprofHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(pprofPath, pprof.Index)
	mux.HandleFunc(pprofPath+"cmdline", pprof.Cmdline)
	mux.HandleFunc(pprofPath+"profile", pprof.Profile)
	mux.HandleFunc(pprofPath+"symbol", pprof.Symbol)
	mux.HandleFunc(pprofPath+"trace", pprof.Trace)
	return mux
}
