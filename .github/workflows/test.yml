name: test

on:
  push:
  workflow_dispatch:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-24.04
    outputs:
      targets: ${{ steps.list.outputs.targets }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      # A push gets CI. The full run has a job for each row of test/suites.go, which installs only its own needs.
      - id: list
        run: |
          targets='["test-all"]'
          if [ "$GITHUB_EVENT_NAME" != push ]; then
            shards=$(make -s shards)
            targets=$(jq -c 'map("test-full SUITES=\(.)") + ["fuzz", "soak"]' <<<"$shards")
          fi
          echo "targets=$targets" >>"$GITHUB_OUTPUT"

  make:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.plan.outputs.targets) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: golang:1.26-bookworm # the labs' pages show Debian 12's tools
      # The tests create namespaces and control groups. Their overlay mounts cannot lie on the container's own.
      options: --privileged --init --cgroupns host
      volumes:
        - /tmp
        - /var/cache/nodenet-test
        - /lib/modules:/lib/modules:ro
    env: # root works in the runner's checkout
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build the releases
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make ${{ matrix.target }}
