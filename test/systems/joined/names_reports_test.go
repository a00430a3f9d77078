package joined

import (
	"fmt"
	"strings"

	"nodenet/dns/plugin/plugintest"
)

// replicasAreNoProblem runs while the cluster has only one project. Its service app has no port and no label.
func (w *nameWalk) replicasAreNoProblem() {
	for _, on := range w.hosts {
		on.Until("nodectl endpoints | grep -c shop-app- | grep -x 2")
		w.Eventually("the status of "+on.Name, *namesPatience, func() error {
			if strings.Contains(on.Run("nodectl status -o json"), "name-shared") {
				return fmt.Errorf("it has name-shared:\n%s", on.Run("nodectl status"))
			}
			return nil
		})
	}
}

// expect checks one response without the model.
func (w *nameWalk) expect(client, question string, want string) {
	w.T().Helper()
	if got := w.named(client).ask("udp", question); got != want {
		w.T().Errorf("%s, %s: %s, want %s", client, question, got, want)
	}
}

func (w *nameWalk) shopAddr(of string) string { return w.named(of).addrs["shop"] }

func (w *nameWalk) runningReports() {
	// docker/compose#8223, moby/moby#41961: two projects have one service name on a shared network.
	// Each client has the other project's db on its own host.
	w.expect("shop-app-2", "db", w.shopAddr("shop-db-1"))
	w.expect("stage-app-1", "db", w.shopAddr("stage-db-2"))

	// moby/moby#20448: the AAAA query for a container's name goes to the host's name server.
	w.upstream.Clear()
	w.expect("shop-app-2", "db AAAA", "NOERROR")
	if w.hasLeaked("db") {
		w.T().Error("an upstream has got the AAAA query for db")
	}

	// docker/compose#3492: with its service's aliases, a container of `compose run` gets a share of the traffic.
	w.expect("shop-app-1", "web", w.shopAddr("shop-web-1"))
	for _, on := range w.hosts {
		backends := on.Run("nodectl service show front.shop")
		w.Want(backends, `\b`+w.shopAddr("shop-web-1")+`\b`, `\b`+w.shopAddr("shop-web-2")+`\b`)
		w.Reject(backends, `\b`+w.shopAddr("shop-web-run-1")+`\b`)
	}
}

// lanGetsPublicName asks a node from a machine of the LAN, for which the cluster's db.shop hides nothing.
func (w *nameWalk) lanGetsPublicName() {
	want := w.controls[w.named("shop-app-1")].ask("udp", "db.shop")
	conn, err := w.lan.Dial(w.T().Context(), "udp", w.hosts[0].Addr+":53")
	w.check(err)
	defer conn.Close()
	m, err := exchange(conn, "db.shop")
	w.check(err)
	if got := plugintest.Data(m); got != want {
		w.T().Errorf("a machine of the LAN, db.shop: %s, want %s", got, want)
	}
}

func (w *nameWalk) degradedReports() {
	// moby/libnetwork#2137: DNS returns replicas that are not healthy.
	w.expect("shop-app-1", "web", w.shopAddr("shop-web-2"))

	// rancher/rancher#6149, linuxserver/docker-speedtest-tracker#27: a container's name resolves in the search domain.
	client := w.named("shop-app-1")
	found, err := client.lookUp([]string{"db"})
	w.check(err)
	w.noteFailure(nameProbe{client: client, name: "db"}, "NXDOMAIN")
	if found["db"] != "NXDOMAIN" {
		w.T().Errorf("the stopped db resolves to %s", found["db"])
	}
	w.report("lookups", w.compareLookups())
}
