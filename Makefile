# nodenet. `make help` lists the targets that have a comment after two #.

# Other builds sort before this release until test/releases lists it, and then after it: see docs/internals/releasing.md.
RELEASE := 0.5.0
RELEASED := $(filter $(RELEASE),$(shell cat test/releases))
COMMIT := $(shell git describe --always --dirty --exclude '*' 2>/dev/null)
DEVELOPMENT := $(RELEASE)$(if $(RELEASED),,-dev)$(addprefix +,$(COMMIT))
VERSION ?= $(DEVELOPMENT)
LDFLAGS := -s -w -X main.version=$(VERSION)
# The linters look at the lines that were written after this commit.
LINT_SINCE ?= 3f10c3b7
# Beyond its rename limit, git takes moved files for new ones.
ALL_RENAMES := GIT_CONFIG_PARAMETERS="'diff.renameLimit=0' $$GIT_CONFIG_PARAMETERS"
# sudo's PATH lacks the place where Go's archive unpacks to, and a user's on
# Debian the directories of sysctl(8) and nft(8).
export PATH := $(PATH):/usr/local/go/bin:/usr/sbin:/sbin
# Compiling is half of the work of a first `make test`. So everything is compiled alike, thus once with -race and once
# without. Debug information is left out, since the linker would drop it. GOGC trades memory for compile time.
# -buildvcs=false: the version is VERSION. Go would ask git as well, and refuse to build where git refuses: root in
# another user's checkout.
ifeq ($(findstring -dwarf=false,$(GOFLAGS)),)
export GOFLAGS := $(shell PATH="$(PATH)" go env GOFLAGS 2>/dev/null) -buildvcs=false -trimpath -gcflags=all=-dwarf=false '-toolexec=env GOGC=400'
endif
PLAIN := CGO_ENABLED=0
MODFILE = $(if $(filter arm 386,$(shell PATH="$(PATH)" go env GOARCH)),$$(packaging/modfile32))

.PHONY: build check lint root go demo clean help

build: go ## build ./bin/nodectl, and ./bin/nodenet, the plugin for container runtimes
	$(PLAIN) go build $(MODFILE) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/nodectl ./cmd/nodenet

include test/test.mk test/soak.mk test/bench/bench.mk packaging/packaging.mk

check: lint ## quick: lint and the tests that need no root
	@echo '== unit tests'
	@$(PLAIN) go test -vet=off -short ./...
	@$(PLAIN) go test -vet=off -count=1 ./test/repo/arch # what it reads is no file that the cache knows

root:
	@[ "$$(id -u)" = 0 ] || { echo 'make $(MAKECMDGOALS) creates network namespaces and must run as root: sudo make $(MAKECMDGOALS). Without root there are: make build, make check' >&2; exit 1; }

# From 1.21 on, Go downloads the version that go.mod names.
go:
	@command -v go >/dev/null || { echo 'Go is missing: unpack 1.26 or newer to /usr/local/go, see https://go.dev/doc/install' >&2; exit 1; }
	@case "$$(go env GOVERSION)" in go1.[0-9]|go1.[0-9].*|go1.1[0-9]*|go1.20*) \
	  echo "$$(go env GOVERSION) in $$(command -v go) is too old: 1.26 or newer is needed, see https://go.dev/doc/install" >&2; exit 1;; esac

lint: build ## the manual's words and links, workflows, gofmt, go vet and unused code everywhere; golangci-lint on new code
	@echo '== lint'
	@bad=$$(gofmt -l $$(git ls-files '*.go' 2>/dev/null | grep . || find . -name '*.go')); \
	  [ -z "$$bad" ] || { echo "gofmt these files:" $$bad >&2; exit 1; }
	@$(PLAIN) go run ./test/repo/manual
	@$(PLAIN) go vet ./...
	@./.ci/tools actionlint golangci-lint
	@./bin/actionlint .github/workflows/*.yml
	@$(PLAIN) $(ALL_RENAMES) GOGC=400 ./bin/golangci-lint run --new-from-rev=$(LINT_SINCE) ./...
	@$(PLAIN) GOGC=400 ./bin/golangci-lint run --enable-only unused ./...

demo: root build ## three nodes in namespaces, with commentary; as root
	@./bin/nodectl lab demo

clean: ## remove what was built, and the record of passed suites
	rm -rf bin

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "%-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
