package encrypted

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// vpsLab has a VPS (node1), a home (node2), and a spare VPS behind 1:1 NAT (node3) that is no member.
type vpsLab struct{ *scenario.Scenario }

const vpsName = "vps.example.com"

func (s vpsLab) must(err error) {
	s.T().Helper()
	if err != nil {
		s.T().Fatal(err)
	}
}

// resolveTo changes what the name of the VPS is for the nodes, and for the device. The files are bind mounts.
func (s vpsLab) resolveTo(addr string, nodes ...int) {
	s.T().Helper()
	line := []byte(addr + " " + vpsName + "\n")
	s.must(os.WriteFile(filepath.Join(s.Dir(), "hosts"), line, 0o644))
	for _, i := range nodes {
		s.must(os.WriteFile(filepath.Join(s.Lab.Node(i).Dir, "hosts"), line, 0o644))
	}
}

// wipe stops a node, and leaves its host as it is after the installation of the operating system.
func (s vpsLab) wipe(node string) {
	s.T().Helper()
	s.must(s.Lab.Kill(s.T().Context(), node, syscall.SIGKILL))
	s.Shell(node, `nodectl cleanup --config $NODENET_LAB_NODE_DIR/Nodefile --state $NODENET_LAB_NODE_DIR/state
		rm -r $NODENET_LAB_NODE_DIR/state`)
}

func (s vpsLab) restart(node string) {
	s.T().Helper()
	s.must(s.Lab.Kill(s.T().Context(), node, syscall.SIGTERM))
	s.must(s.Lab.Start(s.T().Context(), node))
}

// joinFromHome types the two commands of docs/operations/replace-vps.md.
func (s vpsLab) joinFromHome(node, host, flags string) string {
	s.T().Helper()
	s.must(s.Lab.Start(s.T().Context(), node)) // as the package does: the daemon creates a key and a cluster
	s.Until(node, "nodectl peers")
	token := s.Match(s.Until("node2", "nodectl token --for "+host), `^(nn1\.\S+)$`)
	s.must(s.Lab.Kill(s.T().Context(), node, syscall.SIGTERM)) // as join does under systemd
	out := s.Run(node, "nodectl join "+flags+" "+token)
	s.must(s.Lab.Start(s.T().Context(), node))
	return out
}

// green waits until a node has no failure, and a direct path to another.
func (s vpsLab) green(node, peer, endpoint string) {
	s.T().Helper()
	s.Until(node, "nodectl encryption status", "^"+peer+` +alive +direct +`+endpoint)
	s.Until(node, "nodectl status")
}

// TestSystemLostVPS follows docs/operations/replace-vps.md: with the saved key, with a change of address, and without the key.
func TestSystemLostVPS(t *testing.T) {
	for _, program := range []string{"wg-quick", "wg", "wireguard-go", "curl"} {
		needs.Program(t, program)
	}
	s := vpsLab{scenario.Up(t, lab.Options{Name: "lost", Sites: []lab.Site{{Kind: lab.SiteFirewall, Nodes: 1},
		{Kind: lab.SiteHome, Nodes: 1}, {Kind: lab.SiteElastic, Nodes: 1}}})}
	s.Run("node3", "nodectl leave --yes")
	s.Eventually("the spare's daemon ends", time.Minute, func() error {
		if s.Lab.Node(3).Proc.Alive() {
			return errors.New("it runs")
		}
		return nil
	})
	s.Shell("node3", `cd $NODENET_LAB_NODE_DIR; nodectl cleanup --config Nodefile --state $PWD/state; rm -r state
		sed -i 's/name node3/name node1/' Nodefile`)
	s.Workload(2, "photos", "--label app=photos").Serve(80)
	s.Run("node2", "nodectl service add photos --vip 10.96.0.30 --port 80 --select app=photos")

	t.Log("prepare: a DNS name, a device, and a copy of the key")
	s.resolveTo("198.19.1.11", 1, 2, 3)
	s.Shell("node1", `cd $NODENET_LAB_NODE_DIR; sed -i 's/name node1/&\n endpoint `+vpsName+`/' Nodefile`)
	s.restart("node1")
	s.Shell("node1", "cp $NODENET_LAB_NODE_DIR/state/node.key vps.key")
	phone := &stockDevice{Workload: s.Existing("lost-out"), s: s.Scenario, link: fmt.Sprint("pho", time.Now().UnixMilli()%1e9)}
	s.Until("node1", "nodectl status", `\breachable at 198\.19\.1\.11:7947`)
	s.Shell("node1", "umask 077; nodectl device add phone --network pods >"+phone.link+".conf")
	config := s.Run(scenario.Machine, "cat "+phone.link+".conf")
	s.Want(config, "^Endpoint = "+vpsName+":7947$")
	phone.addr = s.Match(config, `^Address = (.*)/32$`)
	toggle := func() {
		t.Helper()
		phone.must(`mount --bind hosts /etc/hosts; ! ip link show $link || wg-quick down ./$link.conf
			wg-quick up ./$link.conf >up.log 2>&1 || { cat up.log; exit 1; }`)
		phone.gets("10.96.0.30", "photos")
	}
	defer phone.must("! ip link show $link || wg-quick down ./$link.conf")
	toggle()
	s.Run("node2", "nodectl trust deny 10.19.0.0/16 --on node1")
	s.Want(s.Run("node2", "nodectl token"), "behind NAT.*--for HOST.*A token from node1")

	t.Log("the VPS is lost, and the home server restarts without a peer")
	s.wipe("node1")
	s.restart("node2")
	s.resolveTo("198.19.3.11", 2, 3)
	s.Want(s.joinFromHome("node3", vpsName, "--key vps.key"), "^endpoint +"+vpsName+":7947$")
	s.green("node2", "node1", `198\.19\.3\.11:7947`)
	s.green("node3", "node2", "")
	toggle()
	s.Run("node2", "nodectl network add more 10.77.0.0/16") // the lost node had created the cluster

	t.Log("services and published ports work on the public address behind 1:1 NAT")
	s.publicPorts("198.19.3.11")

	t.Log("dynamic DNS: the only reachable node gets another address, which its own resolver does not show")
	s.resolveTo("127.0.1.1", 3)
	s.resolveTo("0.0.0.0", 2)
	s.Run(scenario.Machine, "nodectl lab site renumber site3")
	s.Until("node2", "nodectl peers", `^node1 +dead`)
	s.resolveTo("198.19.3.111", 2)
	s.green("node2", "node1", `198\.19\.3\.111:7947`)
	s.Until("node3", "nodectl status", "endpoint "+vpsName+":7947: .*198.19.3.11 stays in use")
	toggle()

	t.Log("without the key, a new node joins and the lost one is forgotten")
	s.wipe("node3")
	s.Shell("node1", `sed -i 's/name node1/name vps2/; /endpoint/d' $NODENET_LAB_NODE_DIR/Nodefile`)
	s.Reject(s.joinFromHome("node1", "198.19.1.11", ""), "^endpoint")
	s.Until("node2", "nodectl peers", `^vps2 +alive`, `^node1 +dead`)
	s.Until("node2", "nodectl node forget node1")
	s.Until("node2", "sh -c 'nodectl status || true'", "the rule `trust deny 10.19.0.0/16 --on node1` matches no node")
	s.Run("node2", "nodectl trust rm 10.19.0.0/16 --on node1")
	s.Run("node2", "nodectl device rm phone")
	s.green("node2", "vps2", `198\.19\.1\.11:7947`)
}

// publicPorts opens a service and a published port on the public address of node3.
func (s vpsLab) publicPorts(public string) {
	s.T().Helper()
	s.Run("site3", "nft insert rule ip router forward tcp dport { 25565, 8080 } accept") // the provider's firewall
	near := s.Workload(3, "near", "")
	near.Serve(80)
	s.Run("node2", "nodectl service add game --port 25565:80 --select app=photos --address "+public)
	s.Run("node3", "nodectl publish add "+public+":8080 near:80")
	get := "curl -sS --max-time 2 http://" + public
	s.Until("outside", get+":25565", "photos saw 203.0.113.10")
	s.Until("outside", get+":8080", "near saw 203.0.113.10")
	for _, node := range []string{"node2", "node3"} {
		s.Until(node, get+":25565", "photos saw")
	}
	s.Until(scenario.Machine, "ip netns exec near "+get+":25565", "photos saw "+near.Addr)
	at := strings.ReplaceAll(public, ".", `\.`)
	s.Want(s.Run("node3", "nodectl exposure --from internet"), `game\.default +`+at+` +25565`, `near\S* +`+at+` +8080`)
	s.Want(s.Fail("node3", "nodectl service add other --port 25565 --select a=b --address 192.168.1.11"),
		"belongs to service game")
	s.Want(s.Fail("node3", "nodectl service add other --port 7947 --select a=b --address "+public), "towards its peers")
	s.Until("node3", "nodectl status")
}
