# The tests. test/suites.go decides what each run has, and test/README.md explains it.

# At most this many end-to-end tests run on the machine, and fewer while it is busy: see test/harness/scenario/queue.
JOBS ?= 10
quoted = '$(subst ','\'',$(1))'
# FLAGS are further flags for go test, such as -run=TestDHCP. The recipes use exec, so that make's SIGTERM ends the run.
SUITES_CMD = bin/suites -jobs $(JOBS) -env $(call quoted,$(strip $(SUITE_ENV))) -flags $(call quoted,$(strip $(SUITE_FLAGS) $(value FLAGS)))

# For tests outside the table. -vet=off: lint does that.
GOTEST = ./.ci/gotest -vet=off -count=1 -timeout 60m
# End-to-end tests take the programs that are built already.
E2E := PATH="$(CURDIR)/bin:$$PATH" NODENET_BUILT="$(CURDIR)/bin/nodectl" $(PLAIN)
OVERLAP := -p 6 -parallel $(JOBS)

.PHONY: test test-ci test-all test-full test-missing suites shards bin/suites one
.PHONY: build-race build-tests deps deps-servers deps-systems golden fixtures docs durations

bin/suites: go
	@$(PLAIN) go build -o $@ ./test

test: root bin/suites ## unit tests, and real daemons for each main job; as root
	@exec $(SUITES_CMD) run test

test-ci: root bin/suites
	@exec $(SUITES_CMD) run ci

test-all: root go ## what CI runs for each change; as root
	@./.ci/run

test-full: root bin/suites ## all suites that have not passed for this commit, or SUITES='e2e/gray systems'; as root
	@set -f; exec $(SUITES_CMD) full $(SUITES)

test-missing: bin/suites ## what test-full still lacks for this commit
	@bin/suites missing

suites: bin/suites ## the table of suites: what each tests, in which run, and what it needs
	@bin/suites list

shards: bin/suites
	@bin/suites shards

RUN ?= .
COUNT ?= 1
one: root $(if $(PKG),build deps) ## some tests: PKG=./test/e2e/faults RUN=TestDHCP COUNT=5; as root
	@$(E2E) GOTESTSUM_FORMAT=testname $(GOTEST) $(OVERLAP) -count=$(COUNT) -run '$(value RUN)' \
	  $(or $(PKG),$(error name a package: PKG=./test/e2e/faults))

# Names for groups of suites.
test-quick: GROUP := unit
test-smoke: GROUP := smoke
test-others test-properties: GROUP := unit:race
test-long: GROUP := unit:slow unit:properties unit:simulated e2e/aging
test-unit: GROUP := unit:race unit:slow unit:properties unit:simulated e2e/aging
test-32bit: GROUP := unit:32bit
test-e2e: GROUP := e2e repo systems/upgrade
test-pages: GROUP := smoke e2e/labs e2e/examples repo/surface
test-servers test-systems: GROUP := systems e2e/*:* e2e/robustness e2e/gray e2e/overload e2e/monitoring
test-robustness: GROUP := e2e/robustness*
test-crowd: GROUP := e2e/*:crowd
test-vm: GROUP := systems/vm systems/vm:demo systems/vm/clock systems/cnisuites/vlans
test-kernels: GROUP := systems/vm:*
test-hosts: GROUP := systems/hosts
test-docker: GROUP := docker:*
test-cni: GROUP := systems/cnisuites systems/cnisuites/vlans
test-kubernetes: GROUP := systems/kubernetes:*
test-nightly: GROUP := full
GROUPS := quick smoke others properties long unit 32bit e2e pages servers systems robustness crowd vm kernels hosts docker \
  cni kubernetes nightly

test-long test-unit test-properties: SUITE_ENV = $(addprefix RAPID_CHECKS=,$(CHECKS)) $(addprefix SIM_SEEDS=,$(SIM_SEEDS)) \
  $(subst -rapid.seed=,RAPID_SEED=,$(SEED))
test-hosts: SUITE_FLAGS = $(addprefix -part=,$(PART)) $(addprefix -seed=,$(HOSTS_SEED))
# -focus=REGEXP selects upstream's tests, and -peer runs them against kube-proxy and CoreDNS.
test-kubernetes: SUITE_FLAGS = $(value K8SFLAGS)

.PHONY: $(GROUPS:%=test-%)
$(GROUPS:%=test-%): root bin/suites
	@set -f; exec $(SUITES_CMD) run $(GROUP)

build-race: deps
	@./.ci/deps gcc
	@go build -race -ldflags '$(LDFLAGS)' -o bin/race/nodectl ./cmd/nodectl

# It waits for build, or both would compile the same packages.
PACKAGES ?= ./test/...
build-tests: build
	@$(PLAIN) go list -export -test $(PACKAGES) >/dev/null

deps: go
	@./.ci/deps $(NEEDS)

deps-servers: deps
	@./.ci/deps servers

deps-systems: deps-servers
	@./.ci/deps systems

golden: go ## regenerate the golden files; then read the diff
	go test $$(grep -rl --include='*_test.go' 'flag.Bool("update"' . | xargs -n1 dirname | sort -u) -update
	@git --no-pager diff --stat -- '*testdata*' 2>/dev/null || true

fixtures: root build ## store state with each new release, for the upgrade tests; then read the diff; as root
	@./.ci/deps releases
	@$(E2E) $(GOTEST) ./test/systems/upgrade -run '^(TestWriteFixtures|TestStateOpensWhole)$$' -args -fixtures

docs: root build deps-systems ## regenerate the labs' pages with real output; then read the diff; as root
	@$(E2E) NODENET_UPDATE_DOCS=1 $(GOTEST) $(OVERLAP) -p 1 -run 'Lab[0-9]' ./test/e2e/labs ./test/systems/vm
	@git --no-pager diff --stat -- docs 2>/dev/null || true

durations: ## record the long end-to-end tests of the last runs, which then start first
	@./.ci/durations >bin/durations && mv bin/durations test/durations
