# Clients, installation, packages and releases. See docs/internals/releasing.md.

PREFIX ?= /usr
PROGRAMS ?= bin
SYSCONF ?= /etc

.PHONY: clients build-client install package packages release

CLIENTS ?= darwin-amd64 darwin-arm64 windows-amd64 windows-arm64
clients: go ## nodectl as a client for macOS and Windows, in ./bin/clients
	@for target in $(CLIENTS); do echo "== client for $$target"; export GOOS=$${target%-*} GOARCH=$${target#*-}; \
	  $(PLAIN) go build -ldflags '$(LDFLAGS)' -o bin/clients/$$target/ ./cmd/nodectl && $(PLAIN) go build ./api/... || exit 1; \
	done

build-client: build ## the same client for Linux: ./bin/client/nodectl
	$(PLAIN) go build -tags client -ldflags '$(LDFLAGS)' -o bin/client/ ./cmd/nodectl

# Installs a file below SYSCONF, unless there is one, or a link to one that is not mounted now.
configuration = to=$(DESTDIR)$(SYSCONF)/$(2); [ -e $$to ] || [ -L $$to ] || install -D -m 644 $(1) $$to

install: build ## install to $(DESTDIR)$(PREFIX); existing files below $(SYSCONF) stay
	@if [ -z "$(DESTDIR)" ]; then $(PLAIN) go run $(MODFILE) ./cmd/preinstall; fi
	install -D -m 755 $(PROGRAMS)/nodectl $(DESTDIR)$(PREFIX)/bin/nodectl
	install -D -m 755 $(PROGRAMS)/nodenet $(DESTDIR)$(PREFIX)/lib/nodenet/nodenet
	install -D -m 755 -t $(DESTDIR)$(PREFIX)/lib/nodenet/providers packaging/providers/aws packaging/providers/hetzner
	install -d $(DESTDIR)$(PREFIX)/lib/netavark # Podman looks for drivers there
	ln -sfn ../nodenet/nodenet $(DESTDIR)$(PREFIX)/lib/netavark/nodenet
	for kind in container network pod; do \
	  install -D -m 644 packaging/podman/nodenet.conf $(DESTDIR)$(PREFIX)/share/containers/systemd/$$kind.d/nodenet.conf; done
	install -D -m 644 packaging/systemd/nodenet.service $(DESTDIR)$(PREFIX)/lib/systemd/system/nodenet.service
	install -m 644 packaging/systemd/nodenet-*.service $(DESTDIR)$(PREFIX)/lib/systemd/system
	sed -i 's|/usr/bin/nodectl|$(PREFIX)/bin/nodectl|' $(DESTDIR)$(PREFIX)/lib/systemd/system/nodenet*.service
	install -D -m 644 packaging/systemd/nodenet.sysusers $(DESTDIR)$(PREFIX)/lib/sysusers.d/nodenet.conf
	install -D -m 644 packaging/systemd/10-nodenet.link $(DESTDIR)$(PREFIX)/lib/systemd/network/10-nodenet.link
	install -D -m 644 packaging/systemd/10-nodenet.network $(DESTDIR)$(PREFIX)/lib/systemd/network/10-nodenet.network
	install -D -m 644 packaging/Nodefile $(DESTDIR)$(PREFIX)/share/nodenet/Nodefile
	$(call configuration,packaging/Nodefile,nodenet/Nodefile)
	[ -n "$(DESTDIR)" ] || chmod o= $(SYSCONF)/nodenet # the Nodefile may hold passwords
	$(call configuration,packaging/systemd/networkd.conf,systemd/networkd.conf.d/nodenet.conf)
	$(call configuration,packaging/networkmanager/nodenet.conf,NetworkManager/conf.d/nodenet.conf)
	$(call configuration,packaging/iproute2/nodenet.conf,iproute2/rt_protos.d/nodenet.conf)
	install -D -m 644 packaging/docker/nodenet.spec $(DESTDIR)/usr/lib/docker/plugins/nodenet.spec # Docker looks nowhere else
	install -D -m 644 packaging/prometheus/alerts.yml $(DESTDIR)$(PREFIX)/share/nodenet/prometheus/alerts.yml
	umask 022; bin/nodectl man $(DESTDIR)$(PREFIX)/share/man/man8
	$(PLAIN) packaging/manpage | install -D -m 644 /dev/stdin $(DESTDIR)$(PREFIX)/share/man/man5/nodefile.5
	gzip -9nf $(DESTDIR)$(PREFIX)/share/man/man5/nodefile.5 $(DESTDIR)$(PREFIX)/share/man/man8/nodectl*.8
	bin/nodectl completion bash | install -D -m 644 /dev/stdin $(DESTDIR)$(PREFIX)/share/bash-completion/completions/nodectl
	bin/nodectl completion fish | install -D -m 644 /dev/stdin $(DESTDIR)$(PREFIX)/share/fish/vendor_completions.d/nodectl.fish
	for d in site-functions vendor-completions; do \
	  bin/nodectl completion zsh | install -D -m 644 /dev/stdin $(DESTDIR)$(PREFIX)/share/zsh/$$d/_nodectl; done # Debian's is the second
	for page in *.md api/example/main.go $$(find docs -type f) $$(find [a-su-z]* -path bin -prune -o -name README.md -print); do \
	  install -D -m 644 $$page $(DESTDIR)$(PREFIX)/share/doc/nodenet/$$page; done # where their links lead
	packaging/licences | install -m 644 /dev/stdin $(DESTDIR)$(PREFIX)/share/doc/nodenet/copyright
	@if [ -z "$(DESTDIR)" ] && command -v systemd-sysusers >/dev/null; then systemd-sysusers $(PREFIX)/lib/sysusers.d/nodenet.conf; fi
	@if [ -z "$(DESTDIR)" ] && [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

package: ARCHES = $(patsubst arm,armhf,$(shell PATH="$(PATH)" go env GOHOSTARCH))
package: ## the .deb, .rpm and tarball for this machine's architecture, in ./dist
packages: ARCHES = amd64 arm64 armhf
packages: ## the same for amd64, arm64 and armhf
# Dates in the packages: the same commit makes the same files.
package packages: export SOURCE_DATE_EPOCH = $(or $(shell git log -1 --format=%ct 2>/dev/null),$(shell date +%s))
package packages: export GOARM = 6
package packages: build
	@./.ci/tools nfpm
	@rm -rf dist
	@for arch in $(ARCHES); do \
	  GOARCH=$${arch%hf} $(PLAIN) go build $$([ $$arch != armhf ] || packaging/modfile32) -ldflags '$(LDFLAGS)' \
	    -o bin/$$arch/ ./cmd/nodectl ./cmd/nodenet ./cmd/preinstall && rm -rf bin/root && \
	  $(MAKE) -s -o build install PROGRAMS=bin/$$arch DESTDIR=bin/root && packaging/pack $$arch '$(VERSION)' || exit 1; \
	done
	@cd dist && sha256sum nodenet* >SHA256SUMS && ls -sh1

# One number names one content: uncommitted changes and commits after the release keep their development version.
NUMBERED = $(if $(RELEASED)$(filter %-dirty,$(COMMIT))$(filter command,$(origin VERSION)),,VERSION=$(RELEASE))
# A version that is given as a bare number claims to be a release, too.
BARE = $(if $(filter file,$(origin VERSION))$(findstring -,$(VERSION))$(findstring +,$(VERSION)),,$(VERSION))
release: go ## signed download site in ./dist/site; needs URL=ADDRESS and KEY=OPENPGP-KEY
	@packaging/release --check
	@$(if $(NUMBERED)$(BARE),$(MAKE) --no-print-directory test-missing || \
	  { echo 'make release: $(or $(BARE),$(RELEASE)) needs the full run. For a development build add VERSION=$(DEVELOPMENT)' >&2; exit 1; })
	@$(MAKE) --no-print-directory packages clients $(NUMBERED)
	@packaging/release dist/site
