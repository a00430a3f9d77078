// Suites runs the tests by the table below. `make suites` prints it, and README.md says how to add a row.
package main

import "nodenet/test/harness/suite"

func main() { suite.Main(table) }

const (
	test = suite.Test // make test
	ci   = suite.CI   // .ci/run adds these
	full = suite.Full // make test-full adds these

	busy  = suite.Busy
	alone = suite.Alone
)

// The needs are those of .ci/deps, and targets of the Makefile. With build-race, the labs' daemons have the race detector.
var table = []suite.Suite{
	// make test: it must be short, and installs no servers.
	{Name: "unit", Run: test, Load: busy, What: "unit tests",
		Packages: product, Except: slow + withKnot, Env: fewCases, Flags: "-p=4 -timeout=10m"},
	{Name: "smoke", Run: test, What: "real daemons for each main job",
		Packages: "test/e2e/labs test/e2e/faults", Only: smokeLabs + smokeFaults, Env: eachTest, Flags: "-timeout=10m"},

	// CI: docs/internals/testing.md has the reasons for this choice.
	{Name: "systems/vm:demo", Run: ci, Load: busy, What: "the demonstration on the oldest kernel", Needs: "linux-5.10",
		Only: "TestSystemDemo", Env: "NODENET_KERNEL=bullseye"},
	{Name: "unit:race", Run: ci, Load: busy, What: "unit tests with the race detector", Needs: "gcc knot",
		Packages: product, Except: slow + sequential, Env: fewCases + " CGO_ENABLED=1", Flags: "-race -p=3 -timeout=30m"},
	{Name: "lint", Run: ci, Load: busy, What: "format, vet, linters, the manual's words and links", Make: "lint"},
	{Name: "unit:slow", Run: ci, Load: busy, What: "unit tests that take minutes with the race detector",
		Packages: product, Only: slow, Env: manyCases},
	{Name: "repo/checks", Run: ci, Load: busy, What: "layers, the CI's scripts and the harness",
		Packages: "test/repo/arch test/repo/ci test/repo/manual test/harness/...", Env: fewCases},
	{Name: "e2e/files", Run: ci, Load: busy, What: "each kind of user file, saved in each way"},
	{Name: "e2e/frontends", Run: ci, Load: busy, What: "load balancer, ingress and elections agree on backends"},

	{Name: "repo/surface", Run: ci, What: "the interface of the last release, OpenAPI, hidden secrets", Needs: "bird"},
	{Name: "e2e/examples", Run: ci, What: "the examples of --help"},
	{Name: "e2e/labs", Run: ci, What: "the labs of the manual", Needs: "bird musl openvswitch", Except: smokeLabs},
	{Name: "e2e/faults", Run: ci, What: "crashes, partitions, full disks, flushed rules", Needs: "build-race",
		Except: "TestSystem*"},
	{Name: "e2e/fastpath", Run: ci, What: "cached connections behave like others, also with fast_tunnel"},
	{Name: "e2e/names", Run: ci, What: "DNS with real clients", Needs: "build-race musl dnsperf", Except: "TestSystemd"},
	{Name: "e2e/policy", Run: ci, What: "policies and the isolation of networks", Needs: "build-race"},
	{Name: "e2e/ring", Run: ci, What: "IPAM: exhaustion, takeovers, snapshots", Needs: "build-race"},
	{Name: "e2e/services", Run: ci, What: "services, checks and drains", Needs: "build-race",
		Except: "TestSystem* TestMostNetworks"},
	{Name: "e2e/web", Run: ci, What: "the ingress and its certificates", Needs: "build-race", Except: "TestSystem*"},
	{Name: "e2e/encrypted:vps", Run: ci, What: "the replacement of a lost VPS", Needs: "wireguard", Only: "TestSystemLostVPS"},
	{Name: "e2e/lan:machines", Run: ci, What: "a machine keeps its row and its filtering", Needs: "dnsmasq",
		Only: machines},
	{Name: "e2e/robustness", Run: ci, What: "random commands and faults against a model: one seed",
		Except: "TestSystemFiveNodes TestSystemBesideRelease"},
	{Name: "systems/compose", Run: ci, What: "the README, the Docker tutorial and the Compose guide",
		Needs: "package compose docker-new sshd bird"},
	{Name: "systems/coredns", Run: ci, Load: busy, What: "the same Corefiles and zones in CoreDNS and nodenet",
		Needs: "coredns"},
	{Name: "systems/joined", Run: ci, What: "cluster names for containers that join, with Docker untouched",
		Needs: "package docker-new sshd", Only: "TestSystemJoined"},
	{Name: "systems/joined:names", Run: ci, What: "generated containers and outages against a model of their names",
		Needs: "package docker-new", Only: "TestSystemNames"},
	{Name: "systems/kubernetes", Run: ci, What: "the Kubernetes guide, and failures", Needs: "package kubernetes",
		Only: "TestSystemKubernetes"},
	{Name: "systems/nodeadd", Run: ci, What: "node add, with a failure of each step", Needs: "package sshd"},
	{Name: "systems/upgrade", Run: ci, What: "the stored state of all releases opens whole", Needs: "build-race",
		Except: "TestSystem*"},
	{Name: "systems/upgrade:last", Run: ci, What: "upgrade from the last release, and back",
		Needs: "package last-release sshd", Only: eachRelease, Flags: "-from=last"},

	// The full run.
	{Name: "build/arm", Run: full, Load: busy, What: "the packages of all architectures build", Make: "packages"},
	{Name: "systems/vm", Run: full, Load: busy, What: "VLANs, bonds, flowtables and WireGuard of Linux 6.12",
		Needs: "linux-6.12 wireguard openvswitch"},
	{Name: "build/clients", Run: full, Load: busy, What: "the clients for macOS and Windows build", Make: "clients"},
	// 386 has the words of 32-bit ARM, and needs no emulator.
	{Name: "unit:32bit", Run: full, Load: busy, What: "unit tests with 32-bit words",
		Packages: product, Except: slow + withKnot, Env: fewCases + " GOARCH=386", Flags: "$(packaging/modfile32) -p=3"},
	{Name: "systems/vm:5.10", Run: full, Load: busy, What: "the same tests with Linux 5.10", Needs: "linux-5.10 wireguard",
		Except: "TestSystemDemo TestSystemOpenVSwitch", Env: "NODENET_KERNEL=bullseye"},
	{Name: "unit:properties", Run: full, Load: busy, What: "unit tests with more cases of each property",
		Packages: product, Except: slow + withKnot, Env: manyCases, Flags: "-p=2"},
	{Name: "systems/vm:6.1", Run: full, Load: busy, What: "the same tests with Linux 6.1", Needs: "linux-6.1 wireguard",
		Except: "TestSystemOpenVSwitch", Env: "NODENET_KERNEL=bookworm"},
	{Name: "systems/cnisuites/vlans", Run: full, Load: busy, What: "the reference CNI plugins' VLAN cases",
		Needs: "linux-6.12", Flags: "-all-versions"},
	{Name: "unit:simulated", Run: full, Load: busy, What: "60 simulated clusters with random faults",
		Packages: "gossip", Only: "TestSim", Flags: "-sim.seeds=${SIM_SEEDS:-60}"},
	{Name: "systems/coredns:more", Run: full, Load: busy, What: "2000 more generated Corefiles, and 500 zones",
		Needs: "coredns", Only: "TestSystemGenerated* TestSystemPrivateNamesStay", Flags: "-seed=1000 -files=2000"},
	{Name: "e2e/aging", Run: full, Load: busy, What: "state and memory after years of churn, in virtual time"},
	{Name: "systems/vm/virtio", Run: full, Load: busy, What: "fast_tunnel on a virtio NIC, with and without offloads",
		Needs: "linux-6.12"},
	{Name: "systems/vm/clock", Run: full, Load: busy, What: "steps of the real clock", Needs: "linux-6.12"},

	{Name: "e2e/faults:explain", Run: full, What: "explain finds each planted fault", Only: "TestSystem*"},
	{Name: "e2e/names:systemd", Run: full, What: "sockets, workloads and requests outlast restarts of the units",
		Needs: "debian-12 dnsperf", Only: "TestSystemd"},
	{Name: "e2e/services:apply", Run: full, What: "apply, diff and export; settings at each frontend", Only: "TestSystem*"},
	{Name: "e2e/web:programs", Run: full, What: "drains in turn, and forward auth with oauth2-proxy", Needs: "oauth2-proxy",
		Only: "TestSystem*", Except: "TestSystemThirtyNodes"},
	{Name: "e2e/encrypted", Run: full, What: "encryption, devices and what each client reaches",
		Needs: "build-race wireguard", Except: "TestSystem*"},
	{Name: "e2e/encrypted:sites", Run: full, What: "sites, remote access and low-MTU lines",
		Needs: "package docker wireguard", Only: "TestSystem*", Except: "TestSystemLostVPS"},
	{Name: "e2e/lan", Run: full, What: "separate LANs, and the import of a Pi-hole", Needs: "build-race dnsmasq",
		Except: "TestSystem* " + machines},
	{Name: "e2e/lan:clients", Run: full, What: "DHCP and DNS with real clients, relays, routers and VMs",
		Needs: "package docker dnsmasq unbound dhcp-clients netboot linux-5.10", Only: "TestSystem*"},
	{Name: "e2e/routing", Run: full, What: "BGP, ECMP, Hetzner Cloud, and connections across address moves",
		Needs: "build-race bird frr", Except: "TestSystem*"},
	{Name: "e2e/routing:hosts", Run: full, What: "BGP under systemd, and AWS", Needs: "package docker bird moto",
		Only: "TestSystem*"},
	{Name: "e2e/monitoring", Run: full, What: "history, traffic and alert rules", Needs: "prometheus"},
	{Name: "e2e/gray", Run: full, What: "failover from a half-working node, plain and encrypted", Needs: "bird",
		Except: "TestSystemControl*"},
	// Each row has two clusters under constant load. With more than four rows, two cores starve both, and no row can tell.
	{Name: "e2e/gray:control", Run: full, What: "no reaction costs more than its fault", Flags: "-parallel=4",
		Only: "TestSystemControl*", Except: "TestSystemControlConntrackFull TestSystemControlSharedStarved"},
	{Name: "e2e/gray:alone", Run: full, Load: alone, What: "the same for a full conntrack table, and starved daemons",
		Only: "TestSystemControlConntrackFull TestSystemControlSharedStarved", Flags: "-parallel=1"},
	{Name: "e2e/overload", Run: full, What: "frozen and throttled daemons", Except: "TestSystemCrowd"},
	{Name: "e2e/robustness:five", Run: full, What: "five nodes with the defaults", Only: "TestSystemFiveNodes"},
	{Name: "e2e/robustness:last", Run: full, What: "beside a node of the last release", Needs: "last-release",
		Only: "TestSystemBesideRelease"},
	{Name: "systems/adopt", Run: full, What: "a used host's programs work after install, setup, reboot and purge",
		Needs: "package docker-new firewalls used-hosts bind9-dhcpcd dnsmasq"},
	{Name: "systems/apps", Run: full, What: "git, WebDAV, S3 and a browser through the ingress", Needs: "apps chromium"},
	{Name: "systems/cnisuites", Run: full, What: "the reference CNI plugins' own suites", Flags: "-all-versions"},
	{Name: "systems/install", Run: full, What: "packages, tarball, make install and Quadlet",
		Needs: "packages debian-12 docker bsdtar"},
	{Name: "systems/joined:more", Run: full, What: "200 first queries with each Docker, ufw, and runtime setup with its undo",
		Needs: "package docker-new sshd firewalls", Except: "TestSystemJoined TestSystemNames*"},
	{Name: "systems/joined:outage", Run: full, What: "names in a long outage, with userns-remap, a policy or a VPN",
		Needs: "package docker-new",
		Only:  "TestSystemNamesOutage TestSystemNamesRemapped TestSystemNamesUnderPolicy TestSystemNamesBe*"},
	{Name: "systems/kubernetes:move", Run: full, What: "the move of a running cluster, kubeadm's upgrade, and the rollback",
		Needs: "package kubernetes", Only: "TestSystemMove TestSystemInstallBesideAggregatedAPI"},
	{Name: "systems/kubernetes:traefik", Run: full, What: "Gateway API and IngressRoute, by Traefik behind a LoadBalancer",
		Needs: "package kubernetes traefik", Only: "TestSystemTraefikBehindLoadBalancer"},
	{Name: "systems/kubernetes:routed", Run: full, What: "a node behind NAT, and a LoadBalancer by BGP",
		Needs: "package kubernetes bird", Only: "TestSystemBehindNAT TestSystemPoolByBGP"},
	{Name: "systems/kubernetes:balancers", Run: full, What: "shared addresses, and a Docker host's ports",
		Needs: "package kubernetes bird", Only: "TestSystemBalancersAndBoundary"},
	{Name: "systems/release", Run: full, What: "the signed download site, with apt and dnf",
		Needs: "packages clients releases signing bsdtar dnf"},
	{Name: "systems/remote", Run: full, What: "the client-only build over SSH", Needs: "build-client ssh"},
	{Name: "systems/runtimes", Run: full, What: "Docker, Podman, containerd and Nomad", Needs: "docker-new nomad traefik"},
	{Name: "systems/swarm", Run: full, What: "the Swarm guide", Needs: "package compose docker-new sshd"},
	{Name: "systems/traefik", Run: full, What: "the same labels in Traefik and nodenet, on 5000 generated sites, and Ingresses",
		Needs: "traefik", Packages: "test/systems/traefik/..."},
	{Name: "systems/ui", Run: full, What: "the web UI in Chromium", Needs: "chromium dnsmasq"},
	{Name: "systems/upgrade:earlier", Run: full, What: "upgrades from all earlier releases, with stopped daemons",
		Needs: "package releases sshd", Only: "TestSystem*", Except: "TestSystemGoBack", Flags: "-from=earlier"},
	{Name: "docker:old", Run: full, What: "the tests with Docker, with version 26 on all hosts", Needs: dockerNeeds,
		Packages: dockerPackages, Only: dockerTests, Env: "NODENET_DOCKER=old"},
	{Name: "docker:new", Run: full, What: "the tests with Docker, with that of Debian 14 on all hosts", Needs: dockerNeeds,
		Packages: dockerPackages, Only: dockerTests, Env: "NODENET_DOCKER=new"},

	{Name: "e2e/web:crowd", Run: full, Load: alone, What: "a certificate on 30 nodes", Only: "TestSystemThirtyNodes"},
	{Name: "e2e/overload:crowd", Run: full, Load: alone, What: "64 nodes start at once", Only: "TestSystemCrowd"},
	{Name: "e2e/services:networks", Run: full, Load: alone, What: "998 networks", Needs: "build-race",
		Only: "TestMostNetworks"},
	{Name: "systems/hosts", Run: full, Load: alone, What: "each host setup with each packet path",
		Needs: "firewalls docker-new wireguard", Flags: "-parallel=2 -part=table"},
	{Name: "systems/kubernetes:upstream", Run: full, Load: alone, What: "the network tests of Kubernetes",
		Needs: "package kubernetes-tests", Only: "TestSystemUpstream"},
}

const (
	product = "api/... cmd/... config/... daemon/... dhcp/... dns/... gossip/... ingress/... internal/... ipam/... " +
		"lb/... overlay/... spec/..."

	// Property tests draw the same cases each time, so that they fail because of a change. `make soak` draws new ones.
	fewCases  = "RAPID_SEED=1 RAPID_CHECKS=5"
	manyCases = "RAPID_SEED=1 RAPID_CHECKS=30"
	// eachTest prints each test as it ends, instead of each package.
	eachTest = "GOTESTSUM_FORMAT=testname"

	// DNS, CNI, cluster IPAM and VXLAN, services, node ports, published ports, IPv6, ingress, encryption.
	smokeLabs = `TestLab21ClusterDNS TestLab06CNI TestLab08Shares TestLab23ClusterIP TestLab24NodePort
		TestLab04PortForwarding TestDualStack TestLab26Ingress TestLab31Sites `
	smokeFaults = "TestDHCP TestToken TestPartition TestColdBoot "

	machines = "TestSeenMachines TestMachineKeepsItsSettings"

	eachRelease = "TestSystemRolling TestSystemGoBack TestSystemPackageUpgrade"

	dockerPackages = "test/systems/runtimes test/systems/compose test/systems/hosts"
	dockerTests    = "TestSystem*Docker* TestSystemCompose TestSystemAdopt* TestSystemLabelled"
	dockerNeeds    = "package compose docker-new sshd bird firewalls"
)

// slow has the unit tests that are too long for `make test`, and take minutes with the race detector.
const slow = `cmd/nodectl.TestCommandsOfDocs config.TestLimits dns.TestPackedAgrees
	dns/plugin/file.TestLimits dns/plugin/file.TestWrittenRecordsAreNotExpanded
	gossip.TestCallOutlastsPruning gossip.TestColdJoin gossip.TestFormerMembersExpire
	gossip.TestIdleClusterKeepsItsRevision gossip.TestIsolatedNodeWithdrawsNothing gossip.TestJoinWithAHorizon
	gossip.TestLargeClusterIsAliveAfterAPartition gossip.TestPartialMesh gossip.TestPowerCut
	gossip.TestPrunedLinkIsNoError gossip.TestRealDeathIsNoticedQuickly gossip.TestReplacementLargerThanQueue
	gossip.TestResurrectionAfterHorizon gossip.TestSpareLinksGoGradually gossip.TestStartInALargeCluster
	gossip/rotation.TestRotationCrashAtEveryWrite
	internal/state.TestEqualStringsAreOne internal/state.TestHeapOfALargeCluster internal/state.TestMergesAreSavedTogether
`

// sequential has the unit tests that take seconds in one goroutine. The race detector would only slow them down.
const sequential = `cmd/nodectl.TestHostileAnswers cmd/nodectl.TestStatusFitsAnyScreen config.TestBounds config.TestDocs
	daemon/controller/apply.TestAnyOrderOfArrival daemon/controller/floating.TestAddressLeavesAndReturns
	daemon/controller/floating.TestRestartMovesNothing daemon/controller/floating.TestSharedFaultMovesNothing
	daemon/node.TestIdleBudget daemon/node.TestPeersChangeBudget
	gossip.TestEncodedDeltas gossip.TestHorizonProperty gossip.TestIdleBudget gossip.TestJoinAfterForget
	internal/state.TestNodeChangesReadFewRecords internal/state.TestViewWithoutWhatWentBefore
	ipam.TestReleasesAreBounded ipam.TestStaticAddressesAreUnique ipam.TestStaticAddressesOfASmallNetwork
	lb.TestBookInKernel lb.TestDiffAgrees lb.TestIndexAgrees lb.TestKernelSequences lb.TestKilled lb.TestPolicyModel
	lb.TestPruningKeepsVerdicts lb/announce.TestBalance
`

// withKnot has the unit tests that start a name server, which `make test` does not install.
const withKnot = `dns.TestSecondaryOfKnot
	ingress/certs.TestCloudflare ingress/certs.TestDNS01 ingress/certs.TestInterruptedCheck ingress/certs.TestLongTTL
	ingress/certs.TestNegativeCache ingress/certs.TestSharedRecord ingress/certs.TestSharedWildcard
	ingress/certs/dns01.TestAwait ingress/certs/dns01.TestCloudflare* ingress/certs/dns01.TestUpdates
`
