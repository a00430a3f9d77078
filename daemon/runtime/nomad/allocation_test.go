package nomad

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/spec"
)

// shop is an allocation with a port of each sort.
const shop = `{"ID": "783293be-0c86", "Namespace": "default", "JobID": "web", "TaskGroup": "shop",
	"AllocatedResources": {"Shared": {
		"Networks": [{"ReservedPorts": [{"Label": "fix", "Value": 9000}]}],
		"Ports": [{"Label": "fix", "Value": 9000}, {"Label": "web", "Value": 25182, "To": 80}, {"Label": "http", "Value": 20001}, {"Label": "Free_1", "Value": 20002}]}},
	"Job": {"TaskGroups": [{"Name": "other", "Services": [{"Name": "web", "Checks": [{"Type": "tcp"}]}]},
		{"Name": "shop", "Services": [{"Name": "web", "Checks": [{"Type": "http", "PortLabel": "fix"}, {"Type": "http", "Path": "/up"}]}],
			"Tasks": [{"Services": [{"Name": "fix", "Checks": [{"Type": "tcp"}]}]}]}]}}`

func TestServices(t *testing.T) {
	var a allocation
	if err := json.Unmarshal([]byte(shop), &a); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		reg  registration
		own  bool
		want string // an error begins with !
		port spec.Port
	}{
		"mapped port, at the server":      {registration{ServiceName: "web", Port: 25182}, false, "web 80:web http /up", spec.Port{Name: "web", Protocol: "tcp", Port: 25182}},
		"mapped port, at its own address": {registration{ServiceName: "web", Port: 80}, true, "web 80:web http /up", spec.Port{Name: "web", Protocol: "tcp", Port: 80}},
		"fixed port":                      {registration{ServiceName: "fix", Port: 9000}, false, "fix 9000:fix tcp", spec.Port{Name: "fix", Protocol: "tcp", Port: 9000}},
		"port by its name":                {registration{ServiceName: "x", Port: 20001}, false, "x 80:http", spec.Port{Name: "http", Protocol: "tcp", Port: 20001}},
		"port by a tag": {registration{ServiceName: "x", Port: 20002, Tags: []string{"a=b", "nodenet.io/service-port=443:free-1"}}, true,
			"x 443:free-1", spec.Port{Name: "free-1", Protocol: "tcp", Port: 20002}},
		"allow-from as a tag": {registration{ServiceName: "x", Port: 20001, Tags: []string{"nodenet.io/allow-from=api"}}, false,
			"!service x: the tag nodenet.io/allow-from protects nothing", spec.Port{Name: "http", Protocol: "tcp", Port: 20001}},
		"port that nobody knows": {registration{ServiceName: "x", Port: 20002}, true, "!service x: Nomad chooses", spec.Port{Name: "free-1", Protocol: "tcp", Port: 20002}},
	} {
		t.Run(name, func(t *testing.T) {
			labels, ports, err := a.services([]registration{c.reg}, c.own)
			by := "." + c.reg.ServiceName
			got := strings.TrimSpace(strings.Join([]string{labels["nodenet.io/service"+by], labels["nodenet.io/service-port"+by],
				labels["nodenet.io/service-check"+by]}, " "))
			if err != nil {
				got = "!" + err.Error()
			}
			if !strings.HasPrefix(got, c.want) || len(ports) != 1 || ports[0] != c.port {
				t.Errorf("%s, ports %v, want %s, %v", got, ports, c.want, c.port)
			}
		})
	}
}

// A port of Nomad has no protocol. The endpoint has it with those that the service uses.
func TestUDP(t *testing.T) {
	var a allocation
	if err := json.Unmarshal([]byte(`{"TaskGroup": "g", "AllocatedResources": {"Shared": {"Ports": [
		{"Label": "dns", "Value": 20053, "To": 53}, {"Label": "log", "Value": 20514, "To": 514},
		{"Label": "stats_udp", "Value": 28125, "To": 8125}]}},
		"Job": {"TaskGroups": [{"Name": "g", "Services": [{"Name": "x", "Checks": [{"Type": "tcp"}]}]}]}}`), &a); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		port      int
		tag, want string
	}{
		"DNS":         {port: 20053, want: "53:dns,53:dns/udp check=tcp [{dns tcp 20053} {dns udp 20053}]"},
		"by its name": {port: 28125, want: "8125:stats-udp,8125:stats-udp/udp check=tcp [{stats-udp tcp 28125} {stats-udp udp 28125}]"},
		"by a tag":    {port: 20514, tag: "514:log/udp", want: "514:log/udp check= [{log tcp 20514} {log udp 20514}]"},
		"two ports": {port: 20514, tag: "514:log,53:dns/udp",
			want: "514:log,53:dns/udp check=tcp [{log tcp 20514} {dns udp 20053}]"},
	} {
		r := registration{ServiceName: "x", Port: c.port}
		if c.tag != "" {
			r.Tags = []string{"nodenet.io/service-port=" + c.tag}
		}
		labels, ports, err := a.services([]registration{r}, false)
		got := fmt.Sprintf("%s check=%s %v", labels["nodenet.io/service-port.x"], labels["nodenet.io/service-check.x"], ports)
		if d := cmp.Diff(c.want, got); d != "" || err != nil {
			t.Errorf("%s: %v (-want +got)\n%s", name, err, d)
		}
	}
}

// No check is lost: it is the service's own, or Nomad's result counts.
func TestEveryCheckCounts(t *testing.T) {
	for block, want := range map[string]string{
		`"Name": "web"`: "",
		`"Name": "web", "Checks": [{"Type": "http", "Path": "/up", "Method": "GET"}]`: "http /up",
		`"Name": "web", "Checks": [{"Type": "tcp"}, {"Type": "http"}]`:                "tcp Nomad",
		`"Name": "web", "Checks": [{"Type": "tcp", "PortLabel": "admin"}]`:            "Nomad",
		`"Name": "web", "Checks": [{"Type": "http", "Path": "/${NOMAD_META_up}"}]`:    "Nomad",
		`"Name": "web", "Checks": [{"Type": "http", "Method": "POST"}]`:               "Nomad",
		`"Name": "web", "Checks": [{"Type": "http", "Header": {"Host": ["a"]}}]`:      "Nomad",
		`"Name": "${NOMAD_JOB_NAME}", "Checks": [{"Type": "tcp"}]`:                    "Nomad",
		`"Name": "web", "Provider": "consul", "Checks": [{"Type": "tcp"}]`:            "",
	} {
		var a allocation
		if err := json.Unmarshal([]byte(`{"AllocatedResources": {"Shared": {"Ports": [{"Label": "http", "Value": 20001}]}},
			"Job": {"TaskGroups": [{"Services": [{`+block+`}]}]}}`), &a); err != nil {
			t.Fatal(err)
		}
		r := registration{ServiceName: "web", Port: 20001}
		got := a.settings(r)["check"]
		if a.needsResults(r) {
			got = strings.TrimSpace(got + " Nomad")
		}
		if got != want {
			t.Errorf("%s: checked by %q, want %q", block, got, want)
		}
	}
}
