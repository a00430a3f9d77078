package runtimes

import (
	"os"
	"path/filepath"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// traefikContainers starts Traefik by a script, with a file of the container behind a link, and a directory of the host.
// The container "other" only looks like Traefik.
const traefikContainers = `mkdir -p /srv/rules/more /srv/image/conf
cd /srv/image
cat >conf/real.toml <<'END'
global.checkNewVersion = false
entryPoints.websecure = {address = ":443", http = {tls = {}, middlewares = ["login@file"]}}
entryPoints.lan.address = ":80"
providers.docker.exposedByDefault = false
providers.file.directory = "/rules"
END
ln -s real.toml conf/link.toml
echo 'http: {middlewares: {login: {basicAuth: {usersFile: /rules/users}}}}' >/srv/rules/more/login.yml
echo 'bert:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/' >/srv/rules/users
title=org.opencontainers.image.title=Traefik
docker create --name traefik -l $title -p 443:443 -p 127.0.0.1:80:80 -e CF_DNS_API_TOKEN=H6uskkkW -v /srv/rules:/rules:ro \
	-v /srv/traefik:/traefik:ro -v /lib:/lib:ro -v /lib64:/lib64:ro -v /run/docker.sock:/var/run/docker.sock \
	bb sh -c 'exec /traefik --configFile=/conf/link.toml'
docker cp . traefik:/
docker start traefik
docker run -d --name wiki --network pods -l traefik.enable=true -l 'traefik.http.routers.wiki.rule=Host("wiki.test")' \
	-l traefik.http.services.wiki.loadbalancer.server.port=80 bb sleep 1000
docker run -d --name other -l $title --network none bb sleep 1000`

// generateMapping returns the file that the dry run writes for a Traefik, which is gone afterwards. The container app
// serves app.test, and the Nodefile has no block traefik_labels.
func generateMapping(t *testing.T, m *machine) string {
	s := m.s
	s.Run(scenario.Machine, "cp "+needs.Program(t, "traefik")+" /proc/"+m.pid+"/root/srv/traefik")
	m.run(traefikContainers)
	s.Until("node1", "curl -sSk -w %{http_code} --connect-to ::127.0.0.1: https://wiki.test/", "401")

	// Each dry run with the entrypoint's login fails, because the router admin has a second one.
	const dryRun = "nodectl ingress traefik"
	s.Want(s.Fail("node1", dryRun+" --generate"), "containers other, traefik run Traefik: pick one with --container")
	s.Want(s.Fail("node1", dryRun+" --container other"), "all routes are closed: a script or another program starts Traefik")
	m.run("docker rm -f other")
	shown := s.Fail("node1", dryRun)
	s.Want(shown, "configured by: /conf/link.toml, /rules/more/login.yml, /rules/users", "entrypoint websecure public",
		"lan is private, because it is published on 127.0.0.1", `wiki.test +to wiki-\w+.default, public, user`,
		`basicauth.users \(hidden\)`)

	file := filepath.Join(s.Dir(), "generated")
	s.Reject(shown+s.Fail("node1", dryRun+" -o json --write "+file), "H6uskkkW")
	s.Want(s.Run("node1", "stat -c %a "+file), "^600")
	s.Want(s.Fail("node1", dryRun+" --write "+file), "exists: choose another name")
	must(t, os.Chmod(file, 0o644))
	s.Want(s.Fail("node1", dryRun+" --force --write "+file), "wrote ")
	s.Want(s.Run("node1", "stat -c %a "+file), "^600")
	s.Reject(s.Fail("node1", dryRun+" -f "+file), "warning")
	s.Want(s.Run("node1", dryRun+" -f "+filepath.Join(s.Dir(), "mapping")),
		"warning: entrypoint websecure protects less than in Traefik: a password")

	m.run("docker rm -f traefik wiki")
	text, err := os.ReadFile(file)
	must(t, err)
	return string(text)
}
