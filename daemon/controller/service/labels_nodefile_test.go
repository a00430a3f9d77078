package service

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// Each directive of a service block has a label with the same meaning. The label service takes the place of select.
func TestLabelsMeanWhatANodefileMeans(t *testing.T) {
	tried := map[string]bool{state.LabelService + "-select": true, state.LabelService + "-external": true}
	for _, body := range []string{
		`vip 10.96.0.77
		families ipv4
		port http 80:8080 nodeport 30080
		port dns 53/udp
		backend 192.0.2.1:81 192.0.2.2 weight 3
		backend 192.0.2.3
		nodeport auto
		nodeport_addresses 192.0.2.0/24
		address 192.0.2.80
		announce
		source 192.0.2.0/24 198.51.100.0/24
		health_port 30999
		balance maglev
		affinity 1h
		inside prefer-node
		outside local
		slow_start 10s
		check http {
			port 81
			path /up?a,b
			host a.test
			interval 5s
			timeout 2s
			rise 2
			fall 3
		}`,
		"port 80\ncheck exec {\ncommand /bin/sh -c \"test -e \\\"/a b\\\"\"\n}",
		"port 80\ncheck exec /bin/sh -c \"exit 0\"",
	} {
		for _, suffix := range []string{"", ".web"} {
			cfg, labels := fake.AsLabels(t, "service web", body, state.LabelService, suffix)
			for label := range labels {
				tried[label] = true
			}
			labels[state.LabelService+suffix] = "web"
			want := cfg.Services[0]
			want.Source, want.Selector = spec.FromLabel, map[string]string{state.LabelService + suffix: "web"}
			if got, err := labelServices("", labels); err != nil || !reflect.DeepEqual(got, []spec.Service{want}) {
				t.Errorf("labels %q\n got %+v, %v\nwant %+v", labels, got, err, want)
			}
		}
	}
	for label := range spec.Labels(state.LabelService, spec.ServiceSettings) {
		if !tried[label] {
			t.Errorf("%s: add its directive to a block of this test", label)
		}
	}
}

func TestServiceNetwork(t *testing.T) {
	for network, want := range map[string]string{"front": "front/web", "missing": ""} {
		env, ss := newServices(t)
		for i, on := range []string{"back", "front"} {
			e := state.Endpoint{ID: "a/" + on, Name: "a", Network: on, Namespace: on,
				Addrs:  []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, byte(2 + i)})},
				Labels: map[string]string{state.LabelService: "web", state.LabelService + "-port": "80", state.LabelServiceNetwork: network}}
			env.Put(state.Put(state.Owner, state.KindEndpoint, e.ID, e))
		}
		got := ""
		for key := range ss.declared(env.Store.Snapshot()) {
			got += key
		}
		status := ss.LabelStatus(env.View()).Line().Error
		if got != want || strings.Contains(status, "it is not on that network") != (want == "") {
			t.Errorf("network %s: services %q, status %q", network, got, status)
		}
	}
}

// A workload that another version has attached keeps its labels, whether or not this one accepts them.
func TestInvalidLabelOfARunningWorkload(t *testing.T) {
	env, ss := newServices(t)
	e := state.Endpoint{ID: "a/eth0", Name: "a", Network: "pods", Namespace: "default",
		Addrs:  []netip.Addr{netip.MustParseAddr("10.244.0.2")},
		Labels: map[string]string{state.LabelService: "web", state.LabelService + "-port": "80,,81"}}
	env.Put(state.Put(state.Owner, state.KindEndpoint, e.ID, e))
	status := ss.LabelStatus(env.View()).Line().Error
	if !strings.Contains(status, "declares no service: label nodenet.io/service-port") {
		t.Errorf("status %q", status)
	}
}
