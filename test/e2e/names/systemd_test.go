package names

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// container is a booted Debian without a runtime.
type container struct {
	*servers.Server
	s *scenario.Scenario
	t *testing.T
}

// nameSockets are the inodes of the sockets that listen on port 53, by protocol
// and address.
func (c *container) nameSockets() map[string][]string {
	c.t.Helper()
	out := map[string][]string{}
	for proto, flag := range map[string]string{"udp": "-u", "tcp": "-t"} {
		for line := range strings.Lines(c.RunTools("ss -Hnale " + flag + " 'sport = :53'")) {
			var addr, inode string
			for _, f := range strings.Fields(line) {
				if strings.HasSuffix(f, ":53") {
					addr = f
				}
				if n, ok := strings.CutPrefix(f, "ino:"); ok {
					inode = n
				}
			}
			if addr != "" && inode != "" && inode != "0" {
				out[proto+" "+addr] = append(out[proto+" "+addr], inode)
			}
		}
	}
	for _, inodes := range out {
		slices.Sort(inodes)
	}
	return out
}

// program is the inode of the file that the daemon runs, and its PID.
func (c *container) program() (inode, pid string) {
	c.t.Helper()
	f := strings.Fields(c.Run("pid=$(systemctl show -p MainPID --value nodenet); stat -Lc %i /proc/$pid/exe; echo $pid"))
	return f[0], f[1]
}

// TestSystemd: the units as they are packaged, under a real systemd. Sockets stay
// with systemd while the daemon is restarted, replaced and killed, no query is
// lost, a connection by a port published on loopback goes on, and workloads stay.
func TestSystemd(t *testing.T) {
	s := scenario.New(t)
	lan := servers.BootBare(s)
	nodectl := strings.TrimSpace(s.Run(scenario.Machine, "which nodectl"))
	const units = "../../../packaging/systemd/"
	for from, to := range map[string]string{nodectl: "nodectl", units + "nodenet.service": "nodenet.service",
		units + "nodenet-workload@.service": "nodenet-workload@.service", units + entry + ".service": entry + ".unit"} {
		lan.Put(to, from)
	}
	// Another file with the same program: it is about which file runs.
	s.Shell(scenario.Machine, "cd "+lan.Share+"; cp nodectl newer; printf newer >>newer")
	const nodefile = "network pods 10.244.0.0/16 {\n    block 24\n}\nservices 10.96.0.0/12\n"
	must(t, os.WriteFile(filepath.Join(lan.Share, "Nodefile"), []byte(nodefile), 0o644))

	c := &container{Server: lan.Servers[0], s: s, t: t}
	c.Run(`install -D -m 755 /share/nodectl /usr/bin/nodectl
		install -m 644 /share/*.service /etc/systemd/system
		install -D -m 644 /share/Nodefile /etc/nodenet/Nodefile
		systemctl daemon-reload
		nodectl init
		systemctl start nodenet
		nodectl service add web --vip 10.96.1.1 --port 80
		nodectl publish add 127.0.0.1:8700 192.168.1.11:7000`)
	worker := startWorkload(s, c)
	inside := c.Netns()
	echoes(t, inside, "192.168.1.11:7000")

	load := newPerf(t, s, "nsenter --net="+inside, "10.96.0.10",
		"web.default.svc.cluster.local A", "none.default.svc.cluster.local A", "1.1.96.10.in-addr.arpa PTR")
	s.Eventually("the name is answered", soon, func() error {
		if out := c.RunTools("dig +short +tries=1 +time=1 @10.96.0.10 web.default.svc.cluster.local"); out != "10.96.1.1" {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	sockets := c.nameSockets()
	for _, name := range []string{"udp 10.96.0.10:53", "tcp 10.96.0.10:53", "udp 192.168.1.11:53"} {
		if len(sockets[name]) == 0 {
			t.Errorf("nothing listens on %s: %v", name, sockets)
		}
	}
	for _, tt := range []struct {
		name   string
		script string
		newer  bool
		lost   int  // at most
		ends   bool // the connection by loopback
	}{
		{name: "restart", script: "systemctl restart nodenet"},
		// As a package manager replaces a program that runs.
		{name: "upgrade", script: "cp /share/newer /usr/bin/nodectl.new; mv /usr/bin/nodectl.new /usr/bin/nodectl; systemctl restart nodenet", newer: true},
		// A process that is killed takes along what it had read and not answered:
		// one batch of each socket at most.
		{name: "kill -9", lost: 64, ends: true, script: `pid=$(systemctl show -p MainPID --value nodenet)
			systemctl kill --kill-whom=main -s KILL nodenet
			until [ "$(systemctl is-active nodenet)" = active ] && [ "$(systemctl show -p MainPID --value nodenet)" != "$pid" ]; do sleep 0.1; done`},
	} {
		file, pid := c.program()
		busy := newTalk(t, s, inside, "127.0.0.1:8700")
		busy.goesOn("before " + tt.name)
		if tt.ends {
			// A killed daemon cannot enlarge its queues. All questions must fit into one, which holds about 2500,
			// however long the start takes.
			load.rate = 500
		}
		lost := load.under(tt.name, func() { c.Run(tt.script) })
		if lost > tt.lost {
			t.Errorf("%s: %d queries were lost, want %d at most", tt.name, lost, tt.lost)
		}
		if tt.ends {
			busy.ends(tt.name)
		} else {
			busy.finish(tt.name)
		}
		s.Eventually("the sockets are those from before "+tt.name, soon, func() error {
			if d := cmp.Diff(sockets, c.nameSockets()); d != "" {
				return fmt.Errorf("-before +after:\n%s", d)
			}
			return nil
		})
		newFile, newPID := c.program()
		if newPID == pid {
			t.Errorf("%s: the daemon has not been started again", tt.name)
		}
		if (newFile != file) != tt.newer {
			t.Errorf("%s: the daemon runs file %s, before %s", tt.name, newFile, file)
		}
	}
	web := newSite(c)
	web.inDaemon()
	web.inOwnUnit()
	endWorkload(s, c, worker)
	if t.Failed() {
		t.Log(c.Try("systemctl status nodenet; journalctl --no-pager -n 100 -u 'nodenet*'"))
	}
	web.shutDown()
}

const getWorkload = "nodectl lab get http://192.168.1.11:8080/"

// startWorkload starts a program with the template unit and returns its PID.
func startWorkload(s *scenario.Scenario, c *container) string {
	c.Run(`systemd-analyze verify --man=no nodenet-workload@web.service
		install -d /etc/nodenet/workloads /etc/systemd/system/nodenet-workload@web.service.d
		printf '%s\n' '[Service]' 'User=daemon' > /etc/systemd/system/nodenet-workload@web.service.d/override.conf
		systemctl daemon-reload
		printf '%s\n' 'COMMAND=/usr/bin/nodectl lab serve --name "the web" --port 80' 'ATTACH=--label app=web --publish 8080:80' > /etc/nodenet/workloads/web
		systemctl enable --now nodenet-workload@web`)
	s.Eventually("the workload answers", soon, func() error {
		out, err := c.Try(getWorkload)
		if err == nil && !strings.Contains(out, "the web") {
			err = errors.New(out)
		}
		return err
	})
	s.Want(c.Run("dir=/proc/$(systemctl show -p MainPID --value nodenet-workload@web); stat -c %U $dir; cat $dir/root/etc/resolv.conf"),
		`^daemon\nnameserver 10\.96\.0\.10`)
	return c.Run("systemctl show -p MainPID --value nodenet-workload@web")
}

// endWorkload checks that the workload outlived the daemon, comes back after its
// own end, and leaves nothing behind when it is stopped.
func endWorkload(s *scenario.Scenario, c *container, pid string) {
	if now := c.Run("systemctl show -p MainPID --value nodenet-workload@web"); now != pid {
		s.T().Errorf("the workload was restarted with the daemon: PID %s, before %s", now, pid)
	}
	c.Run("systemctl kill -s KILL nodenet-workload@web")
	s.Eventually("the workload is back", soon, func() error {
		if now, err := c.Try("systemctl show -p MainPID --value nodenet-workload@web"); err != nil || strings.TrimSpace(now) == pid {
			return fmt.Errorf("%w: PID %s", err, now)
		}
		_, err := c.Try(getWorkload)
		return err
	})
	c.Run("systemctl stop nodenet-workload@web")
	c.Until(`list=$(nodectl endpoints); ! echo "$list" | grep web`)
}
