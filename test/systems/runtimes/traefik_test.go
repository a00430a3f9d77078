package runtimes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemTraefikLabels follows docs/guides/traefik.md with a real Docker. Package test/systems/traefik compares the responses.
func TestSystemTraefikLabels(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	m := withDocker(s, 1, newer)
	const (
		user    = "anna:$2y$05$yfKXPGSCSLb0TfxpbIXG4uxwk5Au40B7NRp.ud7ifLrtV5tCFCqN6"
		mapping = "\ntraefik_labels {\n entrypoint websecure public\n}\n"
		status  = "nodectl status -o json"
	)
	run := func(name, flags string, labels ...string) {
		m.run("docker run -d --name " + name + " " + flags + " -l traefik.enable=true -l 'traefik." +
			strings.Join(labels, "' -l 'traefik.") + "' bb sh -c 'echo " + name + " >/index.html; exec httpd -f -p 8080 -h /'")
	}
	gets := func(path, want string) { // through the other node
		t.Helper()
		s.Until("outside", "curl -sSk -w %{http_code} --connect-to ::"+s.Lab.Node(2).Addr.String()+": https://app.test"+path, want)
	}
	nodefile := filepath.Join(s.Lab.Node(1).Dir, "Nodefile")
	before, err := os.ReadFile(nodefile)
	must(t, err)
	reload := func(more string) {
		must(t, os.WriteFile(nodefile, append(before[:len(before):len(before)], more...), 0o600))
		must(t, unix.Kill(s.Lab.Node(1).Proc.PID, unix.SIGHUP))
	}

	m.run("docker network create -d nodenet --ipam-driver nodenet proxy")
	run("shared", "--network none", "http.middlewares.auth.basicauth.users="+user)
	run("app", "--network pods --network proxy --expose 8080", "docker.network=proxy",
		"http.routers.app.rule=Host(`app.test`)", "http.routers.app.entrypoints=websecure",
		"http.routers.admin.rule=Host(`app.test`) && PathPrefix(`/admin`)", "http.routers.admin.middlewares=auth")

	t.Log("a dry run changes nothing")
	s.Want(s.Fail("node1", "nodectl ingress traefik"), "not served: entrypoint websecure is not mapped")
	s.File("mapping", mapping)
	s.Want(s.Run("node1", "nodectl ingress traefik -f "+filepath.Join(s.Dir(), "mapping")),
		`app +admin +app.test/admin +to app-\w+.proxy, string_prefix, public, user`, "needs the middlewares of container shared")
	s.Reject(s.Run("node1", "nodectl ingress ls"), "app.test")

	t.Log("the mapping that follows from Traefik's container outlasts it")
	reload(generateMapping(t, m))
	gets("/", "401")
	gets("/ -u bert:test", "app\n200")

	t.Log("the operator turns it on")
	reload(mapping)
	gets("/", "app\n200")
	gets("/admin.php", "401")
	s.Reject(s.Run("node2", "nodectl endpoints")+s.Run("node1", "nodectl ingress traefik"), "yfKXPG")

	t.Log("without its middleware the path is closed, and the rest is served")
	m.run("docker kill shared")
	s.Until("node1", "sh -c '"+status+" || true'", "traefik-refused", "router admin of container app is not served: no running container defines middleware auth")
	gets("/admin.php", "403")
	gets("/", "app\n200")
	m.run("docker start shared")
	gets("/admin.php", "401")
	s.Gone("node1", status, "traefik-refused")

	t.Log("a wrong label of nodenet closes a container's routers")
	run("stray", "--network proxy --expose 8080 -l nodenet.io/ingress-private=true",
		"http.routers.stray.rule=Host(`app.test`) && PathPrefix(`/stray`)")
	s.Until("node1", "sh -c '"+status+" || true'", "router stray of container stray is not served: label nodenet.io/ingress-private")
	gets("/stray", "403")
	m.run("docker rm -f stray")

	t.Log("the routes outlast a restart of the daemon")
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Until("node1", "nodectl status", "docker +ok +version")
	gets("/admin.php", "401")

	t.Log("and off")
	reload("")
	s.Gone("node2", "nodectl ingress ls", "app.test")
	s.Gone("node2", "nodectl service ls", "app-")

	t.Log("nodenet's own labels for the same")
	m.run("docker run -d --name own --network pods -l nodenet.io/service=own:8080 -l nodenet.io/service-port=9090 " +
		"-l nodenet.io/ingress=app.test -l 'nodenet.io/ingress-response-header=X-A a\nX-B b' " +
		"-l nodenet.io/ingress.m=app.test/m -l nodenet.io/ingress-port.m=9090 -l nodenet.io/ingress-strip-prefix.m=true " +
		"bb sh -c 'echo main >/index.html; echo metrics >/bin/index.html; httpd -p 9090 -h /bin; exec httpd -f -p 8080 -h /'")
	gets("/ -i", `(?s)x-a: a\s+x-b: b\s.*main\n200`)
	gets("/m/", "metrics\n200")
	m.run("docker rm -f app shared own")
	sharedNetworks(s, m, reload)
}
