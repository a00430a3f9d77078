package apply_test

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

const password = "user ann:" + hash

func block(head string, lines ...string) string {
	return head + " {\n" + strings.Join(lines, "\n") + "\n}\n"
}

// add stores the one object of a text as its command does.
func (c *cluster) add(ctx context.Context, text string) (err error) {
	q := c.request("", "", text)
	switch o := q.Objects; {
	case len(o.Ingress) > 0:
		_, err = c.routes.Add(ctx, o.Ingress[0])
	case len(o.Services) > 0:
		_, err = c.services.Add(ctx, o.Services[0])
	case len(o.Policies) > 0:
		_, err = c.policies.Add(ctx, o.Policies[0])
	case len(o.Networks) > 0:
		q.KeepProtections = true
		_, err = c.Apply(ctx, q)
	default:
		_, err = c.Command(ctx, o, nil)
	}
	return err
}

// replacements are objects before and after, with the flag that the change needs.
var replacements = map[string]struct{ before, after, drop string }{
	"password":  {block("ingress a.example web", password), block("ingress a.example web", "compress"), "user"},
	"allowlist": {block("ingress a.example web", "client 192.0.2.0/24", password), block("ingress a.example web", password), "client"},
	"private":   {block("ingress a.example web", "private", password), "ingress a.example other\n", "private,user"},
	"login": {block("ingress a.example web", "forward_auth sso/auth", "auth_header X-User"), "ingress a.example web\n",
		"forward-auth"},
	"vouched header": {block("ingress a.example web", "forward_auth sso/auth", "auth_header X-User"),
		block("ingress a.example web", "forward_auth sso/auth"), "auth-header"},
	"path below a password":  {block("ingress a.example web", password), "ingress a.example/upload web\n", "user"},
	"corrected service":      {block("ingress a.example web", password) + "ingress a.example/up wbe\n", "ingress a.example/up web\n", "user"},
	"rule for everyone":      {block("policy db", "deny ingress"), block("policy db", "ingress"), "ingress"},
	"name below a wildcard":  {block("ingress *.a.example/admin web", password), "ingress b.a.example web\n", "user"},
	"name beside all names":  {block("ingress /admin web", password), "ingress a.example web\n", "user"},
	"condition beside login": {block("ingress a.example web", password), block("ingress a.example@img web", "match_path png$"), "user"},
	"shorter prefix": {block("ingress a.example/admin web", password, "string_prefix") + "ingress a.example web\n",
		block("ingress a.example/admin web", password), "user"},
	"source":         {svc("web", "nodeport", "source 192.0.2.0/24"), svc("web", "nodeport"), "source"},
	"node addresses": {svc("web", "nodeport", "nodeport_addresses 192.0.2.0/24"), svc("web", "nodeport"), "node-port-addresses"},
	"direction":      {block("policy db", "deny ingress egress"), block("policy db", "deny ingress"), "egress"},
	"internal":       {block("network db", "internal"), "network db\n", "internal"},
	"public list": {block("dns_blocklist ads", "source https://ads.example/a", "public_only"),
		block("dns_blocklist ads", "source https://ads.example/a"), "public-only"},
	"rebinding": {block("dns_options cluster", "rebind_protection"), block("dns_options cluster", "allow_bypass"),
		"rebind-protection"},

	"other setting":        {block("ingress a.example web", "compress", "rate_limit 1/s"), "ingress a.example web\n", ""},
	"other clients":        {block("ingress a.example web", "client 192.0.2.0/25"), block("ingress a.example web", "client 192.0.2.0/24"), ""},
	"private by its name":  {block("ingress a.home.arpa web", "private"), "ingress a.home.arpa web\n", ""},
	"path to another one":  {block("ingress a.example web", password), "ingress a.example/oauth2 sso\n", ""},
	"path with a password": {block("ingress a.example web", password), block("ingress a.example/upload web", password), ""},
	"open already":         {block("ingress a.example web", password) + "ingress a.example/pub web\n", "ingress a.example/pub/x web\n", ""},
	"closed by another": {block("policy all", "deny egress") + block("policy db", "select app=db", "deny ingress egress"),
		block("policy db", "select app=db", "deny ingress"), ""},
	"corrected selector": {block("policy db", "select app=bd", "deny ingress"), block("policy db", "select app=db", "deny ingress"), ""},
}

func TestCommandsKeepProtections(t *testing.T) {
	for name, tt := range replacements {
		t.Run(name, func(t *testing.T) {
			c := open(t)
			_, err := c.Apply(t.Context(), c.request("", "", tt.before))
			c.must(err)
			if tt.drop == "" {
				c.must(c.add(t.Context(), tt.after))
				return
			}
			rev := c.rev()
			err = c.add(api.WithDrop(t.Context(), "compress"), tt.after)
			if fake.Code(err) != api.CodeProtected || !strings.HasSuffix(err.Error(), "--drop "+tt.drop) || c.rev() != rev {
				t.Fatalf("%v, %d writes, want a refusal for %s", err, c.rev()-rev, tt.drop)
			}
			c.must(c.add(api.WithDrop(t.Context(), strings.Split(tt.drop, ",")...), tt.after))
			if c.rev() == rev {
				t.Error("nothing was written")
			}
		})
	}
}

func TestFilesMarkLostProtections(t *testing.T) {
	for name, tt := range replacements {
		t.Run(name, func(t *testing.T) {
			c := open(t)
			_, err := c.Apply(t.Context(), c.request("f", "", tt.before))
			c.must(err)
			done, err := c.Apply(t.Context(), c.request("f", "", tt.after))
			c.must(err)
			var marked []string
			for _, l := range done.Lapses {
				marked = append(marked, l.Settings...)
			}
			if got := spec.FlagName(strings.Join(marked, ",")); got != tt.drop {
				t.Errorf("marked %q, want %q", got, tt.drop)
			}
		})
	}
}

func TestStatedLossesNeedNoFlag(t *testing.T) {
	c, ctx := open(t), t.Context()
	c.must(c.add(ctx, block("ingress a.example web", "private")))
	c.must(c.add(ctx, block("ingress a.example web", "public")))
	c.must(c.add(ctx, block("ingress a.example/admin web", password)))
	c.must(c.routes.Remove(ctx, "a.example/admin"))
	c.must(c.add(ctx, denial))
	c.must(c.policies.Remove(ctx, "db"))

	c.apply("f", "", denial, "add policy db.default")
	c.warns(c.apply("f", "prune force", "", "remove policy db.default"), "policy db.default: no longer closes ingress")
}

func TestSelectorKeepsItsWorkloads(t *testing.T) {
	c := open(t)
	c.Endpoint(state.Endpoint{ID: "1", Name: "db-1", Namespace: "default", Network: "pods", Kind: state.EndpointCNI,
		Labels: map[string]string{"app": "db"}, Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}})
	c.must(c.add(t.Context(), denial))
	err := c.add(t.Context(), block("policy db", "select app=cache", "deny ingress"))
	if fake.Code(err) != api.CodeProtected || !strings.Contains(err.Error(), "no longer selects db-1") {
		t.Error(err)
	}
}

func TestFileLacksProtectionOfOthers(t *testing.T) {
	const open1 = "ingress a.example web\n"
	for name, protect := range map[string]func(*cluster){
		"later command": func(c *cluster) {
			c.apply("f", "", open1, "add ingress a.example")
			c.must(c.add(t.Context(), block("ingress a.example web", password)))
		},
		"earlier command": func(c *cluster) { c.must(c.add(t.Context(), block("ingress a.example web", password))) },
		"other file":      func(c *cluster) { c.apply("g", "", block("ingress a.example web", password), "add ingress a.example") },
		"label": func(c *cluster) {
			r := c.request("", "", block("ingress a.example web", password)).Objects.Ingress[0]
			r.Source = spec.FromLabel
			c.Put(state.Put(state.Owner, state.KindIngress, r.Key(), r))
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := open(t)
			protect(c)
			q := c.request("f", "adopt force", open1)
			shown, err := c.Diff(t.Context(), q)
			c.must(err)
			_, err = c.Apply(t.Context(), q)
			if fake.Code(err) != api.CodeProtected || shown.Refusal == "" || len(c.View().Ingress[0].Users) == 0 {
				t.Fatalf("apply: %v; diff: %q", err, shown.Refusal)
			}
			_, err = c.Apply(api.WithDrop(t.Context(), "user"), q)
			if err != nil || len(c.View().Ingress[0].Users) > 0 {
				t.Errorf("with --drop: %v", err)
			}
		})
	}
}

func TestMinorityRewritesNothing(t *testing.T) {
	for _, flags := range []string{"", "adopt"} {
		bubble.Test(t, func(t *testing.T) {
			const public = "ingress a.example web\n"
			most, few := split(t, file(public))
			few.minority = "this node reaches only 1 of 3 nodes"
			most.run(file(block("ingress a.example web", "private")))
			few.run(func(c *cluster) error {
				done, err := c.Apply(t.Context(), c.request("shop"+flags, flags, public+"name new.example 192.0.2.1\n"))
				if flags == "" {
					c.warns(done, "unchanged objects are not written again")
				}
				return err
			})
			heal(most, few)
			for _, c := range []*cluster{most, few} {
				if v := c.View(); !v.Ingress[0].Private || len(v.Names) != 1 {
					t.Errorf("flags %q:\n%s", flags, c.export())
				}
			}
		})
	}
}

func TestNodefileYieldsToProtections(t *testing.T) {
	c := open(t)
	stored := block("ingress a.example web", password) + svc("web", "nodeport", "source 192.0.2.0/24") +
		block("policy db", "deny ingress egress")
	_, err := c.Apply(t.Context(), c.request("f", "", stored))
	c.must(err)
	c.nodefile("ingress a.example web\n" + svc("web", "nodeport") + block("policy db", "deny ingress"))
	v := c.View()
	if len(v.Ingress[0].Users) == 0 || len(v.Service("default/web").Sources) == 0 || !v.Policies[0].DenyEgress {
		t.Errorf("the Nodefile has opened something: %+v", v.Conflicts)
	}
	if len(v.Conflicts) != 3 {
		t.Errorf("conflicts: %+v", v.Conflicts)
	}
}

func TestSet(t *testing.T) {
	route := []string{"private", password, "client 192.0.2.0/24"}
	service := []string{"port 80 nodeport 30080", "backend 192.0.2.1", "source 192.0.2.0/24", "check http /ok {\ninterval 5s\n}"}
	set := func(name, text string) spec.Edit { return spec.Edit{Set: map[string]string{name: text}} }
	drop := func(name string) spec.Edit { return spec.Edit{Drop: []string{name}} }
	with := func(lines []string, i int, line string) []string {
		return slices.Replace(slices.Clone(lines), i, i+1, line)
	}
	for name, tt := range map[string]struct {
		head         string
		before, want []string
		edit         spec.Edit
		err          string
	}{
		"flag":     {head: "ingress", before: route, edit: set("compress", "true"), want: append(route[:3:3], "compress")},
		"list":     {head: "ingress", before: route, edit: set("client", "10.0.0.0/8"), want: with(route, 2, "client 10.0.0.0/8")},
		"public":   {head: "ingress", before: route, edit: set("public", "true"), want: with(route, 0, "public")},
		"flag off": {head: "ingress", before: route, edit: set("private", "false"), want: route[1:]},
		"drop":     {head: "ingress", before: route, edit: drop("client"), want: route[:2]},
		"login": {head: "ingress", before: []string{"log", "forward_auth sso/auth", "auth_header X-User", "auth_login /in"},
			edit: drop("forward-auth"), want: []string{"log"}},
		"typo":            {head: "ingress", before: route, edit: drop("usr"), err: "did you mean user"},
		"bad value":       {head: "ingress", before: route, edit: set("timeout", "x"), err: "timeout"},
		"port":            {head: "service", before: service, edit: set("port", "80:8080"), want: with(service, 0, "port 80:8080 nodeport 30080")},
		"node port":       {head: "service", before: service, edit: set("node-port", "30081"), want: with(service, 0, "port 80 nodeport 30081")},
		"backends":        {head: "service", before: service, edit: set("backend", "192.0.2.2"), want: with(service, 1, "backend 192.0.2.2")},
		"whole check":     {head: "service", before: service, edit: set("check", "tcp"), want: with(service, 3, "check tcp")},
		"line of a check": {head: "service", before: service, edit: set("check-interval", "9s"), want: with(service, 3, "check http /ok {\ninterval 9s\n}")},
		"no check":        {head: "service", before: service[:3], edit: set("check-interval", "9s"), err: "check-interval without check"},
		"source":          {head: "service", before: service, edit: drop("source"), want: with(service, 2, "")},
	} {
		t.Run(name, func(t *testing.T) {
			c, twin := open(t), open(t)
			head := map[string]string{"ingress": "ingress a.example web", "service": "service web"}[tt.head]
			c.must(c.add(t.Context(), block(head, tt.before...)))
			var err error
			if tt.head == "ingress" {
				_, err = c.routes.Set(t.Context(), api.IngressEdit{Name: "a.example", Edit: tt.edit})
			} else {
				_, err = c.services.Set(t.Context(), api.ServiceEdit{Name: "web", Edit: tt.edit})
			}
			if tt.err != "" {
				if fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), tt.err) {
					t.Errorf("%v, want %q", err, tt.err)
				}
				return
			}
			c.must(err)
			twin.must(twin.add(t.Context(), block(head, tt.want...)))
			if got, want := c.export(), twin.export(); got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
		})
	}
}

func TestPassThroughSkipsNoProtection(t *testing.T) {
	admin, passing := block("ingress a.example/admin web", password), block("ingress a.example web", "pass_through")
	for _, order := range [][2]string{{admin, passing}, {passing, admin}} {
		c := open(t)
		c.must(c.add(t.Context(), order[0]))
		if err := c.add(t.Context(), order[1]); fake.Code(err) != api.CodeExists {
			t.Errorf("the second command: %v", err)
		}
		_, err := c.Apply(t.Context(), c.request("", "", order[1]))
		c.must(err)
		if v := c.View(); len(v.Ingress) != 1 || v.Ingress[0].PassThrough || len(v.Conflicts) != 1 {
			t.Errorf("after a file: %d routes, conflicts %+v", len(v.Ingress), v.Conflicts)
		}
	}
}

func TestFormerMemberLocksNothing(t *testing.T) {
	c := open(t)
	texts := []string{block("ingress a.example web", password), svc("web", "nodeport 30080", "source 192.0.2.0/24"), denial}
	cfg, err := config.Parse("", strings.NewReader(strings.Join(texts, "")), config.Env{Hostname: "node2"})
	c.must(err)
	id := c.Peer(state.Node{Name: "node2", Advertise: netip.MustParseAddr("192.0.2.9")}, cfg)
	if err := c.add(t.Context(), texts[0]); fake.Code(err) != api.CodeReadOnly {
		t.Fatalf("while it is a member: %v", err)
	}
	c.Put(state.Put(state.Cluster, state.KindForgotten, string(id),
		state.Forgotten{By: c.Self, At: 1, Epoch: c.Store.Snapshot().EpochOf(id), Name: "node2"}))
	for _, text := range texts {
		c.must(c.add(t.Context(), text))
	}
}
