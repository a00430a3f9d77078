package space

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

const (
	dbPolicy    = "policy db.shop {\n select app=db\n ingress {\n  port 5432\n }\n}\n"
	otherPolicy = "policy db.shop {\n select app=db\n ingress {\n  port 22\n }\n}\n"
	openSite    = "ingress shop.example.com web\n"
	openAdmin   = "ingress shop.example.com/admin web\n"
	admin       = "ingress shop.example.com/admin web {\n private\n}\n"
	login       = "ingress shop.example.com/admin web {\n forward_auth auth/check\n}\n"
	openService = "service web {\n port 80\n select app=web\n nodeport\n}\n"
	restricted  = "service web {\n port 80\n select app=web\n nodeport\n source 192.0.2.0/24\n}\n"
)

func parse(t *testing.T, nodefile string) *config.Config {
	t.Helper()
	cfg, err := config.Parse("", strings.NewReader(nodefile), config.Env{Hostname: "node"})
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// declaredBy returns the objects of a text as records with a source.
func declaredBy(t *testing.T, source, text string) (ops []state.Op) {
	t.Helper()
	class := state.Owner
	if source == spec.FromCommand {
		class = state.Cluster
	}
	cfg := parse(t, text)
	for _, p := range cfg.Policies {
		p.Source = source
		ops = append(ops, state.Put(class, state.KindPolicy, p.Key(), p))
	}
	for _, s := range cfg.Services {
		s.Source = source
		ops = append(ops, state.Put(class, state.KindService, s.Key(), s))
	}
	for _, r := range cfg.Ingress {
		r.Source = source
		ops = append(ops, state.Put(class, state.KindIngress, r.Key(), r))
	}
	return ops
}

// deadPeer adds node2, which is dead.
func deadPeer(t *testing.T, env *fake.Env, nodefile, labels string) {
	t.Helper()
	node := state.Node{Name: "node2", Advertise: netip.MustParseAddr("192.0.2.9")}
	id := env.Peer(node, parse(t, nodefile), declaredBy(t, spec.FromLabel, labels)...)
	env.Store.SetLiveness(map[state.NodeID]state.Live{id: {State: state.Dead}})
}

// inForce lists the objects of the view with their sources.
func inForce(v *state.View) string {
	var list []string
	for _, p := range v.Policies {
		list = append(list, "policy "+p.Source)
	}
	for s := range v.Services() {
		list = append(list, "service "+s.Source)
	}
	for _, r := range v.Ingress {
		closed := map[bool]string{true: " closed"}[r.Service == state.ClosedService]
		list = append(list, r.Path+" "+r.Source+closed)
	}
	return strings.Join(list, ", ")
}

func forget(t *testing.T, sp *Space, q api.ForgetRequest, drop ...string) (*api.Forgotten, error) {
	q.Node = "node2"
	q.Force = true
	return sp.Forget(api.WithDrop(t.Context(), drop...), q)
}

func TestProtectionsOutliveTheirNode(t *testing.T) {
	for name, tt := range map[string]struct {
		nodefile, labels string // of the lost node
		otherLabels      string
		stored           string
		kept, want       string
		evict            bool
	}{
		"a policy":         {nodefile: dbPolicy, kept: "policy db.shop", want: "policy kept"},
		"an eviction":      {nodefile: dbPolicy, evict: true, kept: "policy db.shop", want: "policy kept"},
		"a stored twin":    {nodefile: dbPolicy, stored: dbPolicy, want: "policy command"},
		"nothing closed":   {nodefile: openSite + openService},
		"a private route":  {nodefile: admin + openSite, kept: "ingress shop.example.com/admin", want: "/admin kept"},
		"over open labels": {nodefile: admin, otherLabels: openAdmin, kept: "ingress shop.example.com/admin", want: "/admin kept"},
		"a source":         {nodefile: restricted, otherLabels: openService, kept: "service web.default", want: "service kept"},
		"labels alone":     {labels: admin + restricted},
		"labels beside a wider route": {labels: admin, stored: openSite, kept: "ingress shop.example.com/admin",
			want: "/ command, /admin kept closed"},
		"labels beside a wildcard": {labels: login, stored: "ingress *.example.com web\n",
			kept: "ingress shop.example.com/admin", want: "/ command, /admin kept closed"},
		"labels beside another host": {labels: admin, stored: "ingress blog.example.com web\n", want: "/ command"},
		"labels over open labels": {labels: admin, otherLabels: openAdmin, kept: "ingress shop.example.com/admin",
			want: "/admin kept closed"},
		"labels with a replica": {labels: admin, otherLabels: admin, stored: openSite, want: "/ command, /admin label"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env, sp := newSpace(t)
			deadPeer(t, env, tt.nodefile, tt.labels)
			env.Put(append(declaredBy(t, spec.FromLabel, tt.otherLabels), declaredBy(t, spec.FromCommand, tt.stored)...)...)
			f, err := forget(t, sp, api.ForgetRequest{Evict: tt.evict})
			if err != nil {
				t.Fatal(err)
			}
			env.Put(sp.releases(env.Store.Snapshot())...)
			if got := inForce(env.View()); got != tt.want || strings.Join(f.Kept, ", ") != tt.kept {
				t.Errorf("in force: %q, kept %q; want %q and %q", got, f.Kept, tt.want, tt.kept)
			}
		})
	}
}

func TestForgetRefusesALoss(t *testing.T) {
	env, sp := newSpace(t)
	deadPeer(t, env, dbPolicy+admin+restricted, "")
	env.Put(declaredBy(t, spec.FromCommand, otherPolicy+openAdmin+openService)...)
	for _, q := range []api.ForgetRequest{{}, {Evict: true}} {
		_, err := forget(t, sp, q, "private")
		if fake.Code(err) != api.CodeProtected || !strings.HasSuffix(err.Error(), "--drop ingress,source,private") {
			t.Errorf("%+v: %v", q, err)
		}
	}
	if got := inForce(env.View()); got != "policy nodefile, service nodefile, /admin nodefile" {
		t.Errorf("while the node is dead: %s", got)
	}
	if _, err := forget(t, sp, api.ForgetRequest{}, "private", "ingress", "source"); err != nil {
		t.Fatal(err)
	}
	if got := inForce(env.View()); got != "policy command, service command, /admin command" {
		t.Errorf("after the loss was named: %s", got)
	}
}

// A copy ends when a node declares the object as closed as it was, and only then.
func TestCopiesAreReleased(t *testing.T) {
	env, sp := newSpace(t)
	deadPeer(t, env, dbPolicy+restricted, login)
	env.Put(declaredBy(t, spec.FromCommand, openSite)...)
	if _, err := forget(t, sp, api.ForgetRequest{}); err != nil {
		t.Fatal(err)
	}
	declareAndRemove := func(nodefile, labels string) string {
		ops := append(declaredBy(t, spec.FromNodefile, nodefile), declaredBy(t, spec.FromLabel, labels)...)
		env.Put(ops...)
		env.Put(sp.releases(env.Store.Snapshot())...)
		for _, op := range ops {
			env.Put(state.Del(op.Class, op.Kind, op.Key))
		}
		return inForce(env.View())
	}
	const allKept = "policy kept, service kept, / command, /admin kept closed"
	if got := declareAndRemove(otherPolicy, openService+admin); got != allKept {
		t.Errorf("after more open declarations: %s", got)
	}
	sp.leaving.Store(true)
	if got := declareAndRemove(dbPolicy, restricted+login); got != allKept {
		t.Errorf("after the declarations of a node that leaves: %s", got)
	}
	sp.stay()
	if got := declareAndRemove(dbPolicy, restricted+login); got != "/ command" {
		t.Errorf("after the same declarations: %s", got)
	}
	if f, err := forget(t, sp, api.ForgetRequest{}); err != nil || inForce(env.View()) != "/ command" {
		t.Errorf("the repeated command: %+v, %v", f, err)
	}
}

// Two nodes with the same Nodefile may leave at the same time.
func TestCopyBehindAnotherNodefile(t *testing.T) {
	env, _ := newSpace(t)
	deadPeer(t, env, dbPolicy, "")
	env.Put(declaredBy(t, spec.FromNodefile, dbPolicy)...)
	h, err := handOver(t.Context(), env.Store.Snapshot(), env.Self)
	if err != nil || len(h.copies) != 1 || len(h.kept) != 0 {
		t.Errorf("%+v, %v; want a copy that is not announced", h, err)
	}
}

func TestReplacementWithAnotherNodefile(t *testing.T) {
	for lost, want := range map[bool][]string{true: {"shop/db"}, false: nil} {
		env, sp := newSpace(t)
		sp.stateLost = lost
		env.Put(declaredBy(t, spec.FromNodefile, dbPolicy+admin)...)
		err := sp.Resume(t.Context(), func(kind state.Kind, _ string) bool { return kind == state.KindIngress })
		copies := map[string]bool{}
		for r := range env.Store.Snapshot().Declarations() {
			copies[r.ID.Key] = true
		}
		if got := slices.Sorted(maps.Keys(copies)); err != nil || !slices.Equal(got, want) {
			t.Errorf("state lost: %v: copies %v, %v; want %v", lost, got, err, want)
		}
	}
}
