package lab

import (
	"bytes"
	"errors"
	"net"
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

// Nodes behind NAT know their site by the gateway's MAC.
func TestBridgeKeepsItsMAC(t *testing.T) {
	needs.Root(t, "a network namespace")
	runtime.LockOSThread() // the thread ends with the test, and so does its namespace
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	if err := addBridge(lanBridge); err != nil {
		t.Fatal(err)
	}
	before, err := netlink.LinkByName(lanBridge)
	if err != nil {
		t.Fatal(err)
	}
	port := &netlink.Veth{PeerName: "eth0",
		LinkAttrs: netlink.LinkAttrs{Name: "port", HardwareAddr: net.HardwareAddr{2, 0, 0, 0, 0, 1}}}
	if err := errors.Join(netlink.LinkAdd(port), netlink.LinkSetMaster(port, before)); err != nil {
		t.Fatal(err)
	}
	after, err := netlink.LinkByName(lanBridge)
	if err != nil {
		t.Fatal(err)
	}
	if was, is := before.Attrs().HardwareAddr, after.Attrs().HardwareAddr; !bytes.Equal(was, is) {
		t.Errorf("the bridge's MAC changed from %s to %s", was, is)
	}
}
