package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/test/repo/surface/sample"
)

// failingSSH puts an ssh into the PATH that cannot log in, and returns a function that counts its runs.
func failingSSH(t *testing.T) (logins func() int) {
	t.Helper()
	dir := t.TempDir()
	script := "#!/bin/sh\necho >>" + dir + "/log\nprintf 'Permission denied.\\r\\n' >&2\nexit 255\n"
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	t.Setenv(envSocket, "")
	t.Setenv(envHost, "")
	return func() int {
		b, _ := os.ReadFile(filepath.Join(dir, "log"))
		return len(b)
	}
}

func runLine(t *testing.T, line string) (code int, printed string) {
	var out, diag bytes.Buffer
	code = (&cli{in: strings.NewReader(""), out: &out, err: &diag}).execute(t.Context(), strings.Fields(line))
	return code, out.String() + diag.String()
}

// A command that needs more than a daemon must refuse a host, or it would act on the wrong machine.
func TestCommandsOfThisMachineRefuseAHost(t *testing.T) {
	failingSSH(t)
	t.Setenv(envHost, "ssh://admin@server:2222")
	overSocket := sample.Commands("", "")
	overSocket["ui"], overSocket["node add"], overSocket["node upgrade"] = "", "", ""
	delete(overSocket, "attach")
	delete(overSocket, "detach")
	delete(overSocket, "kubernetes manifest")
	c := &cli{}
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
		if cmd.Hidden || cmd.HasSubCommands() {
			return
		}
		_, remote := overSocket[commandName(cmd)]
		err := c.chooseDaemon(cmd)
		c.remote.close()
		if remote != (err == nil) || !remote && !strings.Contains(err.Error(), "ssh -p 2222 admin@server "+cmd.CommandPath()) {
			t.Errorf("%s: got %v; is it localOnly?", cmd.CommandPath(), err)
		}
	}
	walk(newRoot(c))
}

func TestChoiceOfDaemon(t *testing.T) {
	d := newFakeDaemon(t, sample.Answers())
	for _, tt := range []struct {
		host, socket, line string // the environment, and what is typed
		code, logins       int
		want               string
	}{
		{"", "", "status -H ssh://a", 1, 1, "Permission denied.\nnodectl: ssh://a: ssh could not log in"},
		{"ssh://a", "", "status", 1, 1, "ssh://a: "},
		{"ssh://a", "", "status --host ssh://b", 1, 1, "ssh://b: "},
		{"", d.socket, "status --host ssh://b", 1, 1, "ssh://b: "},
		{"ssh://a", "", "service add web --port 80", 1, 1, "ssh://a: "}, // two requests
		{"ssh://a", "", "version", 1, 1, "ssh://a: "},
		{"ssh://a", "", "peers --socket " + d.socket, 0, 0, "PEER"},
		{"ssh://a", d.socket, "peers --host local", 0, 0, "PEER"},
		{"ssh://a", "", "help status", 0, 0, "--all"},
		{"ssh://a", d.socket, "peers", 2, 0, "both NODENET_HOST and NODENET_SOCKET"},
		{"", d.socket, "leave --yes --host=", 2, 0, "--host is empty"},
		{"", "", "peers --host ssh://a --socket /x", 2, 0, "ssh://SERVER/x"},
		{"root@a", "", "peers", 2, 0, "NODENET_HOST: write ssh://root@a"},
		{"", d.socket, "leave --yes --node b", 2, 0, "use --host"},
		{"", d.socket, "--node b token", 2, 0, "use --host"},
		{"", d.socket, "status --node=", 2, 0, "--node is empty"},
		{"", d.socket, "status --node b --all", 2, 0, "not both"},
	} {
		logins := failingSSH(t)
		t.Setenv(envHost, tt.host)
		t.Setenv(envSocket, tt.socket)
		d.asked = nil
		code, out := runLine(t, tt.line)
		if code != tt.code || !strings.Contains(out, tt.want) || logins() != tt.logins || code != 0 && d.asked != nil {
			t.Errorf("%+v: exit status %d, %d logins, asked %q here:\n%s", tt, code, logins(), d.asked, out)
		}
	}
}

// A command that is copied from the page must not act on the machine of the browser.
func TestCommandsOfThePageNameTheHost(t *testing.T) {
	failingSSH(t)
	t.Setenv(envHost, "ssh://admin@a:2222")
	c := &cli{}
	defer c.remote.close()
	if err := c.chooseDaemon(newRoot(c)); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(c.commandWords(), " "); got != "nodectl --host ssh://admin@a:2222" {
		t.Errorf("got %q", got)
	}
}

func TestDoctorOfAHostChecksNothingHere(t *testing.T) {
	failingSSH(t)
	code, out := runLine(t, "doctor --host ssh://a -o json")
	if code != exitError || strings.Count(out, `"name"`) != 1 {
		t.Errorf("exit status %d:\n%s", code, out)
	}
}

// With --node, no request is for the node of the socket.
func TestReadersAskTheNode(t *testing.T) {
	args, root := sample.Commands("", ""), newRoot(&cli{})
	d := newFakeDaemon(t, nil)
	for name := range args {
		if cmd, _, err := root.Find(strings.Fields(name)); err != nil || !takesNode.of(cmd) {
			continue
		}
		d.asked = nil
		d.call(strings.Fields("--node b " + name + " " + args[name])...)
		if len(d.asked) == 0 || slices.ContainsFunc(d.asked, func(q string) bool {
			return !strings.HasPrefix(q, "GET "+api.PathForward+"?") || !strings.Contains(q, "node=b&")
		}) {
			t.Errorf("%s asked %q", name, d.asked)
		}
	}
}

func TestALineForEachNode(t *testing.T) {
	asked := func(name string) api.Asked { return api.Asked{Node: name, State: "alive"} }
	dead := api.Asked{Node: "c", State: "dead", Drained: 1, Code: api.CodeNoAnswer, Error: "node c does not answer"}
	older := api.Asked{Node: "d", State: "alive", Code: api.CodeOlderNode, Error: "node d is older"}
	good, warn := api.Check{Name: "kernel", Status: api.CheckOK}, api.Check{Name: "clock", Status: api.CheckWarn, Detail: "off"}
	bad := api.Check{Name: "dns", Status: api.CheckFail, Detail: "two\nlines"}
	doctor := func(list ...api.NodeChecks) (int, []string) {
		code, out, _ := newFakeDaemon(t, map[string]any{"GET " + api.PathDoctorAll: list}).call("doctor", "--all")
		return code, squeezed(out)
	}
	a := api.NodeChecks{Asked: asked("a"), Checks: []api.Check{good, warn}}
	code, got := doctor(a, api.NodeChecks{Asked: asked("b"), Checks: []api.Check{warn, bad}}, api.NodeChecks{Asked: dead},
		api.NodeChecks{Asked: older})
	want := []string{"a warn clock: off", `b FAIL dns: two\nlines (also: clock)`, "c FAIL does not answer", "d unknown is older"}
	if diff := cmp.Diff(want, got); diff != "" || code != exitError {
		t.Errorf("doctor: exit status %d\n%s", code, diff)
	}
	if code, _ := doctor(a); code != exitOK {
		t.Errorf("exit status %d for a warning", code)
	}
	if code, _ := doctor(a, api.NodeChecks{Asked: dead}); code != exitError {
		t.Errorf("exit status %d with a dead node", code)
	}

	_, out, _ := newFakeDaemon(t, map[string]any{"GET " + api.PathStatusAll: []api.NodeSummary{
		{Asked: asked("b"), Summary: &api.Summary{Nodes: 4, Alive: 3, Workloads: 7, Findings: []api.Problem{
			{Severity: api.SeverityFail, Part: "lb", Text: "x"}, {Severity: api.SeverityFail, Part: "dns", Text: "y"}}}},
		{Asked: dead}}}).call("status", "--all")
	if got := squeezed(out); len(got) != 2 || !strings.HasSuffix(got[0], "3/4 7 FAIL lb: x (and 1 more)") ||
		!strings.HasPrefix(got[1], "c dead, drained") {
		t.Errorf("status:\n%s", out)
	}
}

// squeezed returns the rows of a table, with single blanks.
func squeezed(table string) (rows []string) {
	for line := range strings.Lines(table) {
		rows = append(rows, strings.Join(strings.Fields(line), " "))
	}
	return rows[1:]
}
