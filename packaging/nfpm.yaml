# The .deb and the .rpm. `make packages` fills bin/root with `make install`, which
# alone says what is installed where.
name: nodenet
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: net
priority: optional
maintainer: The nodenet authors <nodenet@localhost>
license: Apache-2.0
description: |
  Multi-host networking for containers and VMs
  One daemon on each node provides containers, VMs and processes with IP
  addresses, an overlay network, DNS service discovery, load balancing, port
  forwarding and ingress. It needs neither Kubernetes nor a central server.
suggests:
  - curl # with jq, for the programs of cloud providers
  - jq
  - sqlite3 # for importing Pi-hole's gravity.db
  - ieee-data # vendors of MACs, where udev's list is absent or old
contents:
  - src: bin/root/usr
    dst: /usr
    type: tree
  # Changes of the administrator survive an upgrade.
  - src: bin/root/etc
    dst: /etc
    type: config|noreplace|tree
scripts:
  preinstall: bin/preinstall.sh # packaging/pack completes packaging/scripts/preinstall
  postinstall: packaging/scripts/postinstall
  preremove: packaging/scripts/preremove
  postremove: packaging/scripts/postremove
