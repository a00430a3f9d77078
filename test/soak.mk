# Searches for new failures. Their inputs are random, so they are in no run. See docs/internals/testing.md.

FUZZTIME ?= 10s
SOAK ?= 30m

.PHONY: fuzz soak soak-daemons

# Without a bound Go spends the time on shortening inputs, and may fail at its end.
fuzz: go ## every fuzz target for FUZZTIME (10s)
	@grep -rn --include='*_test.go' '^func Fuzz' . | sed -E 's|^(.*)/[^/]*:[0-9]+:func (Fuzz[A-Za-z0-9_]*)\(.*|\1 \2|' | sort -u | \
	  while read -r dir name; do \
	    echo "== $$dir $$name"; go test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x $$dir || exit 1; \
	  done

soak-daemons: root build deps ## random commands and faults on real daemons for SOAK (30m), with new seeds; as root
	@./.ci/deps last-release
	@$(E2E) NODENET_E2E=1 go test -v -vet=off -count=1 -timeout 0 ./test/e2e/robustness -run Robustness -soak $(SOAK)

soak: soak-daemons ## soak-daemons, property tests, then simulated clusters for SOAK; a failure prints how to replay it; as root
	@./.ci/deps knot
	@$(PLAIN) RAPID_CHECKS=1000 go test -count=1 -timeout 60m $$(go list ./... | grep -v '^nodenet/test')
	@go test -c -o bin/soak.test ./gossip
	@end=$$(( $$(date +%s) + $$(echo '$(SOAK)' | sed 's/h$$/*3600/; s/m$$/*60/; s/s$$//') )); first=$$(( $$(date +%s) * 1000 )); ran=0; bad=0; \
	while [ $$(date +%s) -lt $$end ]; do \
	  bin/soak.test -test.run '^TestSim$$' -sim.first=$$first -sim.seeds=100 -sim.rounds=3 -test.timeout 30m >bin/soak.log 2>&1 || { \
	    bad=$$((bad + 1)); grep -v '^=== \|--- PASS' bin/soak.log; }; \
	  first=$$((first + 100)); ran=$$((ran + 100)); echo "$$ran seeds, $$bad batches with failures"; \
	done; [ $$bad = 0 ]
