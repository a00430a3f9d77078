package servers

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"nodenet/test/harness/scenario"
)

// Reader types the commands of a page into servers.
type Reader struct {
	lan   *LAN
	Steps []scenario.Step // not typed yet
}

// Read returns a reader at the top of a page. The path is relative to the module.
func (l *LAN) Read(path string) *Reader {
	l.t.Helper()
	return &Reader{lan: l, Steps: scenario.Transcript(l.t, path)}
}

// Follow types the commands of the next section, which must have this heading.
func (r *Reader) Follow(section string) {
	t := r.lan.t
	t.Helper()
	if len(r.Steps) == 0 || r.Steps[0].Section != section {
		t.Fatalf("the page does not go on with the section %q, but with %+v", section, r.Steps[:min(1, len(r.Steps))])
	}
	for len(r.Steps) > 0 && r.Steps[0].Section == section {
		r.do(r.Steps[0])
		r.Steps = r.Steps[1:]
	}
}

// do writes a file to all servers, or types a command. One whose output the page shows is repeated until it has it.
func (r *Reader) do(step scenario.Step) {
	r.lan.t.Helper()
	command := step.Command
	switch {
	case step.File != "":
		r.lan.Each("cat >" + step.File + " <<'END'\n" + step.Content + "END")
		return
	case step.Where == "all" && step.Output == "":
		r.lan.Each(command)
		return
	}
	for _, srv := range r.servers(step.Where) {
		switch {
		case command == "reboot":
			srv.Reboot()
		case strings.HasPrefix(command, "nodectl node add") && step.Output != "":
			r.lan.s.Want(srv.Run(AtTerminal(command)), step.Patterns()...)
		case step.Output == "":
			srv.Run(command)
		default:
			r.lan.s.Eventually(srv.Name+"# "+command, Soon, func() error { return shows(srv, step) })
		}
	}
}

func (r *Reader) servers(prompt string) []*Server {
	if prompt == "all" || prompt == "each" {
		return r.lan.Servers
	}
	i := slices.IndexFunc(r.lan.Servers, func(srv *Server) bool { return srv.Name == prompt })
	if i < 0 {
		r.lan.t.Fatalf("the prompt %s# names no server", prompt)
	}
	return r.lan.Servers[i : i+1]
}

func shows(srv *Server, step scenario.Step) error {
	out, err := srv.Try(step.Command)
	if err != nil {
		return err
	}
	for _, p := range step.Patterns() {
		if !regexp.MustCompile("(?m)" + p).MatchString(out) {
			return fmt.Errorf("the page shows:\n%sbut it prints:\n%s", step.Output, out)
		}
	}
	return nil
}
