package cni

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/version"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
	"nodenet/spec/word"
)

// fakeDaemon records what it is asked and answers with one attachment.
type fakeDaemon struct {
	socket    string
	attached  []api.AttachRequest
	detached  []api.DetachRequest
	checked   []api.DetachRequest
	status    api.Status
	endpoints []api.Endpoint
	err       error
	dual      bool // the network has an IPv6 prefix
}

func (d *fakeDaemon) attachment(r api.AttachRequest) api.Attachment {
	at := api.Attachment{
		Attachment: r.Attachment,
		DNS:        api.DNSConfig{Nameservers: []string{"10.96.0.10"}, Search: []string{"default.svc.cluster.local"}, Options: []string{"ndots:5"}},
	}
	i := r.Interfaces[0]
	add := func(addr, gateway, route string) {
		gw := netip.MustParseAddr(gateway)
		i.Addrs = append(i.Addrs, spec.InterfaceAddr{Prefix: netip.MustParsePrefix(addr), Gateway: gw})
		if !i.NoDefaultRoute {
			i.Routes = append(i.Routes, spec.Route{Prefix: netip.MustParsePrefix(route), Via: gw})
		}
	}
	i.Addrs = nil
	add("10.22.0.5/16", "10.22.0.1", "0.0.0.0/0")
	if d.dual {
		add("2001:db8:22::5/112", "2001:db8:22::1", "::/0")
	}
	if i.Mode == "" {
		i.Mode, i.MAC, i.HostIf, i.HostMAC = spec.ModeBridge, "0a:58:0a:16:00:05", "nn0a160005", "0a:58:00:00:00:01"
		i.Bridge, i.BridgeMAC, i.MTU = "cni0", "0a:58:0a:16:00:01", 1450
	}
	at.Interfaces = []spec.Interface{i}
	return at
}

func (d *fakeDaemon) Attach(_ context.Context, r api.AttachRequest) (api.Attachment, error) {
	d.attached = append(d.attached, r)
	return d.attachment(r), d.err
}

func (d *fakeDaemon) Detach(_ context.Context, r api.DetachRequest) error {
	d.detached = append(d.detached, r)
	return d.err
}

func (d *fakeDaemon) Check(_ context.Context, r api.DetachRequest) (api.Attachment, error) {
	d.checked = append(d.checked, r)
	return d.attachment(api.AttachRequest{Attachment: spec.Attachment{Interfaces: make([]spec.Interface, 1)}}), d.err
}

func (d *fakeDaemon) Status(context.Context) (api.Status, error)        { return d.status, d.err }
func (d *fakeDaemon) Endpoints(context.Context) ([]api.Endpoint, error) { return d.endpoints, d.err }

var _ Daemon = (*api.Client)(nil)

// call runs the plugin as a runtime does.
type call struct {
	argv0 string // default nodenet
	verb  string
	env   map[string]string
	conf  string
}

func (c call) run(t testing.TB, d *fakeDaemon) (stdout string, exit int) {
	t.Helper()
	vars := map[string]string{"CNI_COMMAND": c.verb, "CNI_CONTAINERID": "0123456789abcdef", "CNI_NETNS": "/var/run/netns/test-pod",
		"CNI_IFNAME": "eth0", "CNI_PATH": "/opt/cni/bin"}
	for k, v := range c.env {
		vars[k] = v
	}
	argv0 := c.argv0
	if argv0 == "" {
		argv0 = "/opt/cni/bin/nodenet"
	}
	var out, log bytes.Buffer
	exit = Run(argv0, func(k string) string { return vars[k] }, strings.NewReader(c.conf), &out, &log,
		func(socket string) Daemon { d.socket = socket; return d }, "1.2.3")
	return out.String(), exit
}

// conf makes a configuration with a version.
func conf(version, rest string) string {
	return `{"cniVersion": "` + version + `", "name": "mynet", ` + rest + `}`
}

const (
	nodenetConf = `"type": "nodenet", "network": "pods"`
	// The bridge configuration of the CNI exercises.
	bridgeConf = `"type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": true,
		"ipam": {"type": "host-local", "subnet": "10.22.0.0/16", "routes": [{"dst": "0.0.0.0/0"}]}`
)

// TestGolden compares results, in every version, with files. To make them
// anew: UPDATE_GOLDEN=1 go test ./daemon/runtime/cni, then read the difference.
func TestGolden(t *testing.T) {
	prev := `"prevResult": {"interfaces": [{"name": "up0"}], "ips": [{"address": "192.0.2.9/24", "interface": 0}], "dns": {}}`
	tests := []struct {
		name string
		call call
	}{
		{"dual-chained-1.1.0", call{verb: cmdAdd, conf: conf("1.1.0", nodenetConf+", "+prev)}},
		{"chained-1.1.0", call{verb: cmdAdd, conf: conf("1.1.0", nodenetConf+", "+prev)}},
		{"dns-1.0.0", call{verb: cmdAdd, conf: conf("1.0.0", bridgeConf+`, "dns": {"nameservers": ["192.0.2.53"], "domain": "lan"}`)}},
		{"noroute-1.0.0", call{verb: cmdAdd, conf: conf("1.0.0", `"type": "bridge", "isGateway": true, "ipam": {"type": "host-local", "subnet": "10.22.0.0/16"}`)}},
	}
	for _, v := range versions {
		tests = append(tests,
			struct {
				name string
				call call
			}{"nodenet-" + v, call{verb: cmdAdd, conf: conf(v, nodenetConf)}},
			struct {
				name string
				call call
			}{"dual-" + v, call{verb: cmdAdd, conf: conf(v, nodenetConf)}},
			struct {
				name string
				call call
			}{"bridge-" + v, call{argv0: "bridge", verb: cmdAdd, conf: conf(v, bridgeConf)}},
			struct {
				name string
				call call
			}{"host-local-" + v, call{argv0: "/opt/cni/bin/host-local", verb: cmdAdd, conf: conf(v, bridgeConf)}},
			struct {
				name string
				call call
			}{"error-" + v, call{verb: cmdAdd, conf: conf(v, `"type": "nodenet", "vlan": 7`)}},
			struct {
				name string
				call call
			}{"version-" + v, call{verb: cmdVersion, conf: `{"cniVersion": "` + v + `"}`}})
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, exit := tt.call.run(t, &fakeDaemon{dual: strings.HasPrefix(tt.name, "dual-")})
			if wantErr := strings.HasPrefix(tt.name, "error-"); (exit != 0) != wantErr {
				t.Errorf("exit %d", exit)
			}
			file := filepath.Join("testdata", tt.name+".json")
			if os.Getenv("UPDATE_GOLDEN") != "" {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
		})
	}
}

// TestRequests: what configuration and environment mean to the daemon.
func TestRequests(t *testing.T) {
	subnet := func(prefix, gateway string) spec.Subnet {
		return spec.Subnet{Prefix: netip.MustParsePrefix(prefix), Gateway: netip.MustParseAddr(gateway)}
	}
	base := func(change func(*api.AttachRequest)) api.AttachRequest {
		r := api.AttachRequest{Attachment: spec.Attachment{ID: "0123456789abcdef", Netns: "/var/run/netns/test-pod", Name: "0123456789ab",
			Kind: "cni", Labels: map[string]string{confLabel: "mynet"}, Interfaces: []spec.Interface{{Name: "eth0", Network: "pods"}}}}
		change(&r)
		return r
	}
	bridge := func(change func(*spec.Network)) api.AttachRequest {
		return base(func(r *api.AttachRequest) {
			r.Interfaces[0].Network = "mynet"
			r.Define = &spec.Network{Name: "mynet", Overlay: spec.OverlayNone, Source: spec.FromCNI, Bridge: "cni0", Masquerade: true}
			r.Define.SetSubnets([][]spec.Subnet{{subnet("10.22.0.0/16", "10.22.0.1")}})
			change(r.Define)
		})
	}
	ipam := func(s string) string {
		return `"type": "bridge", "isGateway": true, "ipMasq": true, "ipam": {"type": "host-local", ` + s + `}`
	}
	addr := netip.MustParseAddr
	wanted := func(r *api.AttachRequest, list ...string) {
		for _, a := range list {
			r.Interfaces[0].Addrs = append(r.Interfaces[0].Addrs, spec.Wanted(addr(a)))
		}
	}
	tests := []struct {
		name string
		call call
		want api.AttachRequest
	}{
		{"nodenet", call{conf: nodenetConf}, base(func(*api.AttachRequest) {})},
		{"network defaults to pods", call{conf: `"type": "nodenet"`}, base(func(*api.AttachRequest) {})},
		{"labels and namespace", call{conf: `"type": "nodenet", "namespace": "apps", "labels": {"app": "db"}`}, base(func(r *api.AttachRequest) {
			r.Namespace = "apps"
			r.Labels["app"] = "db"
		})},
		{"labels and namespace of a bridge", call{conf: ipam(`"subnet": "10.22.0.0/16"`) + `, "namespace": "apps", "labels": {"app": "db"}`}, func() api.AttachRequest {
			r := bridge(func(*spec.Network) {})
			r.Namespace, r.Labels["app"], r.Interfaces[0].NoDefaultRoute = "apps", "db", true
			return r
		}()},
		{"Kubernetes names", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "IgnoreUnknown=1;K8S_POD_NAMESPACE=apps;K8S_POD_NAME=web-0;K8S_POD_UID=x"}},
			base(func(r *api.AttachRequest) { r.Name, r.Namespace, r.Labels[spec.LabelPodUID] = "web-0", "apps", "x" })},
		{"a pod named like its namespace", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "K8S_POD_NAMESPACE=redis;K8S_POD_NAME=redis;K8S_POD_UID=x"}},
			base(func(r *api.AttachRequest) { r.Name, r.Namespace, r.Labels[spec.LabelPodUID] = "redis", "redis", "x" })},
		{"Podman says the name twice", call{conf: `"type": "nodenet", "namespace": "lab"`, env: map[string]string{"CNI_ARGS": "K8S_POD_NAMESPACE=my_box;K8S_POD_NAME=my_box"}},
			base(func(r *api.AttachRequest) { r.Name, r.Namespace = "my-box", "lab" })},
		{"Podman 4 has labels to come", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "IgnoreUnknown=1;K8S_POD_NAME=db",
			"CNI_CONTAINERID": strings.Repeat("a", 64)}},
			base(func(r *api.AttachRequest) {
				r.ID, r.Name, r.Kind = strings.Repeat("a", 64), "db", "podman"
				r.Labels[spec.LabelCNIGiven] = confLabel
			})},
		{"Nomad names", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "NOMAD_NAMESPACE=prod;NOMAD_JOB_ID=shop;NOMAD_GROUP_NAME=Web;NOMAD_ALLOC_ID=7f3c8e21-5a7e-1f0e"}},
			base(func(r *api.AttachRequest) {
				r.Name, r.Namespace = "web-7f3c8e21", "prod"
				r.Labels["nomad.job"], r.Labels["nomad.group"] = "shop", "Web"
			})},
		{"allow-from by CNI_ARGS", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "nodenet.io/allow-from=api:80,443"}},
			base(func(r *api.AttachRequest) { r.Labels["nodenet.io/allow-from"] = "api:80,443" })},
		{"nerdctl names", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "NERDCTL_CNI_DHCP_HOSTNAME=box;IgnoreUnknown=1"}},
			base(func(r *api.AttachRequest) { r.Name = "box" })},
		{"address and MAC by capability", call{conf: nodenetConf + `, "runtimeConfig": {"ips": ["10.244.0.9/24"], "mac": "0A-58-0A-00-00-09"}`},
			base(func(r *api.AttachRequest) { wanted(r, "10.244.0.9"); r.Interfaces[0].MAC = "0a:58:0a:00:00:09" })},
		{"address by args", call{conf: nodenetConf + `, "args": {"cni": {"ips": ["10.244.0.9"], "labels": [{"key": "app", "value": "db"}]}}`},
			base(func(r *api.AttachRequest) { wanted(r, "10.244.0.9"); r.Labels["app"] = "db" })},
		{"address and MAC by CNI_ARGS", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "IP=10.244.0.9;MAC=0a:58:0a:00:00:09"}},
			base(func(r *api.AttachRequest) { wanted(r, "10.244.0.9"); r.Interfaces[0].MAC = "0a:58:0a:00:00:09" })},
		{"capability before CNI_ARGS", call{conf: nodenetConf + `, "runtimeConfig": {"ips": ["10.244.0.9"]}`, env: map[string]string{"CNI_ARGS": "IP=10.244.0.8"}},
			base(func(r *api.AttachRequest) { wanted(r, "10.244.0.9") })},
		{"both addresses by capability", call{conf: nodenetConf + `, "runtimeConfig": {"ips": ["2001:db8:244::9/120", "10.244.0.9/24"]}`},
			base(func(r *api.AttachRequest) { wanted(r, "2001:db8:244::9", "10.244.0.9") })},
		{"IPv6 address alone", call{conf: nodenetConf, env: map[string]string{"CNI_ARGS": "IP=2001:db8:244::9"}},
			base(func(r *api.AttachRequest) { wanted(r, "2001:db8:244::9") })},
		{"ports on IPv6 addresses", call{conf: nodenetConf + `, "runtimeConfig": {"portMappings": [{"hostPort": 8080, "containerPort": 80, "hostIP": "2001:db8::11"},
			{"hostPort": 8080, "containerPort": 80, "hostIP": "::1"}, {"hostPort": 8081, "containerPort": 80, "hostIP": "::ffff:192.0.2.1"}]}`}, base(func(r *api.AttachRequest) {
			r.Publish = []spec.Publish{{HostAddr: addr("2001:db8::11"), Protocol: "tcp", HostPort: 8080, Port: 80, Source: "cni"},
				{HostAddr: addr("::1"), Protocol: "tcp", HostPort: 8080, Port: 80, Source: "cni"},
				{HostAddr: addr("192.0.2.1"), Protocol: "tcp", HostPort: 8081, Port: 80, Source: "cni"}}
		})},
		{"ports", call{conf: nodenetConf + `, "runtimeConfig": {"portMappings": [{"hostPort": 8080, "containerPort": 80, "protocol": "TCP"},
			{"hostPort": 8080, "containerPort": 80, "protocol": "tcp", "hostIP": "::"}, {"hostPort": 53, "containerPort": 53, "protocol": "udp", "hostIP": "192.0.2.1"},
			{"hostPort": 3868, "containerPort": 3868, "protocol": "sctp"},
			{"hostPort": 0, "containerPort": 9}]}`}, base(func(r *api.AttachRequest) {
			r.Publish = []spec.Publish{{Protocol: "tcp", HostPort: 8080, Port: 80, Source: "cni"},
				{HostAddr: addr("192.0.2.1"), Protocol: "udp", HostPort: 53, Port: 53, Source: "cni"},
				{Protocol: "sctp", HostPort: 3868, Port: 3868, Source: "cni"}}
		})},
		{"aliases", call{conf: nodenetConf + `, "runtimeConfig": {"aliases": ["db", "Primary_DB", "db"]}`}, base(func(r *api.AttachRequest) { r.Aliases = []string{"db", "primary-db"} })},
		{"aliases as Podman sends them", call{conf: nodenetConf + `, "runtimeConfig": {"aliases": {"mynet": ["db"], "other": ["no"]}}`},
			base(func(r *api.AttachRequest) { r.Aliases = []string{"db"} })},
		{"vendor keys and zero bandwidth pass", call{conf: nodenetConf + `, "example.org/note": 1, "runtimeConfig": {"bandwidth": {"ingressRate": 0}}`}, base(func(*api.AttachRequest) {})},

		{"bridge", call{conf: bridgeConf}, bridge(func(*spec.Network) {})},
		{"bridge: VLANs", call{conf: bridgeConf + `, "vlan": 100, "preserveDefaultVlan": true, "vlanTrunk": [{"id": 101}, {"minID": 200, "maxID": 210}]`},
			bridge(func(n *spec.Network) {
				n.VLAN, n.DefaultVLAN, n.Trunk = 100, true, []spec.VLANs{{First: 101, Last: 101}, {First: 200, Last: 210}}
			})},
		{"bridge: old keys said to be off", call{conf: bridgeConf + `, "vlan": 0, "promiscMode": false, "hairpinMode": true`}, bridge(func(*spec.Network) {})},
		{"bridge: that of Nomad is on a network of the cluster", call{conf: bridgeConf + `, "name": "nomad", "forceAddress": true`},
			base(func(r *api.AttachRequest) { r.Labels = map[string]string{confLabel: "nomad"} })},
		{"bridge: peers", call{conf: bridgeConf + `, "peers": ["pods", "lab"]`}, bridge(func(d *spec.Network) { d.Peers = []string{"pods", "lab"} })},
		{"bridge: ranges", call{conf: ipam(`"ranges": [[{"subnet": "10.22.5.0/16", "rangeStart": "10.22.1.1", "rangeEnd": "10.22.1.9", "gateway": "10.22.9.9"}]], "routes": [{"dst": "0.0.0.0/0", "gw": "10.22.9.9"}]`)},
			bridge(func(d *spec.Network) {
				d.SetSubnets([][]spec.Subnet{{subnet("10.22.0.0/16", "10.22.9.9")}})
				d.Exclude = spec.Outside(d.Prefix, addr("10.22.1.1"), addr("10.22.1.9"))
			})},
		{"bridge: IPv6, and what is always so", call{conf: ipam(`"ranges": [[{"subnet": "10.22.0.0/16"}], [{"subnet": "2001:db8::/64"}]], "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]`) +
			`, "promiscMode": true, "macspoofchk": true, "enabledad": true`}, bridge(func(d *spec.Network) {
			d.SetSubnets(append(d.Sets, []spec.Subnet{subnet("2001:db8::/64", "2001:db8::1")}))
		})},
		{"bridge: IPv6 alone", call{conf: ipam(`"subnet": "2001:db8::/64", "routes": [{"dst": "::/0"}]`)}, bridge(func(d *spec.Network) {
			d.SetSubnets([][]spec.Subnet{{subnet("2001:db8::/64", "2001:db8::1")}})
		})},
		{"bridge: two addresses", call{conf: ipam(`"ranges": [[{"subnet": "2001:db8::/64"}], [{"subnet": "10.22.0.0/16"}], [{"subnet": "10.23.0.0/16"}]], "routes": [{"dst": "0.0.0.0/0"}]`) +
			`, "runtimeConfig": {"ips": ["10.23.0.9", "10.22.0.9"]}`}, func() api.AttachRequest {
			r := bridge(func(d *spec.Network) {
				d.SetSubnets([][]spec.Subnet{{subnet("10.22.0.0/16", "10.22.0.1")}, {subnet("10.23.0.0/16", "10.23.0.1")}, {subnet("2001:db8::/64", "2001:db8::1")}})
			})
			wanted(&r, "10.23.0.9", "10.22.0.9")
			return r
		}()},
		{"bridge without addresses", call{conf: `"type": "bridge", "isGateway": true, "ipMasq": true, "ipam": {}`}, func() api.AttachRequest {
			r := bridge(func(d *spec.Network) { d.SetSubnets(nil); d.Masquerade, d.NoGateway = false, true })
			r.Interfaces[0].Mode, r.Interfaces[0].Trusted = spec.ModeLink, true
			return r
		}()},
		{"bridge without addresses: MAC, and down", call{conf: `"type": "bridge", "macspoofchk": true, "disableContainerInterface": true`}, func() api.AttachRequest {
			r := bridge(func(d *spec.Network) { d.SetSubnets(nil); d.Masquerade, d.NoGateway = false, true })
			r.Interfaces[0].Mode, r.Interfaces[0].Down = spec.ModeLink, true
			return r
		}()},
		{"bridge: two ranges, a route and isolation", call{conf: ipam(`"ranges": [[{"subnet": "10.22.0.0/16"}, {"subnet": "10.23.0.0/16"}]],
			"routes": [{"dst": "0.0.0.0/0"}, {"dst": "192.0.2.0/24"}, {"dst": "198.51.100.0/24", "gw": "10.22.0.9"}, {"dst": "::/0"}]`) + `, "portIsolation": true`}, func() api.AttachRequest {
			r := bridge(func(*spec.Network) {})
			r.Define.SetSubnets([][]spec.Subnet{{subnet("10.22.0.0/16", "10.22.0.1"), subnet("10.23.0.0/16", "10.23.0.1")}})
			r.Interfaces[0].Isolated = true
			r.Interfaces[0].Routes = []spec.Route{{Prefix: netip.MustParsePrefix("192.0.2.0/24"), Via: addr("10.22.0.1")}, {Prefix: netip.MustParsePrefix("198.51.100.0/24"), Via: addr("10.22.0.9")}}
			return r
		}()},
		{"host-local: addresses alone", call{argv0: "host-local", conf: `"type": "macvlan", "ipam": {"type": "host-local", "subnet": "10.22.0.0/16"}`}, func() api.AttachRequest {
			r := bridge(func(d *spec.Network) { d.Bridge, d.Masquerade, d.NoGateway, d.AddressesOnly = "", false, true, true })
			r.Interfaces[0].Mode = spec.ModeIPAM
			return r
		}()},
		{"bridge: range by capability", call{conf: ipam(`"routes": [{"dst": "0.0.0.0/0"}]`) + `, "runtimeConfig": {"ipRanges": [[{"subnet": "10.22.0.0/16"}]]}`}, bridge(func(*spec.Network) {})},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d := &fakeDaemon{}
			tt.call.verb, tt.call.conf = cmdAdd, conf("1.0.0", tt.call.conf)
			if out, exit := tt.call.run(t, d); exit != 0 {
				t.Fatal(out)
			}
			if diff := cmp.Diff([]api.AttachRequest{tt.want}, d.attached, cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
			if d.socket != config.DefaultSocket {
				t.Errorf("socket %s", d.socket)
			}
		})
	}
}

// TestRoutes: the container has a default route exactly when the
// configuration says so.
func TestRoutes(t *testing.T) {
	for rest, want := range map[string]bool{
		`"isGateway": true, "ipam": {"type": "host-local", "subnet": "10.22.0.0/16"}`:                                   false,
		`"isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.22.0.0/16"}`:                            true,
		`"ipam": {"type": "host-local", "subnet": "10.22.0.0/16", "routes": [{"dst": "0.0.0.0/0", "gw": "10.22.0.1"}]}`: true,
	} {
		d := &fakeDaemon{}
		if out, exit := (call{verb: cmdAdd, conf: conf("1.0.0", `"type": "bridge", `+rest)}).run(t, d); exit != 0 {
			t.Fatal(out)
		}
		if got := !d.attached[0].Interfaces[0].NoDefaultRoute; got != want {
			t.Errorf("%s: default route %v, want %v", rest, got, want)
		}
		if noGW := !strings.Contains(rest, "Gateway"); d.attached[0].Define.NoGateway != noGW {
			t.Errorf("%s: NoGateway %v, want %v", rest, d.attached[0].Define.NoGateway, noGW)
		}
	}
}

func TestErrors(t *testing.T) {
	ipam := func(s string) string { return `"type": "bridge", "ipam": {"type": "host-local", ` + s + `}` }
	env := func(kv ...string) map[string]string {
		m := map[string]string{}
		for i := 0; i < len(kv); i += 2 {
			m[kv[i]] = kv[i+1]
		}
		return m
	}
	tests := []struct {
		name string
		call call
		raw  string // instead of a configuration of version 1.1.0
		code uint
		msg  string // part of the message or its details
	}{
		{name: "not JSON", raw: "nonsense", code: types.ErrDecodingFailure},
		{name: "empty", raw: " ", code: types.ErrDecodingFailure},
		{name: "wrong type of a key", raw: `{"cniVersion": "1.0.0", "name": 7}`, code: types.ErrDecodingFailure},
		{name: "unknown version", raw: `{"cniVersion": "2.0.0", "name": "n", "type": "nodenet"}`, code: types.ErrIncompatibleCNIVersion, msg: "supported: 0.1.0"},
		{name: "no name", raw: `{"cniVersion": "1.0.0", "type": "nodenet"}`, code: types.ErrInvalidNetworkConfig, msg: "missing network name"},
		{name: "bad name", raw: `{"cniVersion": "1.0.0", "name": "../x", "type": "nodenet"}`, code: types.ErrInvalidNetworkConfig},
		{name: "no type", call: call{conf: `"bridge": "cni0"`}, code: types.ErrInvalidNetworkConfig, msg: "no type"},
		{name: "foreign type", call: call{conf: `"type": "macvlan"`}, code: types.ErrInvalidNetworkConfig, msg: "macvlan"},
		{name: "misspelled key", call: call{conf: `"type": "nodenet", "netwrok": "pods"`}, code: types.ErrUnsupportedField, msg: "netwrok"},
		{name: "nodenet with ipam", call: call{conf: nodenetConf + `, "ipam": {"type": "host-local", "subnet": "10.1.0.0/16"}`}, code: types.ErrUnsupportedField, msg: "ipam"},
		{name: "no VLAN", call: call{conf: bridgeConf + `, "vlan": 4095`}, code: types.ErrInvalidNetworkConfig, msg: "vlan 4095"},
		{name: "half a trunk", call: call{conf: bridgeConf + `, "vlanTrunk": [{"minID": 5}]`}, code: types.ErrInvalidNetworkConfig, msg: "maxID"},
		{name: "trunk backwards", call: call{conf: bridgeConf + `, "vlanTrunk": [{"minID": 5, "maxID": 4}]`}, code: types.ErrInvalidNetworkConfig, msg: "minID 5"},
		{name: "bandwidth", call: call{conf: nodenetConf + `, "runtimeConfig": {"bandwidth": {"ingressRate": 1000}}`}, code: types.ErrUnsupportedField, msg: "bandwidth"},

		{name: "unknown verb", call: call{verb: "UPDATE", conf: nodenetConf}, code: types.ErrInvalidEnvironmentVariables, msg: "UPDATE"},
		{name: "nothing set", call: call{conf: nodenetConf, env: env("CNI_CONTAINERID", "", "CNI_NETNS", "", "CNI_IFNAME", "")}, code: types.ErrInvalidEnvironmentVariables, msg: "CNI_CONTAINERID, CNI_NETNS, CNI_IFNAME"},
		{name: "container ID", call: call{conf: nodenetConf, env: env("CNI_CONTAINERID", "a/b")}, code: types.ErrInvalidEnvironmentVariables, msg: "CNI_CONTAINERID"},
		{name: "interface name too long", call: call{conf: nodenetConf, env: env("CNI_IFNAME", "sixteen-bytes-xx")}, code: types.ErrInvalidEnvironmentVariables, msg: "15"},
		{name: "interface name", call: call{conf: nodenetConf, env: env("CNI_IFNAME", "a/b")}, code: types.ErrInvalidEnvironmentVariables, msg: "CNI_IFNAME"},
		{name: "CNI_ARGS", call: call{conf: nodenetConf, env: env("CNI_ARGS", "IP")}, code: types.ErrInvalidEnvironmentVariables, msg: "KEY=VALUE"},
		{name: "own namespace", call: call{conf: nodenetConf, env: env("CNI_NETNS", "/proc/self/ns/net")}, code: types.ErrInvalidNetNS},

		{name: "address", call: call{conf: nodenetConf, env: env("CNI_ARGS", "IP=10.0.0.300")}, code: types.ErrInvalidNetworkConfig, msg: "10.0.0.300"},
		{name: "two addresses", call: call{conf: nodenetConf + `, "runtimeConfig": {"ips": ["10.0.0.1", "10.0.0.2"]}`}, code: types.ErrUnsupportedField, msg: "2 addresses: one of each IP version"},
		{name: "two IPv6 addresses", call: call{conf: nodenetConf + `, "runtimeConfig": {"ips": ["2001:db8::1", "2001:db8::2"]}`}, code: types.ErrUnsupportedField, msg: "one of each IP version"},
		{name: "IPv6 address with a zone", call: call{conf: nodenetConf + `, "runtimeConfig": {"ips": ["fe80::1%eth0"]}`}, code: types.ErrInvalidNetworkConfig, msg: "plain IPv4 or IPv6"},
		{name: "port on a link-local address", call: call{conf: nodenetConf + `, "runtimeConfig": {"portMappings": [{"hostPort": 80, "containerPort": 80, "hostIP": "fe80::1"}]}`}, code: types.ErrInvalidNetworkConfig, msg: "fe80::1"},
		{name: "nodenet with peers", call: call{conf: nodenetConf + `, "peers": ["lab"]`}, code: types.ErrUnsupportedField, msg: "peers"},
		{name: "multicast MAC", call: call{conf: nodenetConf + `, "runtimeConfig": {"mac": "01:00:5e:00:00:01"}`}, code: types.ErrInvalidNetworkConfig, msg: "01:00:5e"},
		{name: "port", call: call{conf: nodenetConf + `, "runtimeConfig": {"portMappings": [{"hostPort": 70000, "containerPort": 80}]}`}, code: types.ErrInvalidNetworkConfig, msg: "portMappings[0]"},
		{name: "protocol", call: call{conf: nodenetConf + `, "runtimeConfig": {"portMappings": [{"hostPort": 80, "containerPort": 80, "protocol": "dccp"}]}`}, code: types.ErrUnsupportedField, msg: "dccp"},

		{name: "bridge with dhcp", call: call{conf: `"type": "bridge", "ipam": {"type": "dhcp"}`}, code: types.ErrUnsupportedField, msg: "dhcp"},
		{name: "bridge name", call: call{conf: `"bridge": "a-very-long-bridge-name", ` + ipam(`"subnet": "10.1.0.0/16"`)}, code: types.ErrInvalidNetworkConfig, msg: "bridge"},
		{name: "no subnet", call: call{conf: ipam(`"routes": []`)}, code: types.ErrInvalidNetworkConfig, msg: "no subnet"},
		{name: "subnet", call: call{conf: ipam(`"subnet": "10.1.0.0"`)}, code: types.ErrInvalidNetworkConfig, msg: "10.1.0.0"},
		{name: "subnet too small", call: call{conf: ipam(`"subnet": "10.1.0.0/31"`)}, code: types.ErrInvalidNetworkConfig, msg: "/30"},
		{name: "two addresses in an old version", raw: `{"cniVersion": "0.2.0", "name": "n", ` + ipam(`"ranges": [[{"subnet": "10.1.0.0/16"}], [{"subnet": "10.2.0.0/16"}]]`) + `}`, code: types.ErrInvalidNetworkConfig, msg: "more than 1 address"},
		{name: "an interface that is down with an address", call: call{conf: ipam(`"subnet": "10.1.0.0/16"`) + `, "disableContainerInterface": true`}, code: types.ErrInvalidNetworkConfig, msg: "remove ipam"},
		{name: "both versions in a set", call: call{conf: ipam(`"ranges": [[{"subnet": "10.1.0.0/16"}, {"subnet": "2001:db8::/64"}]]`)}, code: types.ErrInvalidNetworkConfig, msg: "one set for each IP version"},
		{name: "gateway elsewhere", call: call{conf: ipam(`"subnet": "10.1.0.0/16", "gateway": "10.2.0.1"`)}, code: types.ErrInvalidNetworkConfig, msg: "10.2.0.1"},
		{name: "range backwards", call: call{conf: ipam(`"subnet": "10.1.0.0/16", "rangeStart": "10.1.0.9", "rangeEnd": "10.1.0.2"`)}, code: types.ErrInvalidNetworkConfig, msg: "below"},
		{name: "host-local without ipam", call: call{argv0: "host-local", conf: `"type": "bridge"`}, code: types.ErrInvalidNetworkConfig, msg: "ipam"},

		{name: "CHECK before 0.4.0", call: call{verb: cmdCheck}, raw: `{"cniVersion": "0.3.1", "name": "n", "type": "nodenet"}`, code: types.ErrIncompatibleCNIVersion},
		{name: "GC before 1.1.0", call: call{verb: cmdGC}, raw: `{"cniVersion": "1.0.0", "name": "n", "type": "nodenet"}`, code: types.ErrIncompatibleCNIVersion},
		{name: "STATUS before 1.1.0", call: call{verb: cmdStatus}, raw: `{"cniVersion": "1.0.0", "name": "n", "type": "nodenet"}`, code: types.ErrIncompatibleCNIVersion},
		{name: "CHECK without a result", call: call{verb: cmdCheck, conf: nodenetConf}, code: types.ErrInvalidNetworkConfig, msg: "prevResult"},
		{name: "CHECK of another address", call: call{verb: cmdCheck, conf: nodenetConf + `, "prevResult": {"ips": [{"address": "10.22.0.6/16"}]}`}, code: codeDiffers, msg: "10.22.0.5/16"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d := &fakeDaemon{}
			c := tt.call
			if c.verb == "" {
				c.verb = cmdAdd
			}
			if c.conf = conf(version.Current(), c.conf); tt.raw != "" {
				c.conf = tt.raw
			}
			wantError(t, c, d, tt.code, tt.msg)
			if len(d.attached)+len(d.detached) > 0 {
				t.Error("the daemon was asked to change something")
			}
		})
	}
}

// wantError runs a call that has to fail with a code.
func wantError(t *testing.T, c call, d *fakeDaemon, code uint, msg string) {
	t.Helper()
	out, exit := c.run(t, d)
	var got errorResult
	if err := json.Unmarshal([]byte(out), &got); err != nil || exit == 0 {
		t.Fatalf("exit %d, output %q, want an error", exit, out)
	}
	if got.Code != code || got.CNIVersion == "" || got.Msg == "" || !strings.Contains(got.Msg+" "+got.Details, msg) {
		t.Errorf("%+v, want code %d and %q", got, code, msg)
	}
}

// TestDaemonErrors: each answer of the daemon has its CNI code.
func TestDaemonErrors(t *testing.T) {
	add := call{verb: cmdAdd, conf: conf("1.0.0", nodenetConf)}
	for name, tt := range map[string]struct {
		err  error
		code uint
		msg  string
	}{
		"not running": {&api.UnreachableError{Socket: "/run/x.sock", Err: os.ErrNotExist}, types.ErrTryAgainLater, "not running"},
		"cut off":     {errors.New("unexpected EOF"), types.ErrTryAgainLater, "nodectl status"},
		"timeout":     {context.DeadlineExceeded, types.ErrTryAgainLater, "in time"},
		"not ready":   {&api.Error{Message: "not synced", Code: api.CodeNotReady}, types.ErrTryAgainLater, "not synced"},
		"exhausted":   {&api.Error{Message: "full", Code: api.CodeExhausted}, codeExhausted, "full"},
		"exists":      {&api.Error{Message: "eth0 exists", Code: api.CodeExists}, codeExists, "eth0"},
		"invalid":     {&api.Error{Message: "ip", Code: api.CodeInvalid}, types.ErrInvalidNetworkConfig, ""},
		"no network":  {&api.Error{Message: "no network pods", Code: api.CodeNotFound}, types.ErrInvalidNetworkConfig, "pods"},
		"other":       {&api.Error{Message: "boom"}, types.ErrInternal, "boom"},
	} {
		t.Run(name, func(t *testing.T) { wantError(t, add, &fakeDaemon{err: tt.err}, tt.code, tt.msg) })
	}
	prev := `, "prevResult": {"ips": [{"address": "10.22.0.5/16"}]}`
	check := call{verb: cmdCheck, conf: conf("1.0.0", nodenetConf+prev)}
	wantError(t, check, &fakeDaemon{err: &api.Error{Message: "no", Code: api.CodeNotFound}}, types.ErrUnknownContainer, "")
	wantError(t, check, &fakeDaemon{err: &api.Error{Message: "no route", Code: api.CodeDiffers}}, codeDiffers, "no route")
	d := &fakeDaemon{}
	if out, exit := check.run(t, d); exit != 0 || out != "" || len(d.checked) != 1 {
		t.Errorf("CHECK: exit %d, %q, %d questions", exit, out, len(d.checked))
	}
}

// TestCheckDual: CHECK accepts the result of ADD, and none that lacks an address.
func TestCheckDual(t *testing.T) {
	check := func(prev string) call {
		return call{verb: cmdCheck, conf: conf("1.1.0", nodenetConf+`, "prevResult": `+prev)}
	}
	added, exit := call{verb: cmdAdd, conf: conf("1.1.0", nodenetConf)}.run(t, &fakeDaemon{dual: true})
	if exit != 0 {
		t.Fatal(added)
	}
	if out, exit := check(added).run(t, &fakeDaemon{dual: true}); exit != 0 || out != "" {
		t.Errorf("exit %d, %s", exit, out)
	}
	wantError(t, check(`{"ips": [{"address": "10.22.0.5/16"}, {"address": "2001:db8:22::6/112"}]}`), &fakeDaemon{dual: true}, codeDiffers, "2001:db8:22::5/112")
	wantError(t, check(`{"ips": [{"address": "2001:db8:22::5/112"}]}`), &fakeDaemon{dual: true}, codeDiffers, "10.22.0.5/16")
}

// TestDel: it succeeds whatever is left, and needs nothing but the names.
func TestDel(t *testing.T) {
	for name, c := range map[string]call{
		"normal":            {conf: conf("1.0.0", nodenetConf)},
		"no namespace":      {conf: conf("1.0.0", nodenetConf), env: map[string]string{"CNI_NETNS": ""}},
		"configuration bad": {conf: conf("1.0.0", nodenetConf+`, "vlan": 5`)},
	} {
		c.verb = cmdDel
		d := &fakeDaemon{}
		if out, exit := c.run(t, d); exit != 0 || out != "" {
			t.Errorf("%s: exit %d, %q", name, exit, out)
		}
		if len(d.detached) != 1 || d.detached[0].ID != "0123456789abcdef/eth0" {
			t.Errorf("%s: %+v", name, d.detached)
		}
	}
	c := call{verb: cmdDel, conf: conf("1.0.0", bridgeConf)}
	gone := &fakeDaemon{err: &api.Error{Message: "no attachment", Code: api.CodeNotFound}}
	if out, exit := c.run(t, gone); exit != 0 {
		t.Errorf("not there: %q", out)
	}
	wantError(t, c, &fakeDaemon{err: errors.New("connection refused")}, types.ErrTryAgainLater, "refused")
}

func TestGC(t *testing.T) {
	ep := func(id, node, kind, conf string) api.Endpoint {
		return api.Endpoint{ID: id, Node: node, Kind: kind, Network: "pods", Labels: map[string]string{confLabel: conf}}
	}
	d := &fakeDaemon{status: api.Status{Node: "node1"}, endpoints: []api.Endpoint{
		ep("keep/eth0", "node1", "cni", "mynet"), ep("keep/eth1", "node1", "cni", "mynet"), ep("stale/eth0", "node1", "cni", "mynet"),
		ep("remote/eth0", "node2", "cni", "mynet"), ep("other/eth0", "node1", "cni", "othernet"), ep("default.web", "node1", "attach", "mynet"),
	}}
	c := call{verb: cmdGC, conf: conf(version.Current(), nodenetConf+`, "cni.dev/valid-attachments": [{"containerID": "keep", "ifname": "eth0"}]`)}
	if out, exit := c.run(t, d); exit != 0 || out != "" {
		t.Fatalf("exit %d, %q", exit, out)
	}
	var got []string
	for _, r := range d.detached {
		if got = append(got, r.ID); !r.Ended {
			t.Errorf("%s is removed even if it is there: another runtime may have it", r.ID)
		}
	}
	if diff := cmp.Diff([]string{"keep/eth1", "stale/eth0"}, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// TestDocs: the configurations on the page for users are accepted.
func TestDocs(t *testing.T) {
	b, err := os.ReadFile("../../../docs/reference/cni.md")
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for i, block := range strings.Split(string(b), "```") {
		block = strings.TrimSpace(block)
		if i%2 == 0 || !strings.HasPrefix(block, "{") {
			continue
		}
		n++
		d := &fakeDaemon{}
		rest := strings.ReplaceAll(block[1:len(block)-1], "/etc/resolv.conf", os.DevNull)
		if out, exit := (call{verb: cmdAdd, conf: conf("1.0.0", rest)}).run(t, d); exit != 0 {
			t.Errorf("block %d: %s", n, out)
		}
	}
	if n != 2 {
		t.Errorf("%d configurations in docs/reference/cni.md, want 2", n)
	}
}

// TestDocsKeys: the keys that the pages name in their prose are accepted, and have their effect.
func TestDocsKeys(t *testing.T) {
	for _, page := range []string{"reference/cni.md", "guides/workloads.md"} {
		b, err := os.ReadFile("../../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		keys := []string{nodenetConf}
		for _, m := range regexp.MustCompile("`(\"\\w+\": [^`]+)`").FindAllStringSubmatch(string(b), -1) {
			keys = append(keys, m[1])
		}
		d := &fakeDaemon{}
		if out, exit := (call{verb: cmdAdd, conf: conf("1.0.0", strings.Join(keys, ","))}).run(t, d); exit != 0 {
			t.Errorf("%s: %q: %s", page, keys, out)
		} else if !d.attached[0].Interfaces[0].Trusted {
			t.Errorf("%s: %q: the container is not trusted", page, keys)
		}
	}
}

func TestStatus(t *testing.T) {
	c := call{verb: cmdStatus, conf: conf(version.Current(), nodenetConf)}
	up := api.Status{Node: "node1", Networks: []api.NetworkStatus{{Name: "pods"}}}
	if out, exit := c.run(t, &fakeDaemon{status: up}); exit != 0 || out != "" {
		t.Errorf("exit %d, %q", exit, out)
	}
	wantError(t, c, &fakeDaemon{}, codeUnavailable, "network")
	wantError(t, c, &fakeDaemon{err: errors.New("connection refused")}, codeUnavailable, "refused")
	if out, exit := (call{verb: cmdStatus, conf: conf(version.Current(), bridgeConf)}).run(t, &fakeDaemon{}); exit != 0 {
		t.Errorf("bridge: %q", out)
	}
}

// TestSocket: the configuration may name the daemon.
func TestSocket(t *testing.T) {
	d := &fakeDaemon{}
	c := call{verb: cmdDel, conf: conf("1.0.0", nodenetConf+`, "socket": "/run/lab/node1.sock"`)}
	if _, exit := c.run(t, d); exit != 0 || d.socket != "/run/lab/node1.sock" {
		t.Errorf("exit %d, socket %s", exit, d.socket)
	}
}

func TestInvocation(t *testing.T) {
	none := func(string) string { return "" }
	for argv0, want := range map[string]bool{"/opt/cni/bin/nodenet": true, "bridge": true, "./host-local": true, "nodectl": false, "/usr/bin/nodectl": false} {
		if got := IsInvocation(argv0, none); got != want {
			t.Errorf("%s: %v, want %v", argv0, got, want)
		}
	}
	if !IsInvocation("nodectl", func(k string) string { return map[string]string{"CNI_COMMAND": "ADD"}[k] }) {
		t.Error("CNI_COMMAND was not seen")
	}
	// Nomad's question: no environment, no input.
	var out bytes.Buffer
	exit := Run("nodectl", none, nil, &out, &out, nil, "v1.2.3")
	if want := "CNI nodenet plugin v1.2.3\n"; exit != 0 || !strings.HasPrefix(out.String(), want) {
		t.Errorf("exit %d, %q, want %q first", exit, out.String(), want)
	}
}

// FuzzConf: whatever a file holds, the plugin answers with one JSON value and
// asks the daemon for nothing that is not well formed.
func FuzzConf(f *testing.F) {
	for _, rest := range []string{nodenetConf, bridgeConf, nodenetConf + `, "runtimeConfig": {"portMappings": [{"hostPort": 1, "containerPort": 2}], "ips": ["10.0.0.1"],
		"mac": "02:00:00:00:00:01", "aliases": {"mynet": ["a"]}, "bandwidth": {"ingressRate": 1}}`, nodenetConf + `, "prevResult": {"ips": [{"address": "10.0.0.1/24"}]}`} {
		f.Add([]byte(conf("1.0.0", rest)), "IP=10.0.0.1;K8S_POD_NAME=a", true)
		f.Add([]byte(conf("0.2.0", rest)), "", false)
	}
	f.Fuzz(func(t *testing.T, b []byte, args string, ipamOnly bool) {
		argv0 := "nodenet"
		if ipamOnly {
			argv0 = "host-local"
		}
		d := &fakeDaemon{}
		out, exit := call{argv0: argv0, verb: cmdAdd, env: map[string]string{"CNI_ARGS": args}, conf: string(b)}.run(t, d)
		if !json.Valid([]byte(out)) {
			t.Fatalf("not JSON: %q", out)
		}
		asked := d.attached
		if exit == 0 != (len(asked) == 1 && len(d.detached) == 0) {
			t.Fatalf("exit %d after %d requests", exit, len(asked))
		}
		for _, r := range asked {
			if def := r.Define; def != nil && def.Prefix.IsValid() && !def.Prefix.Contains(def.Gateway) {
				t.Fatalf("network %+v", def)
			}
			if r.Name == "" || r.Name != word.AsLabel(r.Name) || r.Interfaces[0].Network == "" {
				t.Fatalf("request %+v", r)
			}
		}
	})
}

// TestStoreOfHostLocal: addresses that the reference plugin gave to containers since the
// host started are not given out, until their container is gone.
func TestStoreOfHostLocal(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"10.22.0.2": "0123456789abcdef\r\neth0", "10.22.0.3": "other", "10.22.0.4": "gone", "10.99.0.2": "elsewhere",
		"last_reserved_ip.0": "10.22.0.3", "lock": ""} {
		path := filepath.Join(dir, "mynet", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chtimes(filepath.Join(dir, "mynet", "10.22.0.4"), time.Unix(1, 0), time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	text := conf("1.0.0", strings.Replace(bridgeConf, `"subnet"`, `"dataDir": "`+dir+`", "subnet"`, 1))
	excluded := func() string {
		t.Helper()
		d := &fakeDaemon{}
		if out, exit := (call{verb: cmdAdd, conf: text}).run(t, d); exit != 0 {
			t.Fatal(out)
		}
		return fmt.Sprint(d.attached[0].Define.Exclude)
	}
	if got := excluded(); got != "[10.22.0.2/32 10.22.0.3/32]" {
		t.Errorf("not given out: %s", got)
	}
	if out, exit := (call{verb: cmdDel, conf: text}).run(t, &fakeDaemon{}); exit != 0 {
		t.Error(out)
	}
	if got := excluded(); got != "[10.22.0.3/32]" {
		t.Errorf("not given out after DEL: %s", got)
	}
}
