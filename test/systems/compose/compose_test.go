// Package compose follows the README, the Docker tutorial and docs/guides/compose.md on three servers with systemd,
// Docker and Compose.
package compose

import (
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

var requests = flag.Int("requests", 60, "the least number of requests of each act; an act is repeated until it has them")

const (
	// programs is what `.ci/compose` makes.
	programs = "/var/cache/nodenet-test/compose-1"
	host     = "shop.home.arpa"
)

// images imports what a registry would have. The API takes a second to start, and names its version and container.
// As the page asks, it accepts connections for a second after its stop signal: nginx alone would reset the queued ones
// before nodenet can know of the signal. Its version 3 never listens on server2.
const images = `docker tag bb busybox
install -D /share/docker-compose /usr/local/lib/docker/cli-plugins/docker-compose
docker import -c 'ENV PATH=/bin:/usr/sbin' -c 'STOPSIGNAL SIGQUIT' -c 'CMD ["nginx", "-g", "daemon off;"]' /share/nginx.tar nginx
docker create --name image nginx
for v in 1 2 3; do
	cat >/tmp/api <<-END
		echo "server { listen 8080; return 200 'version $v on \$(hostname)'; }" >/etc/nginx/conf.d/api.conf
		sleep 1; nginx -g 'daemon off;' &
		trap 'sleep 1; kill -QUIT \$!; wait' QUIT
		wait
	END
	[ $v$(hostname) != 3server2 ] || echo 'trap exit QUIT; sleep 1d & wait' >/tmp/api
	docker cp /tmp/api image:/api; docker commit -c 'CMD ["sh", "/api"]' image shop-api:$v
done
docker rm image
[ $(hostname) != server1 ] ||
	docker import -c 'ENV PATH=/bin' -c 'STOPSIGNAL SIGINT' -c 'CMD ["sh", "-e", "/start"]' /share/postgres.tar postgres`

// shop is the page's application, with a reader of the page.
type shop struct {
	*servers.Reader
	s         *scenario.Scenario
	lan       *servers.LAN
	authority string
	// reconnects makes half of the requests open a connection of their own.
	reconnects bool
}

func TestSystemCompose(t *testing.T) {
	needs.System(t, programs)
	s := scenario.New(t)
	lan := servers.BootWithSSH(s, 3, servers.NewDocker, servers.OldDocker, servers.NewDocker)
	for _, name := range []string{"docker-compose", "nginx.tar", "postgres.tar"} {
		lan.Put(name, filepath.Join(programs, name))
	}
	deb := servers.Package(t)
	lan.Put(filepath.Base(deb), deb)
	lan.Each(images + "\necho force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test")
	lan.Servers[0].Run("cp /share/*.deb .")
	followTutorial(lan, servers.DockerOfAll(t))
	shareAddresses(s, lan)

	first, last := lan.Servers[0], lan.Servers[2]
	last.Run(`echo hello >/srv/index.html
		docker run -d --init --restart always -v /srv/index.html:/index.html --name public -p 8080:80 bb httpd -f
		docker run -d --init --restart always -v /srv/index.html:/index.html --name private bb httpd -f`)

	page := &shop{Reader: lan.Read("docs/guides/compose.md"), s: s, lan: lan}
	page.Follow("Start it")
	page.Follow("HTTPS")
	page.authority = first.Run("nodectl ingress ca")
	page.Follow("Protect the database")
	first.Until("docker compose -p staging exec api nc -w 2 db 5432 </dev/null")
	first.Run("docker run --rm --network staging bb sh -c '! nc -w 2 10.211.0.200 5432 </dev/null'")
	first.Run("docker compose -p staging --profile db down -v; nodectl network rm staging")
	first.Run("docker compose exec db psql -U postgres -c \"create table orders as select 'kept' as what\"")

	first.Until("nodectl explain shop-api-1")

	page.act("Roll out a new version", lan.Servers)
	page.wantAnswers("version 2 on", "version 1 on")
	page.oneReplica()
	page.act("Scale", lan.Servers)
	page.act("Stop, pause or drain a container", lan.Servers)
	page.drainedGetsNothing()
	page.act("Restart Docker", lan.Servers)
	page.rebootHolder()
	page.wantBridgeAsWithoutNodenet(last)

	habits(lan.Servers[1], first)

	page.Follow("Prune")
	s.Want(first.Run("docker compose exec db psql -U postgres -Atc 'select * from orders'"), `^kept$`)
	first.Run("docker network ls | grep -E '[0-9a-f]{64}'; docker compose --profile db up -d --force-recreate")
	s.Want(first.Run("nodectl endpoints"), `^shop-db-1\S* +10\.210\.0\.200\b`)
	s.Reject(last.Run("docker ps -a"), "shop-db")
	first.Run("docker network create -d nodenet --ipam-driver nodenet --internal back")
	first.Until("! docker network ls | grep -E '[0-9a-f]{64}'")
	first.Run("docker run -d --init --network back -l nodenet.io/service=hidden:80 bb httpd -f")
	first.Until("nodectl doctor | grep 'hidden.*internal network'")
	for _, srv := range lan.Servers {
		// This LAN has no name server to forward to.
		srv.Until("nodectl status >/tmp/status && ! grep -v '^dns ' /tmp/status | grep FAIL")
	}

	page.act("Remove nodenet from a server", lan.Servers[:2])
	page.wantBridgeAsWithoutNodenet(last)
	if len(page.Steps) > 0 {
		t.Errorf("the section %q was not run", page.Steps[0].Section)
	}
}

const tutorial = "docs/getting-started/docker.md"

// followTutorial goes from three bare servers with Docker to a cluster.
func followTutorial(lan *servers.LAN, all servers.Docker) {
	page := lan.Read(tutorial)
	for i := range page.Steps {
		page.Steps[i].Output = restartAdvice(page.Steps[i].Output, all)
	}
	for len(page.Steps) > 0 {
		page.Follow(page.Steps[0].Section)
	}
	lan.Servers[0].Until("nodectl status | grep '3 nodes, 3 alive'")
}

// restartAdvice adapts the tutorial's output to servers that all have one version of Docker. `node add` recommends a
// restart for each old Docker, which in the tutorial is that of server2.
func restartAdvice(output string, all servers.Docker) string {
	const plain = "joined  Docker, Podman\n"
	const advised = "joined  Docker, Podman  nodectl runtime setup --restart\n"
	switch all {
	case servers.OldDocker:
		return strings.ReplaceAll(output, plain, advised)
	case servers.NewDocker:
		return strings.ReplaceAll(output, advised, plain)
	}
	return output
}

// The README needs no servers of its own, because the tutorial begins with the same commands.
func TestSystemREADMEBeginsTheTutorial(t *testing.T) {
	steps := scenario.Transcript(t, tutorial)
	readme := slices.DeleteFunc(scenario.Transcript(t, "README.md"), func(step scenario.Step) bool {
		return !strings.HasPrefix(step.Where, "server")
	})
	same := func(a, b scenario.Step) bool {
		return a.Where == b.Where && a.Command == b.Command && (a.Output == "" || slices.Equal(a.Patterns(), b.Patterns()))
	}
	if len(readme) == 0 || !slices.EqualFunc(readme, steps[:min(len(readme), len(steps))], same) {
		t.Errorf("the README has:\n%+v\nbut %s has:\n%+v", readme, tutorial, steps)
	}
}

// act follows a section under load. No request may fail, to those servers or to the shared addresses.
func (p *shop) act(section string, asked []*servers.Server, shared ...string) {
	t := p.s.T()
	t.Helper()
	p.awaitAnswers(asked)
	l := p.startLoad(append(addresses(asked), shared...), host)
	defer l.stop()
	from := p.Steps
	p.Follow(section)
	for l.count() < *requests && !strings.HasPrefix(section, "Remove") {
		p.lan.Servers[0].Until("nodectl service ls | grep '^api.* 3/3'")
		if strings.HasPrefix(section, "Roll out") {
			for _, srv := range p.lan.Servers {
				srv.Run("echo VERSION=1 >.env; docker compose up -d")
				srv.Until("nodectl service ls | grep '^api.* 3/3'")
			}
		}
		p.lan.Each("systemctl reset-failed docker") // its unit allows three starts a minute
		p.Steps = from
		p.Follow(section)
	}
	p.wantNoFailure(section, l)
}

// wantNoFailure ends a load after some more requests.
func (p *shop) wantNoFailure(section string, l *load) {
	t := p.s.T()
	t.Helper()
	p.await(l, 20)
	l.stop()
	t.Logf("| %s | %d of %d failed |", section, len(l.failures), l.count())
	if len(l.failures) == 0 {
		return
	}
	t.Errorf("%s: these requests failed:\n%s", section, strings.Join(l.failures, "\n"))
	for _, srv := range p.lan.Servers {
		out, _ := srv.Try("docker logs --tail 5 shop-web-1 2>&1") // an error is in the output too
		t.Logf("nginx on %s:\n%s", srv.Name, out)
	}
}

// await waits until n more requests have ended.
func (p *shop) await(l *load, n int) {
	want := l.count() + n
	p.s.Eventually("requests end", servers.Soon, func() error {
		if got := l.count(); got < want {
			return fmt.Errorf("%d of %d", got, want)
		}
		return nil
	})
}

func (p *shop) awaitAnswers(asked []*servers.Server) {
	for _, srv := range asked {
		srv.Until("curl -fsSk --resolve " + host + ":443:" + srv.Addr + " https://" + host + "/")
	}
}

// wantAnswers asks the shop 30 times. Each answer must have one text, and none the other.
func (p *shop) wantAnswers(all, none string) {
	t := p.s.T()
	t.Helper()
	l := p.startLoad(addresses(p.lan.Servers), host)
	p.await(l, 30)
	l.stop()
	wrong := func(a string) bool { return !strings.Contains(a, all) || strings.Contains(a, none) }
	if len(l.failures) > 0 || slices.ContainsFunc(l.answers, wrong) {
		t.Errorf("want %q and never %q, got:\n%s", all, none, strings.Join(slices.Concat(l.failures, l.answers), "\n"))
	}
}

// drainedGetsNothing: the nginx beside a drained container has that container's address for the name api.
func (p *shop) drainedGetsNothing() {
	srv := p.lan.Servers[1]
	srv.Until("nodectl service ls | grep '^api.* 3/3'")
	addr := srv.Run("docker inspect -f '{{.NetworkSettings.Networks.shop.IPAddress}}' shop-api-1")
	srv.Run("nodectl service drain api.shop " + addr + "; nodectl wait --converged")
	p.wantAnswers("version", srv.Run("docker compose exec api hostname"))
	srv.Run("nodectl service drain api.shop " + addr + " --undo")
}

// wantBridgeAsWithoutNodenet: on Docker's own bridge, a published port is open to the LAN, and another one is closed.
func (p *shop) wantBridgeAsWithoutNodenet(srv *servers.Server) {
	t := p.s.T()
	t.Helper()
	curl := func(at string) error {
		return p.lan.Client("curl", "-fsS", "-m", "2", "--noproxy", "*", "http://"+at+"/").Run()
	}
	p.s.Eventually("the published port answers", servers.Soon, func() error { return curl(srv.Addr + ":8080") })
	addr := srv.Run("docker exec private hostname -i")
	srv.Until("docker exec public wget -q -T 2 -O - http://" + addr + "/")
	if out, err := p.lan.Client("ip", "route", "replace", addr, "via", srv.Addr).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if curl(addr) == nil {
		t.Errorf("the LAN reaches an unpublished port of %s", addr)
	}
}
