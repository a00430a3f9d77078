package runtimes

import (
	"fmt"

	"nodenet/test/harness/scenario"
)

// sharedNetworks is a part of TestSystemTraefikLabels: containers on the host's network and behind a sidecar. reload
// gives the first node a mapping.
func sharedNetworks(s *scenario.Scenario, m *machine, reload func(mapping string)) {
	const (
		status = "sh -c 'nodectl status -o json || true'"
		dryRun = "sh -c 'nodectl ingress traefik || true'"
	)
	start := func(name, network string, port int, script string, labels ...string) {
		flags := fmt.Sprintf(" -l 'traefik.http.routers.%s.rule=Host(`%[1]s.test`)'"+
			" -l traefik.http.services.%[1]s.loadbalancer.server.port=%d", name, port)
		for _, label := range labels {
			flags += " -l traefik.http.services." + name + ".loadbalancer." + label
		}
		m.run(run + name + " --network " + network + " -l traefik.enable=true" + flags +
			" bb sh -c 'echo " + name + " >/index.html; " + script + "; exec sleep 1000'")
	}
	gets := func(name, want string) { // through the other node
		s.T().Helper()
		s.Until("outside", "curl -sSk -w %{http_code} --connect-to ::"+s.Lab.Node(2).Addr.String()+": https://"+name+".test/", want)
	}
	refused := func(name, why string) {
		s.T().Helper()
		s.Until("node1", status, "router "+name+" of container "+name+" is not served: "+why)
		s.Until("node1", dryRun, name+` .*not served: `+why)
		s.Gone("node2", "nodectl ingress ls", `\b`+name+`\.test`)
	}

	s.T().Log("a shared network needs level 2")
	reload("\ntraefik_labels {\n entrypoint websecure public\n}\n")
	m.run(run + "vpn --network pods bb sleep 1000")
	start("films", "container:vpn", 8080, "httpd -p 8080 -h /")
	start("music", "container:vpn", 8081, "httpd -p 8081 -h /")
	start("home", "host", 8123, "true")
	refused("films", "network_mode container:vpn needs `level 2`")
	refused("home", "network_mode host needs `level 2`")
	reload("\ntraefik_labels {\n level 2\n entrypoint websecure public\n}\n")
	gets("films", "films\n200")
	gets("music", "music\n200")

	s.T().Log("a container on the host's network is served while it listens")
	refused("home", "the container does not listen on port 8123 yet")
	m.run("docker exec home httpd -p 127.0.0.1:8123 -h /")
	refused("home", `the container listens only on 127\.0\.0\.1:8123`)
	const stopServer = "docker exec home sh -c 'kill $(pidof httpd)'"
	m.run(stopServer)
	m.sees("docker exec home httpd -p 8123 -h / && echo started", "started")
	gets("home", "home\n200")

	s.T().Log("labels reach no port of another process")
	start("thief", "host", 8123, "true")
	start("prober", "host", 8124, "httpd -p "+s.Lab.Node(1).Addr.String()+":8124 -h /", "healthcheck.path=/", "healthcheck.port=8123")
	start("lan", "host", 8125, "httpd -p "+s.Lab.Node(1).Addr.String()+":8125 -h /")
	refused("thief", "port 8123 of the host belongs to a process outside the container")
	refused("prober", "port 8123 of the host belongs to a process outside the container")
	gets("lan", "lan\n200")
	m.run(stopServer)
	m.sees("docker exec thief httpd -p 8123 -h / && echo started", "started")
	refused("home", "port 8123 of the host belongs to a process outside the container")
	gets("thief", "thief\n200")

	s.T().Log("a sidecar that restarts leaves its containers behind")
	m.run("docker restart -t 0 vpn")
	refused("films", "container vpn has restarted, and films is left in its old network: restart films")
	m.run("docker restart -t 0 films")
	gets("films", "films\n200")
	m.run("docker rm -f films music vpn home thief prober lan")
	s.Gone("node2", "nodectl endpoints", "thief|lan")
}
