# The tests of each change. .ci/run gives their order, and docs/internals/testing.md explains it.

# -vet=off: lint does that.
GOTEST = ./.ci/gotest -vet=off -count=1 -timeout $(TIMEOUT)
# After this time a package ends, and prints its stacks. For end-to-end tests it includes their wait in the queue.
TIMEOUT := 60m
test-quick test-smoke: TIMEOUT := 10m
test-others test-properties: TIMEOUT := 20m
# End-to-end tests take the programs that are built already.
E2E := PATH="$(CURDIR)/bin:$$PATH" NODENET_BUILT="$(CURDIR)/bin/nodectl" $(PLAIN)
# At most this many of them run on the machine, and fewer while it is busy: see test/harness/scenario/queue.
JOBS ?= 10
OVERLAP := -p 6 -parallel $(JOBS)
# These packages take minutes, so they start first.
SLOWEST := ./lb ./gossip
# Prints each test as it ends, instead of each package.
EACH := GOTESTSUM_FORMAT=testname
# Property tests draw the same few cases each time, so that they fail because of a change. `make soak` draws many new ones.
SEED ?= -rapid.seed=1
CHECKS ?= 30
SIM_SEEDS ?= 60

.PHONY: test test-quick test-smoke one test-all test-systems test-unit test-others test-properties test-long
.PHONY: test-32bit test-e2e test-pages test-servers test-robustness test-crowd test-vm
.PHONY: build-race build-tests deps deps-servers deps-systems golden fixtures docs durations

test: root go ## unit tests, and real daemons for each main job; as root
	@rm -rf bin/test-results
	@echo '== installing client tools and compiling, which takes minutes the first time'
	@$(MAKE) --no-print-directory -j2 build deps
	@$(MAKE) --no-print-directory -j1 -k -o build -o deps test-quick test-smoke; .ci/summary $$?

test-quick: root deps
	@echo '== unit tests'
	@$(PLAIN) NODENET_SCOPE=quick RAPID_SEED=1 RAPID_CHECKS=5 $(GOTEST) -p 4 $(SLOWEST) $$(.ci/packages unit)

# 386 has the words of 32-bit ARM, and needs no emulator.
test-32bit: root deps ## the unit tests with 32-bit words; as root
	@echo '== unit tests, 32-bit words'
	@$(PLAIN) GOARCH=386 NODENET_SCOPE=quick RAPID_SEED=1 RAPID_CHECKS=5 $(GOTEST) $$(packaging/modfile32) -p 3 $(SLOWEST) $$(.ci/packages unit)

test-smoke: root build deps
	@echo '== real daemons'
	@$(E2E) $(EACH) $(GOTEST) $(OVERLAP) -run "^($$(awk '!/^#/ { print $$2 }' test/smoke | paste -sd '|'))$$" \
	  $$(awk '!/^#/ { print $$1 }' test/smoke)

RUN ?= .
COUNT ?= 1
one: root $(if $(PKG),build deps) ## some tests: PKG=./test/e2e/faults RUN=TestDHCP COUNT=5; as root
	@$(E2E) $(EACH) $(GOTEST) $(OVERLAP) -count=$(COUNT) -run '$(value RUN)' $(or $(PKG),$(error name a package: PKG=./test/e2e/faults))

test-all: root go ## lint and all tests but the nightly ones, as CI runs them; as root
	@./.ci/run

test-systems: root go ## Debian under systemd, container runtimes, CNI suites, a virtual machine; as root
	@rm -rf bin/test-results
	@$(MAKE) --no-print-directory -j1 -k test-vm test-servers test-robustness test-crowd; .ci/summary $$?

test-unit: test-properties test-others test-long ## unit tests, with the race detector and then with more cases; as root

test-others: root build-race
	@echo '== unit tests, -race'
	@$(GOTEST) -race -p 3 $$(.ci/packages unit | grep -vxF "$$(.ci/packages rapid)")

test-properties: root build-race
	@echo '== packages with properties, -race'
	@$(GOTEST) -race -p 3 $(SLOWEST) $$(.ci/packages rapid) $(SEED) -rapid.checks=5

# This keeps a core busy, outside the queue. Beside it, real daemons would miss their deadlines.
SIMULATED := ./test/e2e/aging
test-long: root build deps ## the unit tests that are too slow for the race detector; as root
	@echo '== without -race: properties with more cases, and what would take minutes with it'
	@$(PLAIN) $(GOTEST) $$(.ci/packages rapid) $(SEED) -rapid.checks=$(CHECKS) -run "$$(.ci/properties)"
	@$(PLAIN) $(GOTEST) $$(.ci/packages speed) -run "$$(.ci/properties)"
	@echo '== simulated clusters, $(SIM_SEEDS) seeds'
	@$(PLAIN) $(GOTEST) $(SIMULATED)
	@$(PLAIN) $(GOTEST) ./gossip -run '^TestSim$$' -sim.seeds=$(SIM_SEEDS)

# The race detector is in the labs' daemons, not in the tests and commands.
test-e2e: root build build-race build-tests ## end to end, in network namespaces, with the race detector; as root
	@echo '== end to end, -race'
	@$(E2E) NODENET_DAEMON="$(CURDIR)/bin/race/nodectl" $(GOTEST) $(OVERLAP) -skip '^TestSystem' \
	  $$(.ci/packages e2e | grep -vxF $(PAGES:%=-e %) -e $(SIMULATED))

# These compare thousands of commands with the manual and with earlier releases, and the race detector slows each start.
PAGES := ./test/e2e/labs ./test/e2e/examples ./test/repo/surface
test-pages: root build build-tests deps-servers ## the labs, the examples of --help and the releases' interfaces; as root
	@echo '== labs, examples and the interface'
	@$(E2E) $(GOTEST) $(OVERLAP) -skip '^TestSystem' $(PAGES)

test-servers: root packages clients build-client build-tests deps-systems
	@echo '== other systems'
	@$(E2E) $(GOTEST) $(OVERLAP) -run '^TestSystem' -skip '$(CROWD)' $$(.ci/packages systems | grep -vxF ./test/e2e/robustness)

test-robustness: root build build-tests deps-systems
	@echo '== random commands and faults'
	@$(E2E) $(EACH) $(GOTEST) $(OVERLAP) -run '^TestSystem' ./test/e2e/robustness

# Each of these needs two cores.
CROWD := ^TestSystem(ThirtyNodes|Crowd)$$
test-crowd: root build deps
	@echo '== many nodes'
	@$(E2E) $(GOTEST) -p 1 -run '$(CROWD)' ./test/e2e/web ./test/e2e/overload

# A virtual machine takes a whole core (see test/harness/scenario/boot), so one runs at a time.
# The demonstration runs on the old kernel.
test-vm: root build deps-systems
	@echo '== a virtual machine with Linux 5.10'
	@$(E2E) $(EACH) NODENET_KERNEL=bullseye $(GOTEST) -run '^TestSystem(Demo|IPvlanL3)$$' ./test/systems/vm
	@echo '== virtual machines'
	@$(E2E) $(EACH) $(GOTEST) -p 1 -run '^TestSystem' -skip '^TestSystemDemo$$' $$(.ci/packages vm)

# Targets that run together wait for these two, or each would compile the same packages.
build-race: deps-servers
	@go build -race -ldflags '$(LDFLAGS)' -o bin/race/nodectl ./cmd/nodectl

build-tests: build
	@$(PLAIN) go list -export -test $$(.ci/packages e2e; .ci/packages systems) >/dev/null

deps: go
	@./.ci/deps

deps-servers: deps
	@./.ci/deps servers

deps-systems: deps-servers
	@./.ci/deps systems

golden: go ## regenerate the golden files; then read the diff
	go test $$(grep -rl --include='*_test.go' 'flag.Bool("update"' . | xargs -n1 dirname | sort -u) -update
	@git --no-pager diff --stat -- '*testdata*' 2>/dev/null || true

fixtures: root build deps-systems ## store state with each new release, for the upgrade tests; then read the diff; as root
	@$(E2E) $(GOTEST) ./test/systems/upgrade -run '^(TestWriteFixtures|TestStateOpensWhole)$$' -args -fixtures

docs: root build deps-systems ## regenerate the labs' pages with real output; then read the diff; as root
	@$(E2E) NODENET_UPDATE_DOCS=1 $(GOTEST) $(OVERLAP) -p 1 -run 'Lab[0-9]' ./test/e2e/labs ./test/systems/vm
	@git --no-pager diff --stat -- docs 2>/dev/null || true

durations: ## record the long end-to-end tests of the last .ci/run, which then start first
	@./.ci/durations >bin/durations && mv bin/durations test/durations
