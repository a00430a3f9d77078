// Package swarm follows docs/guides/swarm.md on two servers that run a stack in Docker Swarm.
package swarm

import (
	"path/filepath"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// compose is from `.ci/compose`.
const compose = "/var/cache/nodenet-test/compose-1/docker-compose"

// images imports what a registry would have. Each program puts its name before the response of the next one.
const images = `install -D /share/docker-compose /usr/local/lib/docker/cli-plugins/docker-compose
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test
mkdir -p /bb/www/cgi-bin
image() {
	printf '#!/bin/sh\nnext=$(%s) && printf "\\r\\n%s%%s\\n" "$next"\n' "$3" "$2" >/bb/www/cgi-bin/index.cgi
	chmod +x /bb/www/cgi-bin/index.cgi
	tar -C /bb -c . | docker import -c 'ENV PATH=/bin' -c 'STOPSIGNAL SIGKILL' -c 'CMD ["httpd", "-f", "-h", "/www"]' - shop-$1
}
image web 'web, ' 'wget -T 2 -qO- api'
image api 'api, ' 'wget -T 2 -qO- db'
image db 'db: ' 'cat /data/orders'`

// stack needs no IPVS, which the kernels of test machines may lack. Swarm's VIPs and routing mesh would.
const stack = `cat >stack.yaml <<'END'
services:
  web:
    image: shop-web
    ports: [{target: 80, published: 8080, mode: host}]
    deploy: {mode: global, <<: &quick {endpoint_mode: dnsrr, restart_policy: {delay: 1s},
      update_config: {parallelism: 0, monitor: 1ms}}}
  api:
    image: shop-api
    deploy: {mode: global, <<: *quick}
  db:
    image: shop-db
    volumes: ["db:/data"]
    deploy: {placement: {constraints: [node.hostname==server1]}, <<: *quick}
volumes:
  db:
END
docker run --rm -v shop_db:/data bb sh -c 'echo 3 orders >/data/orders'
docker stack deploy --detach --resolve-image never -c stack.yaml shop`

func TestSystemSwarm(t *testing.T) {
	needs.System(t, filepath.Dir(compose))
	s := scenario.New(t)
	lan := servers.BootWithSSH(s, 2, servers.NewDocker, servers.OldDocker)
	deb := servers.Package(t)
	lan.Put(filepath.Base(deb), deb)
	lan.Put("docker-compose", compose)
	lan.Each(images)
	manager, worker := lan.Servers[0], lan.Servers[1]
	manager.Run("cp /share/*.deb .; docker swarm init --advertise-addr " + manager.Addr)
	worker.Run("docker swarm join --token " + manager.Run("docker swarm join-token -q worker") + " " + manager.Addr + ":2377")
	manager.Run(stack)

	// The page goes through web, api and db, wherever each of them runs.
	works := func(port string) {
		t.Helper()
		for _, srv := range lan.Servers {
			s.Eventually("the shop works at "+srv.Name+port, servers.Soon, func() error { return getShop(lan, srv.Addr+port) })
		}
	}
	page := lan.Read("docs/guides/swarm.md")
	page.Follow("Migrate from Docker Swarm")
	works(":8080")
	page.Follow("Install nodenet beside Swarm")
	works(":8080")
	page.Follow("Connect both sides")
	works(":8080")

	page.Follow("Move a stateless service")
	for _, srv := range lan.Servers {
		srv.Until(`test -z "$(docker ps -q --filter name=shop_api)"`)
	}
	works(":8080")
	page.Follow("Move a published port")
	works(":80")
	page.Follow("Move the database")
	works(":80")
	page.Follow("Leave Swarm")
	works(":80")
	for _, srv := range lan.Servers {
		// This LAN has no name server to forward to.
		srv.Until("nodectl status >/tmp/status && ! grep -v '^dns ' /tmp/status | grep FAIL")
	}
	if len(page.Steps) > 0 {
		t.Errorf("the section %q was not run", page.Steps[0].Section)
	}
}
