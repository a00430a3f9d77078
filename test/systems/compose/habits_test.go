package compose

import "nodenet/test/harness/servers"

// habits tries on one server what users of similar products have reported, and looks at it from another one.
func habits(here, there *servers.Server) {
	there.Run("docker run -d --init --name client --network shop bb sleep 1d")
	reaches := func(name string) { there.Until("docker exec client ping -c 1 -W 1 " + name) }
	unknown := func(name string) {
		there.Until("docker exec client ping -c 1 -W 1 " + name + " 2>&1 | grep 'bad address'")
	}

	// aacebedo/dnsdock#22: a renamed container kept its old name.
	here.Run("docker run -d --init --name one --network shop bb sleep 1d")
	reaches("one")
	here.Run("docker rename one two")
	reaches("two")
	unknown("one")

	// moby/moby#44009: an alias of two containers outlived them.
	here.Run("for n in aa bb; do docker run -d --init --name $n --network shop --network-alias pair bb sleep 1d; done")
	reaches("pair")
	here.Run("docker rm -f aa bb")
	unknown("pair")

	// weaveworks/weave#3009: a container with --ip and a restart policy was gone after a restart of Docker.
	// moby/swarmkit#2381: containers could not run on through that restart.
	here.Run("docker run -d --init --name fixed --restart always --network pods --ip " +
		here.Run("docker run --rm --network pods bb hostname -i | sed 's/[0-9]*$/200/'") + " bb sleep 1d")
	fixed := here.Run("docker exec fixed hostname -i")
	here.Run("systemctl reset-failed docker; systemctl restart docker")
	there.Until("ping -c 1 -W 1 " + fixed)
	here.Run(`docker start two; echo '{"live-restore": true}' | install -D /dev/stdin /etc/docker/daemon.json
		systemctl kill --kill-whom=main -s HUP docker`)
	here.Until("docker info | grep 'Live Restore Enabled: true'")
	// No health check may run during this restart. If dockerd 26 exits in the middle of one, the container's next
	// stop takes 20 seconds, and later starts end with status 137, also on a host without nodenet.
	here.Run("docker compose stop api")
	here.Run("systemctl reset-failed docker; systemctl restart docker; docker rename two three")
	here.Run("docker compose up -d --wait api")
	reaches("three")
	here.Until("docker exec three ping -c 1 -W 1 client")
	here.Run("docker rm -f three fixed")
	there.Run("docker rm -f client")
}
