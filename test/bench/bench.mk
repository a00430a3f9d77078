# Benchmarks. docs/reference/benchmarks.md has their results and methods.
# A new one is a test TestFigures… that calls needs.Target unless it gets -figures, and a target bench-NAME here.
# .ci/deps-bench installs its peers.

FIG_NODES ?= 300

.PHONY: bench bench-gossip bench-crowd bench-restart bench-ui bench-lb bench-dns bench-dhcp
.PHONY: earlier bench-packet bench-cni bench-net bench-ingress bench-ingress-scale bench-compose bench-growth bench-boot bench-gray bench-failover
.PHONY: bench-kubernetes bench-reactions bench-bulk

# A benchmark that fails makes its target fail, also where grep picks the lines to show.
bench-%: SHELL := bash
bench-%: .SHELLFLAGS := -o pipefail -c

# EARLIER=COMMIT adds that build as a peer. It takes turns with this one in the benchmarks of PAIRED. The others run in
# its source tree first.
PAIRED := bench-packet bench-net bench-dns bench-dhcp bench-crowd bench-growth
UNPAIRED := bench bench-gossip bench-restart bench-ui bench-lb bench-cni bench-ingress bench-ingress-scale bench-compose \
  bench-boot bench-gray bench-failover
ifdef EARLIER
PEER := -earlier $(CURDIR)/bin/earlier
$(PAIRED): earlier
$(UNPAIRED): %: earlier-%
endif
earlier: go
	@./.ci/earlier '$(EARLIER)' >/dev/null
earlier-%: go
	@src=$$(./.ci/earlier '$(EARLIER)') && echo '== $(EARLIER)' && $(MAKE) -s -C "$$src" $* EARLIER= && echo '== this build'

bench: go ## benchmarks
	go test -run '^$$' -bench . -benchmem ./...

bench-gossip: go ## gossip benchmarks; FIG_NODES=1000 needs 8 GB and several minutes
	@mkdir -p bin; go test -count=1 -timeout 30m ./gossip -run '^TestFigures$$' -figures -figures.nodes=$(FIG_NODES) -v >bin/figures.log 2>&1; status=$$?; \
	  grep -v '^ *--- PASS\|^=== \|took' bin/figures.log; exit $$status

bench-crowd: root build deps ## CPU at the start and at rest of 64 real daemons against Serf; BENCHFLAGS='-nodes 128'; as root
	@./.ci/deps-bench serf:serf
	@$(E2E) NODENET_E2E=1 go test -count=1 -timeout 60m -v ./test/bench/crowd -figures $(PEER) $(BENCHFLAGS) | \
	  grep '_test.go\|^ok\|FAIL'

bench-kubernetes: root packages deps-systems ## 5000 Services against kube-proxy and CoreDNS: time to the first packet, memory; as root
	@$(E2E) NODENET_E2E=1 go test -count=1 -timeout 60m -v ./test/bench/kubernetes -figures $(BENCHFLAGS) | grep '_test.go\|kubeproxy_\|^ok\|FAIL'

bench-restart: go ## a simulated power cut of FIG_NODES nodes, with loss and CPU time
	@$(PLAIN) go test -count=1 -timeout 2h -v ./gossip -run '^TestPowerCut$$' -restart.nodes=$(FIG_NODES)

bench-ui: go ## the web page with 1000 nodes and 10 000 services, in Chromium
	go test -count=1 -v ./daemon/ui -run '^TestFigures$$' -figures

bench-lb: root build deps-servers ## load balancer benchmarks, about ten minutes; as root
	@./.ci/releases
	@$(E2E) NODENET_E2E=1 NODENET_FIGURES=1 go test -count=1 ./test/e2e/routing -run '^TestFigures$$' -v | grep -v '^ *--- PASS\|^=== '
	@./.ci/deps-bench haproxy:haproxy nginx:nginx+libnginx-mod-stream || echo 'haproxy and nginx cannot be installed: left out' >&2
	@mkdir -p bin; go test -count=1 -timeout 15m ./test/bench/lb -run '^TestFigures$$' -figures -v >bin/figures-lb.log 2>&1; status=$$?; \
	  grep -v '^ *--- PASS\|^=== \|took' bin/figures-lb.log; exit $$status

bench-failover: root build deps ## floating IPs after a power cut, against keepalived; BENCHFLAGS='-rounds 6'; as root
	@./.ci/deps-bench keepalived:keepalived
	@PATH="$(CURDIR)/bin:$$PATH:/usr/sbin" NODENET_E2E=1 NODENET_BUILT="$(CURDIR)/bin/nodectl" $(PLAIN) go test -count=1 -timeout 30m -v \
	  ./test/bench/failover -figures $(BENCHFLAGS) >bin/figures-failover.log 2>&1; status=$$?; \
	  grep '^|\|^ok\|FAIL\|SKIPPED' bin/figures-failover.log; \
	  [ $$status = 0 ] || echo 'all output is in bin/figures-failover.log' >&2; exit $$status

bench-dns: root build ## the DNS server against Knot, NSD, Unbound, dnsmasq and CoreDNS: queries per CPU-second and more; as root
	@./.ci/deps-bench
	@./.ci/tools coredns
	$(PLAIN) go build -o bin/bench-dns ./test/bench/dns
	@PATH="$(CURDIR)/bin:$$PATH" ./bin/bench-dns $(PEER) $(BENCHFLAGS)
	@go test -run '^$$' -bench ZoneMemory -benchtime 1x ./dns/plugin/cluster | grep B/name

bench-dhcp: root build deps ## 4000 DHCP clients a second against Kea, a killed server, a VM that moves; as root
	@./.ci/deps-bench perfdhcp:kea-admin kea-dhcp4:kea-dhcp4-server
	@PATH="$(CURDIR)/bin:$$PATH:/usr/sbin" NODENET_E2E=1 NODENET_BUILT="$(CURDIR)/bin/nodectl" $(PLAIN) go test -count=1 -timeout 30m -v \
	  ./test/bench/dhcp -figures $(PEER) $(BENCHFLAGS) >bin/figures-dhcp.log 2>&1; status=$$?; \
	  grep '_test.go:[0-9]*: [^l]\|^ok\|FAIL\|SKIPPED' bin/figures-dhcp.log; \
	  [ $$status = 0 ] || echo 'all output is in bin/figures-dhcp.log' >&2; exit $$status

bench-cni: root package ## the plugin for container runtimes against the reference plugins; as root
	@./.ci/deps-bench /usr/lib/cni/bridge:containernetworking-plugins iptables:iptables
	@./.ci/deps systems
	@PATH="$(CURDIR)/bin:$$PATH" NODENET_E2E=1 go test -p 1 -count=1 -v ./test/bench/cni ./test/systems/runtimes ./test/systems/joined \
	  -run '^TestFigures$$' -figures | \
	  grep '×\|standby\|^ok\|FAIL\|SKIP'

bench-packet: root build deps-systems ## CPU for round trips, megabytes and connections, against a VXLAN by hand, Docker's bridge and Swarm; as root
	@status=0; for kernel in '' -debian; do \
	  [ -z "$$kernel" ] || echo '== on the kernel of Debian, which has flowtables, by instructions in a virtual machine'; \
	  $(E2E) NODENET_E2E=1 go test -vet=off -count=1 -timeout 30m -v -run TestPacketPath ./test/bench/net -figures $(PEER) $$kernel | \
	    grep '|\|^ok\|FAIL' || status=1; done; exit $$status

bench-net: root build deps-servers ## tunnels against those built by hand, sites behind NAT, a thousand peers, a node that joins thirty; as root
	@./.ci/deps-bench wg:wireguard-tools
	@# The same version as in nodectl: Debian's is older, and slower.
	@$(PLAIN) go build -o bin/bench/wireguard-go golang.zx2c4.com/wireguard
	@# The large labs come last: the kernel is busy for seconds after their end.
	@status=0; for which in '-skip TestPacketPath|TestJoin|TestSitesOfTwenty' '-run TestJoin|TestSitesOfTwenty'; do \
	  PATH="$(CURDIR)/bin/bench:$(CURDIR)/bin:$$PATH" go test -count=1 -timeout 60m -v ./test/bench/net $$which -figures $(PEER) | \
	    grep '|\|^ok\|FAIL' || status=1; done; \
	echo '== tunnels on the kernel of Debian, which has flowtables, by instructions in a virtual machine'; \
	./.ci/deps systems && PATH="$(CURDIR)/bin:$$PATH" NODENET_E2E=1 $(PLAIN) go test -count=1 -timeout 30m -v -run 'TestVXLAN|TestWireGuard' \
	  ./test/bench/net -figures -debian $(PEER) | grep '|\|^ok\|FAIL\|SKIPPED' || status=1; exit $$status

bench-ingress: root build deps ## CPU and latency of web requests against Traefik, Caddy and nginx; as root
	@./.ci/deps-bench nginx:nginx h2load:nghttp2-client
	@./.ci/tools traefik caddy || true
	@PATH="$(CURDIR)/bin:$$PATH" NODENET_E2E=1 NODENET_BUILT="$(CURDIR)/bin/nodectl" $(PLAIN) go test -count=1 -v ./test/e2e/web \
	  -run '^TestFiguresOfRequests$$' -figures >bin/figures-ingress.log 2>&1; status=$$?; \
	  grep ': | \|left out\|^ok\|FAIL\|SKIPPED' bin/figures-ingress.log; \
	  [ $$status = 0 ] || echo 'all output is in bin/figures-ingress.log' >&2; exit $$status

bench-ingress-scale: root build deps ## idle WebSockets, changes of backends, a certificate on 30 nodes; as root
	@./.ci/deps-bench nginx:nginx haproxy:haproxy
	@./.ci/tools caddy || true
	@PATH="$(CURDIR)/bin:$$PATH"; status=0; \
	  go test -p 1 -count=1 -timeout 30m -v ./test/bench/ingress ./test/e2e/web -run '^TestFiguresOf(Sockets|Change)$$|^TestSystemThirtyNodes$$' -figures \
	    >bin/figures-ingress.log 2>&1 || status=1; \
	  (ulimit -n 32768) 2>/dev/null || { ./.ci/deps systems; \
	    echo '== WebSockets again in a virtual machine: this one allows too few open files'; \
	    NODENET_E2E=1 $(PLAIN) go test -count=1 -timeout 30m -v ./test/bench/ingress -run Sockets -figures -debian || status=1; \
	  } >>bin/figures-ingress.log 2>&1; \
	  grep '|\|want\|left out\|^== \|^ok\|FAIL\|SKIPPED' bin/figures-ingress.log; \
	  [ $$status = 0 ] || echo 'all output is in bin/figures-ingress.log' >&2; exit $$status

bench-compose: root packages deps-systems ## failed requests in the steps of docs/guides/compose.md, 1000 or more for each; as root
	@$(E2E) NODENET_E2E=1 go test -count=1 -timeout 30m -v ./test/systems/compose -requests 1000 | grep '|\|README\|^ok\|FAIL'

bench-growth: root build ## a daemon's CPU and memory with ten times as many records; as root
	@./.ci/deps-bench perfdhcp:kea-admin
	@$(E2E) NODENET_E2E=1 go test -count=1 -timeout 30m -v ./test/bench/growth -figures $(PEER) $(BENCHFLAGS) | \
	  grep '^|\|_test.go\|^ok\|FAIL'

bench-bulk: root build deps ## a packet capture, a zone transfer and a search of the query log, against tcpdump, Knot and grep; as root
	@./.ci/deps-bench tcpdump:tcpdump knotd:knot kdig:knot-dnsutils
	@$(E2E) NODENET_E2E=1 go test -count=1 -timeout 30m -v ./test/bench/bulk -figures $(BENCHFLAGS) | \
	  grep '^|\|_test.go\|^ok\|FAIL'

bench-boot: root deps ## how long a cold boot from saved state takes; as root
	go test -count=1 -v -run '^TestColdBoot$$' ./test/e2e/faults | grep 'cold boot'

# One cluster at a time: on two cores, one that starts or ends makes the others lose requests.
bench-gray: root build deps ## how long clients lose requests to a half-broken node; RUN=Loss/plain WATCH=60s; as root
	@echo '| fault | below 1 % after | loss from 15 s on | clients that miss the goal |'
	@$(E2E) NODENET_E2E=1 go test -vet=off -count=1 -timeout 60m -v -parallel 1 ./test/e2e/gray \
	  -run '$(value RUN)' -skip 'Shared|BGP|Control|Neighbour' -figures $(or $(WATCH),60s) >bin/figures-gray.log 2>&1; status=$$?; \
	  grep -o '| .* |$$' bin/figures-gray.log | sort; \
	  [ $$status = 0 ] || echo 'a row failed: all output is in bin/figures-gray.log' >&2; exit $$status

# Two rows run alone: a full conntrack table stalls the machine, and what starved daemons lose depends on its load.
REACTIONS = $(E2E) NODENET_E2E=1 go test -vet=off -count=1 -timeout 60m -v -parallel 4 ./test/e2e/gray \
  -run '^TestSystemControl.*($(value RUN))' $(BENCHFLAGS)
bench-reactions: root build deps ## each fault with and without the reactions; RUN=Switch BENCHFLAGS=-encrypted; as root
	@echo '| event | requests | lost with reactions | lost without | allowance | most moves with | without | result |'
	@status=0; log=bin/figures-reactions.log; \
	  $(REACTIONS) -skip 'ConntrackFull|SharedStarved' >$$log 2>&1 || status=1; \
	  for row in $$(printf '%s\n' ConntrackFull SharedStarved | grep -E '$(value RUN)'); do \
	    $(REACTIONS) -run Control$$row >>$$log 2>&1 || status=1; done; \
	  grep -o '| .* |$$' $$log | sort; \
	  [ $$status = 0 ] || echo "a row failed: all output is in $$log" >&2; exit $$status
