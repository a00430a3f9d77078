package versions

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"nodenet/internal/base/filestamp"
	"nodenet/internal/health"
	"nodenet/spec/word"
)

// outdated has a command of nodectl as its subject. `node upgrade` looks for it, and for the subject web-entry.
var outdated = health.Warning("process-outdated")

// Processes finds the processes that still run a nodectl which an upgrade has replaced. It lists the host's processes
// once for each installed file, since only a new file makes more of them outdated. It is safe for concurrent use.
//
// The other programs need no check: the runtime plugin ends with each request, and `nodectl exec` becomes the workload.
type Processes struct {
	program string // where nodectl is installed

	mu     sync.Mutex
	listed filestamp.Stamp // of the program at the last listing
	found  []int
}

// NewProcesses returns the Processes of the file that this process was started from.
func NewProcesses() *Processes {
	program, _ := os.Executable() // it fails only without /proc, where no process can be found
	return &Processes{program: program}
}

// Status has one problem for each command that outdated processes run.
func (p *Processes) Status() (r health.Report) {
	byCommand := map[string][]string{}
	for _, pid := range p.outdated() {
		if command, ok := commandOf(pid); ok {
			byCommand[command] = append(byCommand[command], strconv.Itoa(pid))
		}
	}
	_, daemonToo := byCommand["run"]
	for _, command := range slices.Sorted(maps.Keys(byCommand)) {
		pids := byCommand[command]
		what, fix := describe(command, pids[0], daemonToo)
		r.Add(outdated, command, fmt.Sprintf("%s (PID %s) still runs the previous %s", what, word.List(pids, 3), p.program), fix)
	}
	return r
}

// describe names a process, and says how to replace it.
func describe(command, pid string, daemonToo bool) (what, fix string) {
	const restartDaemon = "run `systemctl daemon-reload && systemctl restart nodenet`"
	switch command {
	case "run":
		return "the daemon", restartDaemon
	case "web-entry":
		if daemonToo { // the ingress follows the next daemon
			return "the ingress", restartDaemon
		}
		return "the ingress", "it ends with its last request, or at once with `systemctl kill -s INT nodenet-web-entry`"
	case "dns-standby":
		return "the DNS standby", restartDaemon
	case "wireguard":
		return "WireGuard", "run `kill " + pid + "`: encrypted traffic pauses until the daemon has started it again"
	case "table-guard":
		return "the guard of the BGP table", "run `kill " + pid + "`: the routes stay, and the daemon starts it again"
	case "uplink-guard":
		return "the guard of an unconfirmed uplink", "run `nodectl confirm` to keep the uplink"
	case "ui":
		return "`nodectl ui`", "restart `nodectl ui`: `systemctl status " + pid + "` shows its unit or session"
	case "stdio":
		return "the session of a remote client", "restart the command that uses this node with --host"
	}
	return "a command", "restart the command that `systemctl status " + pid + "` shows"
}

// commandOf returns a command that describe knows, or "other". Everyone can read the status, so it shows no arguments.
// The result is false for the upgrade itself, and for a process that has ended.
func commandOf(pid int) (string, bool) {
	line, _ := os.ReadFile(procFile(pid, "cmdline")) // empty: it has ended
	if len(line) == 0 || strings.Contains(string(line), "\x00node\x00upgrade\x00") {
		return "", false
	}
	if pid == os.Getpid() {
		return "run", true
	}
	for _, arg := range strings.Split(string(line), "\x00")[1:] {
		if slices.Contains([]string{"web-entry", "dns-standby", "wireguard", "table-guard", "uplink-guard", "ui", "stdio"}, arg) {
			return arg, true
		}
	}
	return "other", true
}

func (p *Processes) outdated() []int {
	installed, err := os.Stat(p.program)
	if err != nil { // it is being replaced, or was removed: nothing could be restarted
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if stamp := filestamp.From(installed); stamp != p.listed {
		pids, err := allProcesses()
		if err != nil {
			return nil // the next call lists them again
		}
		p.listed = stamp
		p.found = pids
	}
	p.found = slices.DeleteFunc(p.found, func(pid int) bool { return !p.isOutdated(pid, installed) })
	return slices.Clone(p.found)
}

// isOutdated reports whether a process was started from the program's path, and runs another file than is there now.
func (p *Processes) isOutdated(pid int, installed os.FileInfo) bool {
	// The kernel appends " (deleted)". Installers may have renamed the file first, as to nodectl.old or nodectl~.
	path, _ := os.Readlink(procFile(pid, "exe")) // empty: a kernel thread, or it has ended
	suffix, ok := strings.CutPrefix(path, p.program)
	if !ok || suffix != "" && !strings.ContainsAny(suffix[:1], " .;~") {
		return false
	}
	// A container has its own file at that path.
	if seen, err := os.Stat(procFile(pid, "root", p.program)); err != nil || !os.SameFile(seen, installed) {
		return false
	}
	runs, err := os.Stat(procFile(pid, "exe"))
	return err == nil && !os.SameFile(runs, installed)
}

func allProcesses() (pids []int, _ error) {
	entries, err := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	return pids, err
}

func procFile(pid int, names ...string) string {
	return filepath.Join("/proc", strconv.Itoa(pid), filepath.Join(names...))
}
