name: test

on:
  push:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        target: >-
          ${{ fromJSON(github.event_name == 'schedule'
          && '["test-nightly", "test-hosts", "test-docker", "test-cni", "test-kernels", "fuzz", "soak"]'
          || '["test-all"]') }}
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
