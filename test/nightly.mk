# Tests that take too long for each change. See docs/internals/testing.md.

FUZZTIME ?= 10s
SOAK ?= 30m

.PHONY: test-nightly test-hosts test-docker test-cni test-kernels test-kubernetes fuzz soak soak-daemons

test-nightly: root packages deps-systems ## the cells of large tables that CI leaves out; as root
	@$(E2E) NODENET_SCOPE=nightly $(GOTEST) $(OVERLAP) $$(.ci/packages nightly)
	@$(E2E) NODENET_SCOPE=nightly $(GOTEST) ./test/e2e/robustness -run FiveNodes
	@$(E2E) $(GOTEST) ./test/e2e/robustness -run BesideRelease -release cfe2e613

# test-servers runs a seeded part of this table.
PART ?= table
HOSTS_SEED ?= 1
test-hosts: root build deps-systems ## every host setup with every packet path; PART=all: on all networks; as root
	@$(E2E) $(GOTEST) -parallel 2 -timeout 3h ./test/systems/hosts -part=$(PART) -seed=$(HOSTS_SEED)

# test-servers gives Docker 26 to some servers of these tests, and a newer one to the others.
test-docker: root packages deps-systems ## the tests with Docker, once with version 26 and once with that of Debian 14; as root
	@for version in old new; do $(E2E) NODENET_DOCKER=$$version $(GOTEST) $(OVERLAP) \
	  -run '^TestSystem.*(Docker|Compose|Adopt|Labelled)' ./test/systems/runtimes ./test/systems/compose ./test/systems/hosts || exit 1; done

test-cni: root build deps-systems ## the reference CNI plugins' own test suites, with nodectl in their place; as root
	@$(E2E) NODENET_E2E=1 go test -v -vet=off -count=1 -timeout 60m ./test/systems/cnisuites -all-versions
	@$(E2E) NODENET_E2E=1 go test -v -vet=off -count=1 -timeout 60m ./test/systems/cnisuites/vlans -all-versions

test-kernels: root build ## all tests of the virtual machine, with Linux 5.10 and 6.1; as root
	@./.ci/deps kernels
	@for debian in bullseye bookworm; do $(E2E) NODENET_KERNEL=$$debian $(GOTEST) ./test/systems/vm || exit 1; done

# K8SFLAGS: -focus=REGEXP selects tests, and -peer runs them against kube-proxy and CoreDNS.
test-kubernetes: root packages deps-systems ## the network tests of Kubernetes, a node behind NAT, and BGP; as root
	@built=$$(./.ci/kubernetes-tests) && $(E2E) NODENET_E2E=1 go test -v -vet=off -count=1 -timeout 3h -parallel 1 ./test/systems/kubernetes \
	  -run '^TestSystem(Upstream|BehindNAT|PoolByBGP)$$' -upstream "$$built" $(K8SFLAGS)

# Without a bound Go spends the time on shortening inputs, and may fail at its end.
fuzz: go ## every fuzz target for FUZZTIME (10s)
	@grep -rn --include='*_test.go' '^func Fuzz' . | sed -E 's|^(.*)/[^/]*:[0-9]+:func (Fuzz[A-Za-z0-9_]*)\(.*|\1 \2|' | sort -u | \
	  while read -r dir name; do \
	    echo "== $$dir $$name"; go test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x $$dir || exit 1; \
	  done

soak-daemons: root build deps ## random commands and faults on real daemons for SOAK (30m), with new seeds; as root
	@./.ci/releases
	@$(E2E) NODENET_E2E=1 go test -v -vet=off -count=1 -timeout 0 ./test/e2e/robustness -run Robustness -soak $(SOAK)

soak: soak-daemons ## soak-daemons, property tests, then simulated clusters for SOAK; a failure prints how to replay it; as root
	@$(PLAIN) go test -count=1 -timeout 30m $$(.ci/packages rapid) -run "$$(.ci/properties)" -rapid.checks=1000
	@go test -c -o bin/soak.test ./gossip
	@end=$$(( $$(date +%s) + $$(echo '$(SOAK)' | sed 's/h$$/*3600/; s/m$$/*60/; s/s$$//') )); first=$$(( $$(date +%s) * 1000 )); ran=0; bad=0; \
	while [ $$(date +%s) -lt $$end ]; do \
	  bin/soak.test -test.run '^TestSim$$' -sim.first=$$first -sim.seeds=100 -sim.rounds=3 -test.timeout 30m >bin/soak.log 2>&1 || { \
	    bad=$$((bad + 1)); grep -v '^=== \|--- PASS' bin/soak.log; }; \
	  first=$$((first + 100)); ran=$$((ran + 100)); echo "$$ran seeds, $$bad batches with failures"; \
	done; [ $$bad = 0 ]
