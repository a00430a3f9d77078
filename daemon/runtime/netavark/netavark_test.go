package netavark

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"nodenet/api"
	"nodenet/spec"
)

// fakeDaemon has two networks, and records what it is asked.
type fakeDaemon struct {
	attached []api.AttachRequest
	detached []string
	added    []spec.Network
	err      error
}

func (d *fakeDaemon) Attach(_ context.Context, r api.AttachRequest) (api.Attachment, error) {
	d.attached = append(d.attached, r)
	at := api.Attachment{Attachment: r.Attachment, DNS: api.DNSConfig{Nameservers: []string{"10.96.0.10"}, Search: []string{"shop.svc.cluster.local", "cluster.local"}}}
	i := r.Interfaces[0]
	i.MAC = "0a:58:0a:f5:00:05"
	i.Addrs = []spec.InterfaceAddr{
		{Prefix: netip.MustParsePrefix("10.245.0.5/24"), Gateway: netip.MustParseAddr("10.245.0.1")},
		{Prefix: netip.MustParsePrefix("fd00:245::5/120")},
	}
	at.Interfaces = []spec.Interface{i}
	return at, d.err
}

func (d *fakeDaemon) Detach(_ context.Context, r api.DetachRequest) error {
	d.detached = append(d.detached, r.ID)
	return d.err
}

func (d *fakeDaemon) Networks(context.Context) ([]spec.Network, error) {
	return []spec.Network{
		{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"), Overlay: "vxlan", Bridge: "nn-pods", Masquerade: true, Namespace: "default"},
		{Name: "apps", Prefix: netip.MustParsePrefix("10.245.0.0/16"), Prefix6: netip.MustParsePrefix("fd00:245::/112"),
			Overlay: "vxlan", Bridge: "nn-apps", MTU: 1400, Namespace: "shop"},
	}, d.err
}

func (d *fakeDaemon) AddNetwork(_ context.Context, n spec.Network) (spec.Network, error) {
	d.added = append(d.added, n)
	if !n.Prefix.IsValid() {
		n.Prefix = netip.MustParsePrefix("10.200.0.0/16")
	}
	return n, d.err
}

// run returns what the plugin writes to standard output.
func run(t *testing.T, d *fakeDaemon, stdin string, env map[string]string, args ...string) (out string, exit int) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	exit = Run(append([]string{"/usr/lib/netavark/nodenet"}, args...), func(k string) string { return env[k] },
		strings.NewReader(stdin), &stdout, &stderr, func(string) Daemon { return d }, "v0.1.0")
	return strings.TrimSpace(stdout.String()), exit
}

func TestInvocation(t *testing.T) {
	for args, want := range map[string]bool{
		"/usr/lib/netavark/nodenet setup /run/netns/x": true,
		"nodenet info":        true,
		"nodenet":             false, // a CNI runtime
		"nodenet status":      false, // a person who made a link to nodectl
		"/usr/bin/nodectl up": false,
		"nodectl setup":       false,
	} {
		if got := IsInvocation(strings.Fields(args)); got != want {
			t.Errorf("%s: plugin %t, want %t", args, got, want)
		}
	}
}

func TestInfo(t *testing.T) {
	if out, exit := run(t, nil, "", nil, "info"); out != `{"api_version":"1.0.0","version":"0.1.0"}` || exit != 0 {
		t.Errorf("%s, exit code %d", out, exit)
	}
}

// TestCreate has the answers to `podman network create`; those with ! are errors.
func TestCreate(t *testing.T) {
	const head = `{"name":"NAME","id":"2f25","driver":"nodenet","created":"0001-01-01T00:00:00Z","dns_enabled":true,`
	joined := []any{map[string]any{"subnet": "10.245.0.0/16"}, map[string]any{"subnet": "fd00:245::/112"}}
	for _, tt := range []struct {
		name, asked, err string
		subnets          []any
		added            *spec.Network
	}{
		{name: "apps", asked: `"internal":false`, subnets: joined},
		{name: "apps", asked: `"subnets":[{"subnet":"10.245.0.0/16"}],"options":{"mtu":"1400","namespace":"shop"}`, subnets: joined},
		{name: "apps", asked: `"subnets":[{"subnet":"10.9.0.0/16"}]`, err: "network apps exists in the cluster, without subnet 10.9.0.0/16"},
		{name: "apps", asked: `"internal":true`, err: "without `internal`"},
		{name: "pods", asked: `"options":{"namespace":"apps"}`, err: "without namespace apps"},
		{name: "pods", asked: `"ipv6_enabled":true`, err: "without IPv6 addresses"},
		{name: "apps", asked: `"options":{"mtu":"1300"}`, err: "without `mtu 1300`"},
		{name: "new", asked: `"internal":false`, subnets: []any{map[string]any{"subnet": "10.200.0.0/16"}},
			added: &spec.Network{Name: "new", Masquerade: true, Source: "podman", Namespace: "new"}},
		{name: "new", asked: `"internal":true,"subnets":[{"subnet":"10.9.1.0/16","gateway":"10.9.0.1",` +
			`"lease_range":{"start_ip":"10.9.0.0","end_ip":"10.9.127.255"}}],"options":{"overlay":"routes"}`,
			subnets: []any{map[string]any{"subnet": "10.9.0.0/16"}},
			added: &spec.Network{Name: "new", Prefix: netip.MustParsePrefix("10.9.0.0/16"), Internal: true, Overlay: "routes", Source: "podman", Namespace: "new",
				Gateway: netip.MustParseAddr("10.9.0.1"), Exclude: []netip.Prefix{netip.MustParsePrefix("10.9.128.0/17")}}},
		{name: "new", asked: `"options":{"mut":"1300"}`, err: "network new: option mut: unknown"},
		{name: "new", asked: `"options":{"mtu":"high"}`, err: "network new: option mtu: high"},
		{name: "new", asked: `"ipam_options":{"driver":"dhcp"}`, err: "--ipam-driver dhcp"},
		{name: "new", asked: `"subnets":[{"subnet":"10.9.0.0/16"},{"subnet":"10.8.0.0/16"}]`, err: "one of each IP version"},
	} {
		d := &fakeDaemon{}
		out, exit := run(t, d, strings.Replace(head, "NAME", tt.name, 1)+tt.asked+"}", nil, "create")
		var got map[string]any
		if err := json.Unmarshal([]byte(out), &got); err != nil {
			t.Fatalf("%s %s: %v in %s", tt.name, tt.asked, err, out)
		}
		if tt.err != "" {
			if msg, _ := got["error"].(string); exit != 1 || !strings.Contains(msg, tt.err) {
				t.Errorf("%s %s: exit code %d, %s, want error %q", tt.name, tt.asked, exit, out, tt.err)
			}
			continue
		}
		want := map[string]any{"name": tt.name, "id": "2f25", "driver": "nodenet", "created": "0001-01-01T00:00:00Z",
			"subnets": tt.subnets, "network_interface": "nn-" + tt.name, "internal": strings.Contains(tt.asked, `"internal":true`),
			"ipv6_enabled": len(tt.subnets) == 2, "dns_enabled": false, "ipam_options": map[string]any{"driver": "none"},
			"options": map[string]any{"namespace": map[string]string{"apps": "shop"}[tt.name]}}
		if tt.added != nil {
			want["options"] = map[string]any{"namespace": "new"}
		}
		if diff := cmp.Diff(want, got); diff != "" || exit != 0 {
			t.Errorf("%s %s: exit code %d (-want +got)\n%s", tt.name, tt.asked, exit, diff)
		}
		if tt.added != nil != (len(d.added) == 1) {
			t.Errorf("%s %s: added %v", tt.name, tt.asked, d.added)
		} else if tt.added != nil {
			if diff := cmp.Diff(*tt.added, d.added[0], cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
				t.Errorf("%s %s: network (-want +got)\n%s", tt.name, tt.asked, diff)
			}
		}
	}
}

// asked is what Podman 5.4 sends for `podman run --name my_db --hostname foo --network
// apps:ip=10.245.0.9,alias=sql -p 8080-8081:80-81 -p 127.0.0.1:53:53/udp`.
const asked = `{"container_id":"973573458b19","container_name":"my_db","port_mappings":[
{"container_port":53,"host_ip":"127.0.0.1","host_port":53,"protocol":"udp","range":1},
{"container_port":80,"host_ip":"","host_port":8080,"protocol":"tcp","range":2}],"network":{"dns_enabled":false,
"driver":"nodenet","id":"25b4","internal":false,"ipv6_enabled":true,"name":"apps","network_interface":"nn-apps",
"options":{"namespace":"shop"},"ipam_options":{"driver":"none"},"subnets":[{"gateway":"10.245.0.1","lease_range":null,
"subnet":"10.245.0.0/16"}],"routes":null,"network_dns_servers":null},"network_options":{"aliases":["sql","973573458b19","foo"],
"interface_name":"eth0","static_ips":["10.245.0.9"],"static_mac":null,"options":null}}`

func TestSetup(t *testing.T) {
	d := &fakeDaemon{}
	out, exit := run(t, d, asked, nil, "setup", "/run/netns/x")
	want := `{"interfaces":{"eth0":{"mac_address":"0a:58:0a:f5:00:05","subnets":[` +
		`{"ipnet":"10.245.0.5/24","gateway":"10.245.0.1"},{"ipnet":"fd00:245::5/120"}]}},` +
		`"dns_server_ips":["10.96.0.10"],"dns_search_domains":["shop.svc.cluster.local","cluster.local"]}`
	if diff := cmp.Diff(want, out); diff != "" || exit != 0 {
		t.Errorf("exit code %d (-want +got)\n%s", exit, diff)
	}
	if diff := cmp.Diff([]api.AttachRequest{{
		Attachment: spec.Attachment{ID: "973573458b19", Kind: "podman", Netns: "/run/netns/x", Namespace: "shop", Name: "my-db",
			Aliases: []string{"sql", "foo"},
			Names:   []string{"my_db", "sql", "973573458b19", "foo"},
			Interfaces: []spec.Interface{{Name: "eth0", Network: "apps",
				Metric: 100, Addrs: []spec.InterfaceAddr{spec.Wanted(netip.MustParseAddr("10.245.0.9"))}}}},
		Publish: []spec.Publish{{Protocol: "udp", HostAddr: netip.MustParseAddr("127.0.0.1"), HostPort: 53, Port: 53},
			{Protocol: "tcp", HostPort: 8080, Last: 8081, Port: 80}},
	}}, d.attached, cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// TestSetupSecond: netavark connects a container to its networks in any order. The one
// with eth0 has the better default route, unless it is internal.
func TestSetupSecond(t *testing.T) {
	d := &fakeDaemon{}
	for _, other := range []*strings.Replacer{strings.NewReplacer(`"eth0"`, `"eth1"`), strings.NewReplacer(`"internal":false`, `"internal":true`)} {
		out, _ := run(t, d, other.Replace(asked), nil, "setup", "/run/netns/x")
		if both := strings.Contains(out, `"cluster.local"`); both != strings.Contains(out, `"eth0"`) {
			t.Errorf("search domains that all networks have: %s", out)
		}
	}
	if one, internal := d.attached[0].Interfaces[0].Metric, d.attached[1].Interfaces[0].Metric; one != 101 || internal != 200 {
		t.Errorf("metrics: eth1 %d, eth0 of an internal network %d", one, internal)
	}
}

func TestTeardown(t *testing.T) {
	d := &fakeDaemon{}
	for range 2 {
		if out, exit := run(t, d, asked, nil, "teardown", "/run/netns/x"); out != "" || exit != 0 {
			t.Errorf("%s, exit code %d", out, exit)
		}
		d.err = errors.New("the daemon does not run") // the end of the namespace cleans up
	}
	if diff := cmp.Diff([]string{"973573458b19/eth0", "973573458b19/eth0"}, d.detached); diff != "" {
		t.Error(diff)
	}
}

func TestErrors(t *testing.T) {
	rootless := map[string]string{"_CONTAINERS_ROOTLESS_UID": "1000"}
	for _, tt := range []struct {
		stdin, args, want string
		env               map[string]string
	}{
		{asked, "create", "rootless Podman cannot use nodenet's networks", rootless},
		{asked, "setup /run/netns/x", "rootless Podman cannot use nodenet's networks", rootless},
		{asked, "setup /run/netns/x", "no address left", nil},
		{`{"name":"apps"}`, "create", "no address left", nil},
		{asked, "setup", "no network namespace given", nil},
		{"{", "create", "read Podman's request: unexpected end", nil},
		{strings.Replace(asked, `"127.0.0.1"`, `"here"`, 1), "setup /run/netns/x", `published port 53: "here" is not an address`, nil},
		{strings.Repeat(" ", 1<<20+1), "create", "longer than", nil},
	} {
		out, exit := run(t, &fakeDaemon{err: errors.New("no address left")}, tt.stdin, tt.env, strings.Fields(tt.args)...)
		var got map[string]string
		if err := json.Unmarshal([]byte(out), &got); err != nil || exit != 1 || !strings.Contains(got["error"], tt.want) {
			t.Errorf("%s: %s, exit code %d, want error %q", tt.args, out, exit, tt.want)
		}
	}
}

func FuzzRequest(f *testing.F) {
	f.Add(asked)
	f.Add("null")
	f.Add(`{"container_id":"","network_options":{"static_ips":["::"]}}`)
	f.Fuzz(func(t *testing.T, in string) {
		run(t, &fakeDaemon{}, in, nil, "setup", "/run/netns/x")
		run(t, &fakeDaemon{}, in, nil, "create")
	})
}
