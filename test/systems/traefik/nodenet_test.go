package traefik

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/service"
	"nodenet/daemon/controller/service/health"
	"nodenet/daemon/runtime/traefik"
	"nodenet/ingress"
	"nodenet/ingress/webroutes"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// trusted are the clients that reach private entrypoints and routes.
var trusted = netip.MustParsePrefix("127.0.8.0/24")

// node is nodenet's ingress for a site.
type node struct {
	addr    netip.Addr
	server  *ingress.Server
	routers []api.TraefikRouter // as the dry run prints them
}

// oneCertificate is for all names.
type oneCertificate struct {
	ingress.Certificates // for challenges, which nobody sends
}

func (oneCertificate) Get(context.Context, *spec.IngressRoute, netip.Addr) (*tls.Certificate, error) {
	return certificate()
}

// startNodenet takes the labels through the daemon's controllers and health checks to its ingress.
func (s *site) startNodenet(t *testing.T, slot int) *node {
	cfg, err := config.Parse("Nodefile", strings.NewReader(s.files["Nodefile"]), config.Env{Hostname: "node1"})
	must(t, err)
	env := fake.New(t)
	env.Declare(cfg)
	result := traefik.Translate(cfg.Traefik, s.containers)
	for i, c := range s.containers {
		labels := map[string]string{"com.docker.compose.service": c.Name}
		maps.Copy(labels, result.Labels[c.ID])
		must(t, webroutes.CheckLabels("", labels))
		env.Endpoint(state.Endpoint{ID: c.ID, Namespace: spec.DefaultNamespace, Ready: true, Labels: labels,
			Addrs: []netip.Addr{endpointAddr(i)}})
	}
	routes := webroutes.New(env.Env)
	routes.Approved = cfg.Traefik.Approves
	background(t, routes.RunLabels, service.New(service.Options{Env: env.Env}).RunLabels,
		health.New(health.Options{Env: env.Env}).Run)
	eventually(t, func() error { return inForce(env.View(), result) })

	plan := new(ingress.Planner).Plan(env.View())
	plan.Trusted = []netip.Prefix{trusted}
	plan.Linger = true // it listens without routes too
	n := &node{addr: nodenetAddr(slot), routers: result.Routers}
	n.server = ingress.New(ingress.Options{Settings: ingress.Settings{HTTP: 80, HTTPS: 443}, Certificates: oneCertificate{},
		Listen: func(port uint16) (net.Listener, error) { return net.Listen("tcp", fmt.Sprint(n.addr, ":", port)) }})
	background(t, n.server.Run)
	n.server.Set(1, plan)
	must(t, n.server.Wait(t.Context(), 1))
	return n
}

// inForce returns what the cluster state still lacks of a translation. Each controller writes all its records at once.
func inForce(v *state.View, result traefik.Result) error {
	if len(result.Labels) > 0 && len(v.Ingress) == 0 {
		return fmt.Errorf("no routes for %v", result.Labels)
	}
	for _, r := range result.Routers {
		for _, route := range r.Routes {
			if !slices.ContainsFunc(v.Ingress, func(o *spec.IngressRoute) bool { return o.Key() == route.Key() }) {
				return fmt.Errorf("no route %s", route.Key())
			}
			if route.Service != "" && v.Service(spec.KeyOf(route.Service)) == nil {
				return fmt.Errorf("no service %s", route.Service)
			}
		}
	}
	for s := range v.Services() {
		for _, b := range s.Backends {
			if healthy := s.Probe == nil || s.Probe.Path != "/down"; b.Ready != healthy {
				return fmt.Errorf("a backend of %s: ready is %t", s.FullName(), b.Ready)
			}
		}
	}
	return nil
}

func (n *node) problems() (lines []string) {
	for _, r := range n.routers {
		if r.Problem != "" {
			lines = append(lines, strings.Join(r.Containers, ",")+" "+r.Name+": "+r.Problem)
		}
	}
	return lines
}
