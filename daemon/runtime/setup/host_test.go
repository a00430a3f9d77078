package setup

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
)

// server is a Host whose Docker writes its PID file when it starts.
type server struct {
	t          *testing.T
	root       string
	restarts   int
	integrated bool
	ufw        bool
	rules      []string // of ufw
	dockerds   []Dockerd
	users      []string // of the resolver

	setupReason string

	refusal, failure, daemonErr error
}

func (h *server) SetupReason() string { return h.setupReason }

func (h *server) Dockerds() []Dockerd { return h.dockerds }

func (h *server) ResolverUsers(string) ([]string, error) { return h.users, nil }

func (h *server) ChangeDocker(c DockerChange, r *Runtime) error {
	if h.refusal != nil {
		return h.refusal
	}
	if err := c.Write(); err != nil {
		return err
	}
	switch {
	case h.failure != nil:
		return errors.Join(h.failure, c.Revert())
	case !c.Restart:
		return nil
	case c.DryRun:
		r.Changes = append(r.Changes, "would restart Docker")
		return nil
	}
	h.restarts++
	r.Changes = append(r.Changes, "restarted Docker")
	write(h.t, h.root+dockerPIDFile, "1")
	return os.Chtimes(h.root+dockerPIDFile, time.Time{}, time.Now().Add(time.Minute))
}

func (h *server) ListFirewalls() ([]api.Firewall, error) {
	return []api.Firewall{{Name: "docker", Found: true, On: h.integrated}, {Name: "ufw", Found: h.ufw}}, h.daemonErr
}

func (h *server) UFW(args ...string) (string, error) {
	rule := "ufw " + strings.Join(args[1:], " ")
	switch args[0] {
	case "status":
		if h.ufw {
			return "Status: active\n", nil
		}
	case "prepend":
		h.rules = append(h.rules, rule)
	case "delete":
		h.rules = slices.DeleteFunc(h.rules, func(r string) bool { return strings.HasPrefix(r, rule) })
	}
	return strings.Join(h.rules, "\n"), nil
}

func (h *server) ChangeFirewalls(q api.FirewallRequest) error {
	if h.daemonErr == nil && !q.DryRun {
		h.integrated = !q.Remove
	}
	return h.daemonErr
}

func dockerServer(t *testing.T) (Options, *server, func(func(Options) ([]Runtime, error), Options, ...string)) {
	o := machine(t, map[string]string{"/usr/bin/dockerd": "", "/usr/sbin/ufw": "", dockerPIDFile: "1"})
	h := &server{t: t, root: o.Root}
	o.Host = h
	return o, h, func(call func(Options) ([]Runtime, error), o Options, want ...string) {
		t.Helper()
		if diff := cmp.Diff(append([]string{}, want...), results(t, call, o)["Docker"]); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

const (
	created     = "created /etc/docker/daemon.json"
	removed     = "removed /etc/docker/daemon.json"
	integrated  = "integrated Docker's firewall"
	restored    = "restored /etc/docker/daemon.json"
	ruleCreated = "created the rule of ufw for DNS queries to 10.96.0.10"
	ruleRemoved = "removed the rule of ufw for DNS queries to 10.96.0.10"
	ufwNote     = "note: if ufw drops forwarded packets, run: nodectl firewall integrate ufw"
)

func TestDockerIsRestartedOnceAndOnlyOnRequest(t *testing.T) {
	o, h, want := dockerServer(t)
	restart := o
	restart.Restart = true
	dry := restart
	dry.DryRun = true

	want(Setup, dry, "would create /etc/docker/daemon.json", "would restart Docker", "would integrate Docker's firewall")
	if h.integrated {
		t.Error("a dry run has changed the firewall")
	}
	want(Setup, o, created, integrated)
	want(Setup, restart, "restarted Docker") // for the change of the call before
	want(Setup, restart)
	if h.restarts != 1 || !h.integrated {
		t.Errorf("%d restarts, integrated: %t", h.restarts, h.integrated)
	}
	want(Undo, restart, removed, "restarted Docker")
}

func TestUndoKeepsTheFirewallForContainersThatJoin(t *testing.T) {
	o, h, want := dockerServer(t)
	want(Setup, o, created, integrated)
	want(Undo, o, removed)
	if !h.integrated {
		t.Error("Docker's firewall is no longer integrated")
	}
}

func TestSkipDocker(t *testing.T) {
	o, h, want := dockerServer(t)
	h.dockerds = []Dockerd{{}}
	write(t, o.Root+daemonJSON, "{ an edit that is not finished")
	before := tree(t, o.Root)
	o.SkipDocker = true
	want(Setup, o, integrated)
	h.setupReason = "it is old"
	want(Setup, o, "note: it is old")
	if diff := cmp.Diff(before, tree(t, o.Root)); diff != "" {
		t.Errorf("files (-before +after):\n%s", diff)
	}
}

func TestDockerUsesTheResolverFromItsRestartOn(t *testing.T) {
	o, _, _ := dockerServer(t)
	want := func(when string, uses bool) {
		t.Helper()
		if got := DockerUses(o.Root, o.DNS); got != uses {
			t.Errorf("%s: %t", when, got)
		}
	}
	want("before the setup", false)
	results(t, Setup, o)
	want("before the restart", false)
	o.Restart = true
	results(t, Setup, o)
	want("after the restart", true)
	if err := os.Chtimes(o.Root+daemonJSON, time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	want("after another edit", true)
}

func TestFirewallsThatAreLeftGetANote(t *testing.T) {
	o, h, want := dockerServer(t)
	h.daemonErr = fs.ErrNotExist
	want(Setup, o, created, "note: Docker's firewall may drop packets between nodes. Run this command again when "+
		"this is solved: file does not exist")
	h.daemonErr, h.ufw = nil, true
	want(Setup, o, ruleCreated, integrated, ufwNote)
	want(Setup, o, ufwNote)
	h.daemonErr = fs.ErrNotExist
	want(Undo, o, removed, ruleRemoved)
}

func TestTheRuleStaysWhileContainersNeedIt(t *testing.T) {
	o, h, want := dockerServer(t)
	h.ufw, h.users = true, []string{"app"}
	want(Setup, o, created, ruleCreated, integrated, ufwNote)
	want(Undo, o, removed, "note: these containers use nodenet's DNS until they are restarted: app",
		"note: the rule of ufw for DNS queries to 10.96.0.10 stays while the daemon runs, for containers on nodenet's networks")
	h.daemonErr = fs.ErrNotExist
	want(Undo, o, ruleRemoved)
	if len(h.rules) > 0 {
		t.Errorf("rules: %q", h.rules)
	}
}

func TestTheOperatorsRuleStays(t *testing.T) {
	o, h, want := dockerServer(t)
	h.ufw, h.rules = true, []string{"ufw allow to 10.96.0.10 port 53"}
	want(Setup, o, created, integrated, ufwNote)
	want(Undo, o, removed)
}

func TestAFailureLeavesTheFilesAsTheyWere(t *testing.T) {
	const mine = `{"debug": true}`
	for name, tt := range map[string]struct {
		refusal, failure error
		file             string
		earlier          bool // a call without a restart has written the file
		want             []string
	}{
		"refusal":  {refusal: errors.New("no"), file: mine, want: []string{"error: no"}},
		"new file": {failure: errors.New("broke"), want: []string{created, ruleCreated, ruleRemoved, removed, "error: broke"}},
		"own file": {failure: errors.New("broke"), file: mine,
			want: []string{"changed /etc/docker/daemon.json", ruleCreated, ruleRemoved, restored, "error: broke"}},
		"unread file": {failure: errors.New("broke"), file: mine, earlier: true,
			want: []string{ruleCreated, ruleRemoved, restored, "error: broke"}},
	} {
		t.Run(name, func(t *testing.T) {
			o, h, want := dockerServer(t)
			write(t, o.Root+"/etc/nodenet/Nodefile", "")
			if tt.file != "" {
				write(t, o.Root+daemonJSON, tt.file)
			}
			before := tree(t, o.Root)
			if tt.earlier {
				results(t, Setup, o)
			}
			h.refusal, h.failure = tt.refusal, tt.failure
			h.ufw, o.Restart = true, true
			want(Setup, o, tt.want...)
			if diff := cmp.Diff(before, tree(t, o.Root)); diff != "" || len(h.rules) > 0 {
				t.Errorf("rules %q, files (-before +after):\n%s", h.rules, diff)
			}
		})
	}
}

func TestDockersRealPaths(t *testing.T) {
	rootless := Dockerd{PID: 9, Rootless: true}
	const note = "note: rootless Docker (pid 9) is left as it is: its containers cannot use nodenet's networks"
	for name, tt := range map[string]struct {
		files   map[string]string
		running []Dockerd
		want    []string
	}{
		"stopped snap": {files: map[string]string{"/snap/bin/docker": "-> /usr/bin/snap"},
			want: []string{"error: " + errSnap.Error()}},
		"snap beside the package": {files: map[string]string{"/usr/bin/dockerd": ""},
			running: []Dockerd{{Program: "/snap/docker/3265/bin/dockerd"}}, want: []string{"error: " + errSnap.Error()}},
		"program elsewhere": {running: []Dockerd{{Program: "/opt/docker/dockerd", Args: []string{"--config-file", daemonJSON}}},
			want: []string{created, integrated}},
		"file elsewhere": {running: []Dockerd{{PID: 7, Args: []string{"dockerd", "--config-file=/srv/docker.json"}}},
			want: []string{"error: the command line of pid 7 gives dockerd the option --config-file, so " + daemonJSON +
				" is not used: add --dns 10.96.0.10 there"}},
		"file elsewhere, with the option": {
			running: []Dockerd{{Args: []string{"--config-file=/srv/docker.json", "--dns", "10.96.0.10"}}},
			want:    []string{integrated}},
		"only rootless": {files: map[string]string{"/usr/bin/dockerd": ""}, running: []Dockerd{rootless}, want: []string{note}},
		"also rootless": {running: []Dockerd{rootless, {}}, want: []string{created, integrated, note}},
	} {
		t.Run(name, func(t *testing.T) {
			o := machine(t, tt.files)
			o.Host = &server{t: t, root: o.Root, dockerds: tt.running}
			if diff := cmp.Diff(tt.want, results(t, Setup, o)["Docker"]); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
