// Package paths is the home of path health. Its sensors observe, and package placement decides what follows.
//
//	tunnel    probes of the paths to other nodes: a verdict for each, and the path MTU
//	lan       the own link and the gateway of a LAN with floating IPs
//	standby   the kernel of a floating IP's holder
//	neighbor  ARP and neighbor discovery: one prober, and one budget for each interface
//	synprobe  TCP SYNs, to which a kernel responds without any process
//
// This package has what they share: the gateway lookup, the definition of loss, and the damper.
package paths

// WireGuardDevice carries the encrypted paths.
const WireGuardDevice = "nw-cluster"
