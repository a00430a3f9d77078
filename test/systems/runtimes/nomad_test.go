package runtimes

import (
	"strconv"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// nomadLayer is what `.ci/nomad` makes: Nomad and the reference CNI plugins.
const nomadLayer = "/var/cache/nodenet-test/nomad-2"

// startNomad starts Nomad on the machine of a lab node. The first one is also the server. By default Nomad asks the
// metadata services of four clouds, Consul, Vault and its maker's update service. All of that is turned off.
func startNomad(s *scenario.Scenario, i int) *machine {
	s.T().Helper()
	needs.System(s.T(), nomadLayer)
	m := onNode(s, i, nomadLayer)
	m.run(`rm /usr/sbin/dockerd /usr/bin/podman
mkdir -p /etc/nomad.d && cat >/etc/nomad.d/nomad.hcl <<-END
	data_dir             = "/var/lib/nomad"
	disable_update_check = true
	bind_addr            = "0.0.0.0"
	client {
	  enabled  = true
	  servers  = ["192.168.1.11"]
	  cni_path = "/opt/cni/nodenet:/usr/lib/cni"
	  min_dynamic_port = 30000 # among the node ports, as one in six is by default
	  options = {
	    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
	    "driver.allowlist"     = "raw_exec"
	  }
	}
	consul {
	  auto_advertise   = false
	  client_auto_join = false
	  server_auto_join = false
	}
	server {
	  enabled          = ` + strconv.FormatBool(i == 1) + `
	  bootstrap_expect = ` + strconv.Itoa(i%2) + `
	}
	advertise {
	  http = "192.168.1.1` + strconv.Itoa(i) + `"
	  rpc  = "192.168.1.1` + strconv.Itoa(i) + `"
	  serf = "192.168.1.1` + strconv.Itoa(i) + `"
	}
	plugin "raw_exec" {
	  config {
	    enabled = true
	  }
	}
END`)
	s.Want(m.run("nodectl runtime setup"), "created /usr/lib/cni/nodenet", "created /opt/cni/config/10-nodenet.conflist",
		"created /opt/cni/nodenet/bridge")
	// Nomad also takes settings from its environment.
	m.start("env -i PATH=/usr/sbin:/usr/bin nomad agent -config /etc/nomad.d")
	return m
}

// group is a group of tasks with a service of its name, which answers with the name.
func group(name, network string) string {
	return `
group "` + name + `" {
  constraint {
    attribute = "${attr.unique.network.ip-address}"
    value     = "192.168.1.11"
  }
  network {
    ` + network + `
  }
  service {
    name     = "` + name + `"
    port     = "http"
    provider = "nomad"
    check {
      type     = "http"
      path     = "/"
      interval = "1s"
      timeout  = "1s"
    }
  }
  task "httpd" {
    driver = "raw_exec"
    config {
      command = "/bin/sh"
      args    = ["-c", "echo ` + name + ` >local/index.html; exec busybox httpd -f -p $NOMAD_PORT_http -h local"]
    }
  }
}`
}

// The services of a job have names and addresses in the cluster, whatever network the job is on.
func TestSystemNomad(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	s.Run("router", `nft 'table ip lan {
		chain leaving { type filter hook prerouting priority 0; ip daddr != { 192.168.1.0/24, 10.0.0.0/8 } tcp flags syn counter drop; }
	}'`)
	one, two := startNomad(s, 1), startNomad(s, 2)
	one.sees("nomad node status | grep -c ready", "2")
	one.run("cat >/shop.hcl <<'END'\njob \"shop\" {" + group("bridged", "mode = \"bridge\"\nport \"http\" {\nto = 80\n}") +
		group("routed", "mode = \"cni/nodenet\"\nport \"http\" {\nto = 80\n}") + group("local", "port \"http\" {}") + "\n}\nEND")
	one.run("nomad job run -detach /shop.hcl")
	for _, name := range []string{"bridged", "routed", "local"} {
		for _, m := range []*machine{one, two} {
			m.sees("nodectl --socket /node/nodectl.sock exec -- curl -sS -m 3 http://"+name, name)
		}
	}
	s.Want(s.Run("node2", "nodectl endpoints"), `^bridged-\S+ +10\.244\.`, `^routed-\S+ +10\.244\.`, `^local-\S+ +192\.168\.1\.11 `)

	t.Log("a new version replaces the old one")
	rollOut(s, one)

	t.Log("the jobs stop")
	one.run("nomad job stop -detach shop; nomad job stop -detach api")
	two.sees("nodectl --socket /node/nodectl.sock endpoints | wc -l", "1")
	s.Reject(s.Run("node2", "nodectl service ls"), "bridged", "routed", "local", "api")

	t.Log("Nomad has tried no connection beyond the LAN and the cluster")
	s.Want(s.Run("router", "nft list table ip lan"), "counter packets 0 ")
	for _, m := range []*machine{one, two} {
		m.run(`for p in /proc/[0-9]*; do if grep -q "^nomad.agent" $p/cmdline; then kill ${p#/proc/}; fi; done`)
	}
}
