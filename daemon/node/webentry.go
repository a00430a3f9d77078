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
	"strings"
	"syscall"
	"time"

	"nodenet/daemon/controller/floating"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/ingress"
	"nodenet/ingress/process"
	"nodenet/internal/base/systemd"
)

// webEntrySocket is in the RuntimeDirectory of the entry's unit.
const webEntrySocket = "/run/nodenet-web-entry/daemon.sock"

// ingressSockets is the prefix of the ingress's sockets in systemd's store.
const ingressSockets = "ingress-"

// newWebEntry makes the entry, which runs in its own unit if the daemon does and that unit is installed.
func (n *Node) newWebEntry(o ingress.Options) *process.Entry {
	_, logJSON := n.Log.Handler().(*slog.JSONHandler)
	level := slog.LevelDebug
	for level < slog.LevelError && !n.Log.Enabled(context.Background(), level) {
		level++
	}
	n.closeFormerPorts(o.Settings)
	o.Listen = func(port uint16) (net.Listener, error) {
		if err := n.ports.CheckIngress(port); err != nil {
			return nil, err
		}
		return ingress.Listen(port)
	}
	return process.New(process.Options{Options: o, LogLevel: level, LogJSON: logJSON,
		Drain: time.Duration(n.Config.Node.IngressDrain), Socket: webEntrySocket, Owner: filepath.Clean(n.dir),
		Addrs: func() []netip.Addr {
			h := n.host.now()
			return slices.DeleteFunc(
				slices.Concat([]netip.Addr{h.Advertise, h.Underlay}, h.Reachable, n.Config.Node.IngressAddresses),
				func(a netip.Addr) bool { return !a.IsValid() })
		},
		Managed: func(ctx context.Context) bool {
			return n.sockets != nil && systemd.MainPID(ctx, unit) == os.Getpid() && systemd.Loaded(ctx, process.Unit)
		},
		Start: func(ctx context.Context) error { return systemd.Do(ctx, "start", process.Unit) },
	})
}

// closeFormerPorts closes the inherited sockets of ports that the Nodefile no longer gives the ingress, so that another
// proxy can start right after the restart.
func (n *Node) closeFormerPorts(s ingress.Settings) {
	if n.sockets == nil {
		return
	}
	for _, kept := range n.sockets.Left() {
		name, ok := strings.CutPrefix(kept, ingressSockets)
		if !ok || name == ingress.SocketName(s.HTTP) || name == ingress.SocketName(s.HTTPS) {
			continue
		}
		if err := errors.Join(n.sockets.Take(kept).Close(), n.sockets.Drop(kept)); err != nil {
			n.Log.Warn("former port of the ingress is not closed", "socket", name, "err", err)
		}
	}
}

// ingressHas reports whether the ingress's own process holds a socket.
func ingressHas(inode uint32) bool { return sockets.CommandHas("web-entry", inode) }

// hasIngress reports whether this node's ingress is on, and no other program or service has its ports.
func (n *Node) hasIngress() bool {
	st, _ := n.ingress.Status()
	return !n.Config.Node.Ingress.Off && !slices.ContainsFunc(st.Problems, ingress.IsPortClosed)
}

// checkIngress is the health check of the shared address. It sends nothing to another program's port.
func (n *Node) checkIngress(ctx context.Context) error {
	ports := n.Config.Node.Ingress
	if err := n.ports.CheckIngress(ports.HTTP, ports.HTTPS); err != nil {
		return fmt.Errorf("its port is %w", err)
	}
	return floating.Ask(ctx, ports, n.gossip.Slack())
}

// quitWebEntry ends the entry that the daemon of a state directory has left, and returns a line if there was one.
func quitWebEntry(ctx context.Context, dir string) ([]string, error) {
	ended, err := process.Quit(ctx, webEntrySocket, filepath.Clean(dir))
	if err != nil {
		return nil, fmt.Errorf("stop the ingress: %w: run `systemctl stop %s`", err, process.Unit)
	}
	if !ended {
		return nil, nil
	}
	return []string{"stop the ingress"}, nil
}

// ServeWebEntry is the entry's process. SIGTERM lets it finish its requests. A second one, or SIGINT, ends that wait.
// probe is for process.ThisProgram.
func ServeWebEntry(logs io.Writer, probe ...string) error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	defer signal.Stop(signals)
	program, err := process.ThisProgram(probe...)
	if err != nil {
		return err
	}
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: webEntrySocket})
	if err != nil {
		return fmt.Errorf("%w: the daemon starts this command, by %s", err, process.Unit)
	}
	p := process.NewProcess(logs, program)
	p.WebUI = webUIHandler()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		for told := false; ; told = true {
			select {
			case s := <-signals:
				if p.Finish(); told || s == os.Interrupt {
					p.Quit()
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	log := slog.New(slog.NewTextHandler(logs, nil))
	go func() { _ = runTrim(ctx, nil) }() // it has no error
	go func() {
		if err := notify(ctx, log, func() (string, bool) { return "", true }, p.Finishes); err != nil {
			log.Error("service manager not notified", "err", err)
		}
	}()
	p.Run(ln)
	return nil
}
