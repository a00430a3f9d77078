package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"nodenet/internal/base/netns"
)

// EnvNodeDir names the directory with a node's Nodefile and state, in the environment of commands on that node.
const EnvNodeDir = "NODENET_LAB_NODE_DIR"

// View returns what a node ("node1"), a workload ("web" or "web.apps"),
// "outside", "router" or the router of a site ("site1") sees.
func (l *Lab) View(where string) (netns.View, error) {
	rec, err := l.read()
	if err != nil {
		return netns.View{}, err
	}
	return l.view(rec, where)
}

func (l *Lab) view(rec *record, where string) (netns.View, error) {
	path := "PATH=" + filepath.Join(l.dir, "bin") + string(os.PathListSeparator) + os.Getenv("PATH")
	v := netns.View{Hostname: where, Env: []string{path, "NODENET_LAB=" + l.Name()}}
	dir := ""
	if n, err := rec.node(where); err == nil {
		v.Netns, dir = n.Netns, n.Dir
		v.Env = append(v.Env, "NODENET_SOCKET="+n.Socket, "NODENET_NODE="+n.Name, fmt.Sprintf("NODENET_INDEX=%d", n.Index),
			EnvNodeDir+"="+n.Dir)
	} else if ns := map[string]string{"outside": nsOutside, "router": nsRouter}[where]; ns != "" {
		v.Netns = netnsPath(rec.Name, ns)
		return v, nil
	} else if _, err := rec.site(where); err == nil {
		v.Netns = netnsPath(rec.Name, where)
		return v, nil
	} else if w, err := rec.workload(where); err == nil {
		v.Netns, v.Hostname, dir = w.Netns, w.Name, w.Dir
	} else {
		return netns.View{}, err
	}
	v.Binds = map[string]string{
		"/etc/resolv.conf": filepath.Join(dir, "resolv.conf"),
		"/etc/hosts":       filepath.Join(dir, "hosts"),
	}
	return v, nil
}

// Exec runs a command with the view of a part of the lab (see View) and
// returns what it wrote on standard output. A command that fails is an
// *exec.ExitError, with what it wrote on standard error in the message.
func (l *Lab) Exec(ctx context.Context, where string, argv ...string) (string, error) {
	v, err := l.View(where)
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var out, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err = v.Start(cmd); err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		text := strings.TrimSpace(stderr.String())
		if text != "" {
			text = ": " + text
		}
		return out.String(), fmt.Errorf("on %s: %s: %w%s", where, strings.Join(argv, " "), err, text)
	}
	return out.String(), nil
}
