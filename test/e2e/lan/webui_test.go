package lan

import (
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// TestSystemWebUIUnderSystemd: the page runs without privileges, and it and its login outlast a reboot.
func TestSystemWebUIUnderSystemd(t *testing.T) {
	s := scenario.New(t)
	l := servers.Boot(s, 1)
	l.Put("nodenet.deb", servers.Package(t))
	srv := l.Servers[0]
	srv.Run("dpkg --force-unsafe-io -i /share/nodenet.deb")
	s.Want(srv.Run(servers.AtTerminal("nodectl ui enable", "four words of mine", "four words of mine")), `https://nodenet\.home\.arpa/`)
	srv.Until("nodectl ingress ca >/root/ca.pem")
	curl := "curl -fsS --cacert /root/ca.pem -b /root/jar -c /root/jar -H 'Content-Type: application/json' " +
		"--resolve nodenet.home.arpa:443:" + srv.Addr + " https://nodenet.home.arpa/api/"
	srv.Until(curl + `login -d '{"password": "four words of mine"}'`)
	srv.Reboot()
	srv.Until(curl + `change -d '{"rule": {"name": "ads.example"}}'`)
	s.Want(srv.Run("nodectl dns rule ls; nodectl events"), `^ads\.example +block`, `web UI from `+srv.Addr)
	process := srv.Run("cat /proc/$(systemctl show -P MainPID nodenet-web-entry)/status")
	s.Want(process, `^Uid:\s+[1-9]`, `^CapEff:\s+0+$`)
}
