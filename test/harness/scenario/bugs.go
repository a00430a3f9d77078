package scenario

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/lab"
)

// bugSigns matches what nodectl writes only because of a bug, also if it recovers from it.
var bugSigns = regexp.MustCompile(strings.Join([]string{
	`(?m)^(WARNING: DATA RACE|panic: |fatal error: )`,
	`goroutine \d+ \[running`, // the stack of a recovered panic
	` panic=|"panic":`,        // its value, in both log formats
	`!PANIC: |\(PANIC=`,       // slog and fmt recover from panics in String methods
	`derived state was wrong|programmed services were wrong`,
}, "|"))

// firstBug returns a log from its first line that shows a bug, or "".
func firstBug(log string) string {
	at := bugSigns.FindStringIndex(log)
	if at == nil {
		return ""
	}
	rest := log[strings.LastIndexByte(log[:at[0]], '\n')+1:]
	return rest[:min(len(rest), 6000)]
}

func (s *Scenario) checkLog(source, log string) {
	if bug := firstBug(log); bug != "" {
		s.t.Errorf("%s shows a bug:\n%s", source, bug)
	}
}

// selfCheck lets a daemon compare its view and its load balancer with a full rebuild.
func (s *Scenario) selfCheck(socket string) {
	if s.t.Failed() {
		return // the test may have left the daemon frozen
	}
	if err := requestSelfCheck(socket); err != nil {
		s.t.Errorf("self-check of the daemon at %s: %v", socket, err)
	}
}

// requestSelfCheck accepts a daemon that has stopped, or does so during the request, as after `nodectl leave`.
// If that one has found a difference, its log shows it.
func requestSelfCheck(socket string) error {
	ctx, cancel := context.WithTimeout(context.Background(), slowed(patience))
	defer cancel()
	client := api.NewClient(socket)
	defer client.Close()
	_, err := api.Post[api.Empty](ctx, client, api.PathSelfCheck, api.Empty{})
	olderRelease := api.CodeOf(err) == api.CodeNotFound
	if err == nil || olderRelease || api.IsDown(err) || isClosed(socket) {
		return nil
	}
	return err
}

func isClosed(socket string) bool {
	conn, err := net.Dial("unix", socket)
	if err == nil {
		conn.Close()
	}
	return api.IsDown(err)
}

// CheckBooted fails the test for a bug in the nodenet units of a booted system. It takes the PID of its systemd,
// and a function that runs a script there.
func (s *Scenario) CheckBooted(name, pid string, run func(script string) (string, error)) {
	socket := "/proc/" + pid + "/root/run/nodenet/nodectl.sock"
	s.selfCheck(socket)
	// A pattern for --unit is an error if nothing matches it.
	journal, err := run("journalctl --sync; journalctl --all --no-pager -o cat --identifier nodectl")
	if err != nil {
		s.t.Errorf("read the journal of %s: %v", name, err)
	}
	if _, err := os.Stat(socket); err == nil && !strings.Contains(journal, "msg") {
		s.t.Errorf("a daemon runs on %s, but the journal lacks its log: %s", name, journal)
	}
	s.checkLog("the journal of "+name, journal)
}

// CheckLabs runs the self-check of each daemon, and opens the logs. The end of the scenario does so too, and reads them
// once the daemons have stopped. Only a test that takes a lab down itself must call it first.
func (s *Scenario) CheckLabs() {
	logs := glob(s.dir + "/*.log") // of daemons that a script has started
	for _, n := range s.allNodes() {
		s.selfCheck(n.Socket)
		logs = append(logs, glob(n.Log())...) // a node that never ran has none
	}
	for _, path := range logs {
		log, err := os.Open(path)
		if err != nil {
			s.t.Error(err)
			continue
		}
		s.logs = append(s.logs, log)
	}
}

// allNodes returns the nodes of the scenario's lab, and of those that its commands have brought up.
func (s *Scenario) allNodes() (all []*lab.Node) {
	var dirs []string
	if s.before != nil { // the other labs of a Part belong to other subtests
		dirs = glob(lab.DefaultRoot + "/*")
	}
	if s.Lab != nil && !slices.Contains(dirs, s.Lab.Dir()) {
		dirs = append(dirs, glob(s.Lab.Dir())...)
	}
	for _, dir := range dirs {
		l, err := lab.Open(filepath.Split(dir))
		if err != nil {
			s.t.Error(err)
			continue
		}
		nodes, err := l.Nodes()
		if err != nil {
			s.t.Error(err)
		}
		all = append(all, nodes...)
	}
	return all
}

func glob(pattern string) []string {
	paths, _ := filepath.Glob(pattern) // fails only for a malformed pattern
	return paths
}

// checkLogs reads the logs that CheckLabs opened, and the output of background commands.
func (s *Scenario) checkLogs() {
	for _, log := range s.logs {
		text, err := io.ReadAll(log)
		if err != nil {
			s.t.Error(err)
		}
		s.checkLog(log.Name(), string(text))
		log.Close()
	}
	for _, p := range s.started {
		if strings.Contains(p.Cmdline, "nodectl") {
			s.checkLog(p.Cmdline, p.Output())
		}
	}
}
