package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/rules"
	"nodenet/daemon/runtime/dnsstandby"
	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/runtime/setup"
	"nodenet/dns/plugin/forward"
	"nodenet/ingress/process"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/systemd"
	"nodenet/internal/state"
	"nodenet/spec"
)

// DNSStandbySocket is in the RuntimeDirectory of the standby's unit.
const DNSStandbySocket = "/run/nodenet-dns-standby/daemon.sock"

// standbySocketBeside is that of a standby without the unit.
func standbySocketBeside(control string) string {
	return filepath.Join(filepath.Dir(control), "dns-standby.sock")
}

// openDNSStandby comes before the DNS server and Docker's proxies, which take their sockets from it. Without the unit,
// only Docker's containers get a standby: they would otherwise lose even Docker's own names with the daemon.
func (n *Node) openDNSStandby() {
	ranges := n.Config.ServiceRange
	isUnit := n.sockets != nil && n.Config.Node.Socket == config.DefaultSocket
	o := dnsstandby.Options{
		Socket:   standbySocketBeside(n.Config.Node.Socket),
		View:     func() *state.View { return n.dns.View() },
		Applied:  func() <-chan struct{} { return n.dns.Changed() },
		Changed:  func() { reconcile.Wake(n.taken) },
		Settings: (&standbySettings{n: n}).of,
		Wanted: func(v *state.View) bool {
			if !isUnit {
				return len(n.docker.Sandboxes()) > 0
			}
			for e := range v.EndpointsOf(v.Self) {
				if dnsstandby.IsClient(v, e) && e.Kind != state.EndpointDevice {
					return true
				}
			}
			return false
		},
	}
	if n.sockets != nil {
		o.Manager = n.sockets
	}
	o.Start = func(ctx context.Context) error { return startStandbyAt(ctx, o.Socket) }
	if isUnit {
		o.Socket = DNSStandbySocket
		o.Resolvers = []netip.Addr{ranges.DNS, spec.Twin(ranges.Prefix, ranges.Prefix6, ranges.DNS)}
		o.Start = func(ctx context.Context) error { return systemd.Do(ctx, "restart", dnsstandby.Unit) }
	}
	n.dnsStandby = dnsstandby.Open(o)
	n.leaveDNS = sync.OnceValue(n.handOverDNS)
}

// startStandbyAt starts a standby without the unit, and waits until it listens.
func startStandbyAt(ctx context.Context, socket string) error {
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := startDetached("dns-standby", "--listen", socket); err != nil {
		return fmt.Errorf("run `nodectl dns-standby`: %w", err)
	}
	for backoff.Sleep(ctx, 10*time.Millisecond) {
		if _, err := os.Stat(socket); err == nil {
			break
		}
	}
	return nil
}

// standbySettings derives those of the standby, for one caller at a time.
type standbySettings struct {
	n *Node

	read              time.Time // the next two, from files
	servers, ofDocker []netip.Addr
}

func (s *standbySettings) of(v *state.View) dnsstandby.Settings {
	n := s.n
	resolver := n.Config.ServiceRange.DNS
	if time.Since(s.read) > reconcile.Poll {
		s.read = time.Now()
		s.servers = slices.DeleteFunc(forward.HostNameservers(), func(a netip.Addr) bool { return a == resolver })
		all := setup.DockerDNS("/")
		s.ofDocker = nil
		if at := slices.Index(all, resolver); at >= 0 {
			s.ofDocker = all[at+1:]
		}
	}
	settings := dnsstandby.Settings{Outline: n.dns.Outline(), Self: string(v.Self), Resolver: resolver,
		Peers: rules.AllFallbackAddrs(v), Servers: s.servers, OfDocker: s.ofDocker,
		Sandboxes: map[string]dnsstandby.Sandbox{}}
	settings.Clients, settings.Partial = dnsstandby.ClientsOf(v, n.dns)
	settings.Namespaces = []string{spec.DefaultNamespace}
	for i := range v.Networks {
		settings.Namespaces = append(settings.Namespaces, v.Networks[i].Namespace)
	}
	containers := n.docker.Joined()
	for _, id := range n.docker.Sandboxes() {
		sandbox := dnsstandby.Sandbox{Address: containers.Address(id), Policed: containers.Policed(id)}
		client, isClient := settings.Clients[sandbox.Address]
		if !isClient {
			sandbox.Address = netip.Addr{} // a guest gets only what Docker has
		}
		if facts, _ := containers.Facts(id); facts != nil {
			sandbox.Facts = new(*facts)
			sandbox.Facts.Names = nil
			sandbox.Facts.Rev = 0
			sandbox.Facts.Unlisted = slices.Compact(slices.Sorted(slices.Values(slices.Concat(facts.Unlisted, client.Networks))))
		}
		settings.Sandboxes[id] = sandbox
	}
	return settings
}

// handOverDNS ends the heartbeats for the standby, and reports whether it or the next daemon reads the sockets.
func (n *Node) handOverDNS() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	restarts := n.sockets != nil && !systemd.Stops(ctx, unit)
	return n.dnsStandby.Leave(!restarts) || restarts
}

// keeperOf returns the sockets of a component that the standby shares.
func (n *Node) keeperOf(prefix, part string) *fdstore.Sockets {
	return fdstore.New(n.dnsStandby.Store(), prefix, n.Log.With("part", part))
}

// quitDNSStandby ends the standby that the daemon of a control socket has left, and returns a line if there was one.
func quitDNSStandby(control string) (done []string, _ error) {
	sockets := []string{standbySocketBeside(control)}
	if control == config.DefaultSocket {
		sockets = append(sockets, DNSStandbySocket)
	}
	for _, socket := range sockets {
		ended, err := dnsstandby.Quit(socket)
		if err != nil {
			return done, fmt.Errorf("stop the DNS standby: %w: run `systemctl stop %s`", err, dnsstandby.Unit)
		}
		if ended {
			done = append(done, "stop the DNS standby")
		}
	}
	return done, nil
}

// ServeDNSStandby is the standby's process. probe is for process.ThisProgram.
func ServeDNSStandby(logs io.Writer, socket string, probe ...string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	program, err := process.ThisProgram(probe...)
	if err != nil {
		return err
	}
	syscall.Umask(0o077) // the socket gives access to the network namespaces of containers
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return fmt.Errorf("%w: the daemon starts this command, by %s", err, dnsstandby.Unit)
	}
	log := slog.New(slog.NewTextHandler(logs, nil))
	standby := dnsstandby.Process{Log: log, Program: program}
	manager, err := fdstore.OpenSystemd(log)
	if err != nil {
		return err
	}
	if manager != nil {
		defer manager.Close()
		standby.Manager = manager
	}
	go func() { _ = runTrim(ctx, nil) }() // it has no error
	go func() {
		if err := notify(ctx, log, func() (string, bool) { return "", true }, func() bool { return false }); err != nil {
			log.Error("service manager not notified", "err", err)
		}
	}()
	standby.Run(ctx, ln)
	return nil
}

// ReleaseContainerDNS returns Docker's containers to its resolver after the standby has ended, unless the daemon runs.
func ReleaseContainerDNS() error {
	ctx := context.Background()
	hasCrashed := os.Getenv("SERVICE_RESULT") != "success"
	if hasCrashed && !systemd.Stops(ctx, dnsstandby.Unit) || systemd.Restarts(ctx, dnsstandby.Unit) {
		return nil // systemd starts the next one
	}
	c, err := net.DialTimeout("unix", config.DefaultSocket, time.Second)
	if err == nil {
		return c.Close()
	}
	if !api.IsDown(err) {
		return nil // it is busy
	}
	return docker.ReleaseNames()
}
