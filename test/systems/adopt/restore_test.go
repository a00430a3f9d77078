package adopt

import (
	"os"
	"strings"
	"testing"
)

// TestSystemRestoreOnNewHost runs the manual's steps for a backup on one server, and those for a restore on another.
func TestSystemRestoreOnNewHost(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operations/maintenance.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Back up and restore")
	blocks := strings.Split(strings.NewReplacer(
		"nodenet.snapshot", "nodenet.snapshot --passphrase-file - <<<'five words make a passphrase'",
		"nodectl node forget", "# there is no other node:").Replace(section), "```")
	backUp, restore := blocks[1], blocks[3]
	const web = "docker run -d --init --name web --network pods --expose 80 -l traefik.enable=true " +
		"-l 'traefik.http.routers.web.rule=Host(`web.internal`)' bb httpd -f"

	old := boot(t, past{servers: 2, prepare: func(*host) {}})
	old.lan.Each("dpkg --force-unsafe-io -i /share/nodenet.deb")
	old.Run("nodectl runtime setup --restart")
	old.Until("docker network inspect pods")
	old.Run(web)
	old.Until("nodectl status | grep 'labels of container web are ignored'")
	old.Run(`printf 'traefik_labels {\n entrypoint web private\n}\n' >>/etc/nodenet/Nodefile; systemctl reload nodenet`)
	old.Until("nodectl ingress ls | grep web.internal && ! nodectl status | grep 'are ignored'")
	old.Run("docker rm -f web" + backUp)
	for _, file := range []string{"nodenet.snapshot", "nodenet-config.tar.gz"} {
		old.lan.Put(file, old.Path("/root/"+file))
	}
	old.PowerOff()

	replacement := old.lan.Servers[1]
	replacement.Run("cp /share/nodenet.snapshot /share/nodenet-config.tar.gz /root" + restore)
	replacement.Until("docker network inspect pods")
	replacement.Run(web)
	replacement.Until("nodectl ingress ls | grep web.internal")
	replacement.Until("docker run --rm bb nslookup -type=a web.default.svc.cluster.local")
}
