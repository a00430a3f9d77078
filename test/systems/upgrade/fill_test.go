package upgrade

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const nodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    masquerade
    mtu 1400
    exclude 10.244.0.128/28
    peer vms
}
network vms 10.60.0.0/16 {
    block 25
    overlay auto
    vni 77
    port 4790
    search off
    dhcp {
        lease 12h
        namespace vms
    }
}
network own 172.30.0.0/24 {
    overlay none
    bridge own0
    gateway 172.30.0.254
    internal
    dhcp
}
services 10.96.0.0/12 fd00:10:96::/108
service filed.apps {
    port 80
    select app=web
    backend 203.0.113.10:80 weight 3
    check tcp
}
`

const policy = `policy db.shop {
    select app=db
    ingress {
        from namespace apps labels app=web
        from prefix 192.0.2.0/24 except 192.0.2.128/25
        port 80 8000-8100
    }
}
`

// commands store each setting that the first release had. Words in braces are the first release's,
// followed by today's.
const commands = `service add web.apps --vip 10.96.1.20 --port http=80 --select app=web --node-port 30081 {--node-port-address|--node-port-addresses} 192.168.1.0/24
service add full.apps --vip 10.96.1.21 --port http=80:http --port 6000-6010:7000/udp --select app=web --backend '203.0.113.10:80{=5| weight 5}' --address 192.168.1.201 --announce --source 192.168.1.0/24 --inside prefer-node --outside local --health-port 20081 --balance maglev --affinity 10m --slow-start 2s --check 'http /up' --check-port 80 --check-host shop.example.org --check-interval 3s --check-timeout 2s --check-rise 2 --check-fall 3
service add auto.apps --port 80 --select app=web --node-port auto --families ipv4
service add six.apps --vip fd00:10:96::66 --port 80 --select app=web --check 'exec /bin/true now'
service add heads.apps --vip none --select app=web
service add mail.apps --external www.example.com
service add ext.apps --port 80
service backend add ext.apps 203.0.113.10:80 --weight 7
service add drained.apps --port 80 --select app=web
service drain drained.apps 10.244.0.2 --detach
service weight web.apps 10.244.0.2 9
publish add 8081 10.244.0.2:80
publish add 192.168.1.11:9100-9105/udp 10.244.0.2:7000
name add food.example.net 192.0.2.10
name add eat.example.net CNAME food.example.net
policy add -f policy`

// dhcpScript is what udhcpc runs.
const dhcpScript = `#!/bin/sh
[ "$1" != bound ] || ip addr replace $ip/$mask dev $interface
`

// cluster is a lab that a release has filled.
type cluster struct {
	*scenario.Scenario
	program      string // the file that the lab starts as a daemon
	old          string // the release's nodectl
	unused, used string // join tokens of node1
}

// fill brings up three nodes of a release, with one of each thing that the first release could store.
func fill(t *testing.T, r release) *cluster {
	c := &cluster{Scenario: scenario.New(t), program: filepath.Join(t.TempDir(), "nodectl"), old: r.built(t, "nodectl")}
	c.Run(scenario.Machine, "cp "+c.old+" "+c.program)
	c.File("Nodefile", nodefile)
	c.File("policy", policy)
	must(t, os.WriteFile(filepath.Join(c.Dir(), "dhcp.sh"), []byte(dhcpScript), 0o755))
	c.Run(scenario.Machine, c.program+" lab up --name demo --nodes 3 --nodefile Nodefile --timeout 3m")
	l, err := lab.Open(lab.DefaultRoot, "demo")
	must(t, err)
	c.Lab = l
	for _, workload := range []string{
		"node1 web1 --namespace apps --label app=web --port http=80 --serve 80 --publish 8070:80",
		"node2 web2 --namespace apps --label app=web --port http=80 --serve 80 --label nodenet.io/service=labelled " +
			"--label nodenet.io/service-port=80",
		"node2 db --namespace shop --label app=db --serve 80",
		"node3 client --namespace apps",
	} {
		c.Run(scenario.Machine, c.program+" lab --name demo workload add "+workload)
	}
	c.plug("node2", "printer", "nn-vms", "52:54:00:aa:00:01")
	c.plug("node1", "camera", "own0", "52:54:00:aa:00:02")
	choice := map[bool]string{true: "$1", false: "$2"}[r.format == "1"]
	for line := range strings.Lines(regexp.MustCompile(`\{(.*?)\|(.*?)\}`).ReplaceAllString(commands, choice)) {
		c.Run("node1", c.old+" "+strings.TrimSpace(line))
	}
	c.unused = c.Match(c.Run("node1", c.old+" token --ttl 720h"), `^(nn1\.\S+)`)
	c.used = c.Match(c.Run("node1", c.old+" token --ttl 720h"), `^(nn1\.\S+)`)
	if out, err := c.join(c.old, c.used); err != nil {
		t.Fatal(out)
	}
	c.Run("node1", c.old+" wait --converged --timeout 1m")
	return c
}

// plug connects a machine to a bridge of a node, where it asks for an address.
func (c *cluster) plug(node, name, bridge, mac string) {
	c.Netns(name)
	c.Run(node, "ip link add "+name+" up master "+bridge+" type veth peer name eth0 address "+mac+" netns "+name)
	c.Run(scenario.Machine, "ip -n "+name+" link set eth0 up")
	c.lease(name)
}

// lease returns the address that DHCP gives to a machine.
func (c *cluster) lease(name string) string {
	out := c.Run(scenario.Machine, "ip netns exec "+name+" udhcpc -i eth0 -f -n -q -t 20 -T 1 -s ./dhcp.sh -x hostname:"+name)
	return c.Match(out, `lease of (\S+) obtained`)
}

// join redeems a token for a new state directory.
func (c *cluster) join(program, token string) (string, error) {
	dir := c.T().TempDir()
	config := filepath.Join(dir, "Nodefile")
	must(c.T(), os.WriteFile(config, []byte("node {\n name new\n socket "+dir+"/socket\n}\nservices 10.200.0.0/16\n"), 0o600))
	return c.Exec("router", program+" join "+token+" --config "+config+" --state "+dir+"/state")
}
