package upgrade

import "nodenet/test/harness/servers"

// together upgrades a cluster whose release cannot be mixed with today's. Nothing may split it before.
func (u upgrader) together() {
	const split = `would split the cluster, because a release before 0\.4\.0 runs on `
	refusesPackage := func(srv *servers.Server) {
		out := srv.Run("! DEBIAN_FRONTEND=noninteractive dpkg -i /share/new.deb 2>&1; nodectl version; " +
			"dpkg-query -W -f '${db:Status-Status}' nodenet")
		u.Want(out, split+"server1(,| and) server2", "^nodectl "+u.old+" ", "^installed$")
	}
	refusesPackage(u.third)
	u.third.Run("systemctl is-active nodenet; systemctl stop nodenet")
	refusesPackage(u.third)
	u.third.Run("systemctl start nodenet")
	u.lan.Each("nodectl wait --converged --timeout 1m")
	u.second.Until("[ $(nodectl peers | grep -c ' alive ') = 2 ]")

	u.previews(1, newPackage+"local ssh://server3", split+"server1: name all such nodes")
	u.previews(0, newPackage+all, "server1 +planned .*stop the daemon together .*, install, start the daemon")
	before := u.first.Run(hostState)
	u.exits(1, "--yes "+newPackage+"local ssh://server3", split+"server1", "no host was upgraded")
	u.exits(1, newPackage+all, "add --yes to stop the daemons of server1", "no host was upgraded")
	if after := u.first.Run(hostState); after != before {
		u.T().Errorf("a refused upgrade has changed the host from\n%s\nto\n%s", before, after)
	}

	// The installed nodectl leaves its record of the node's health behind when the package refuses.
	const record = "/var/lib/nodenet/upgrade/baseline.json"
	u.first.Run(`echo '{"reached":["stale"]}' | install -D -m 600 /dev/stdin ` + record)

	// If no host gets the package, the old daemons run again. Otherwise a host that fails stays stopped.
	const hook = "/etc/apt/apt.conf.d/99fail"
	u.lan.Each(`echo 'DPkg::Pre-Invoke {"false";};' >` + hook)
	u.exits(1, "--yes "+newPackage+all, "server1 +failed", "server3: starting the old daemon again")
	u.lan.Each("systemctl is-active nodenet; nodectl wait --converged --timeout 1m")
	u.first.Run("rm " + hook)
	u.second.Run("rm " + hook)
	u.exits(1, "--yes "+newPackage+all, "server1 +upgraded", "server2 +upgraded", "server3 +failed .*stays stopped")
	u.Reject(u.first.Run("cat "+record), "stale")
	u.third.Run("! systemctl is-active nodenet; rm " + hook)
	u.exits(0, "--yes "+newPackage+all, "server3 +upgraded +"+u.old)
}
