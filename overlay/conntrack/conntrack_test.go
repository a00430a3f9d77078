package conntrack

import (
	"net/netip"
	"runtime"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/test/harness/needs"
)

var (
	clientAddr  = netip.MustParseAddrPort("10.244.0.2:40000")
	serviceAddr = netip.MustParseAddrPort("10.96.0.30:80")
	oldBackend  = netip.MustParseAddrPort("10.244.1.2:8080")
	newBackend  = netip.MustParseAddrPort("10.244.2.2:8080")
)

// A client may use its port again between the dump and the requests that follow it, and reach another backend.
func TestSuccessorOfAStaleFlowIsLeftAlone(t *testing.T) {
	needs.Root(t, "a network namespace")
	const bits = 0x100
	endTCP := func(stale func() bool) (int, error) {
		n, _, err := Table{}.EndTCP(serviceAddr, bits, func(netip.Addr, netip.AddrPort, netip.AddrPort) bool { return stale() })
		return n, err
	}
	for name, c := range map[string]struct {
		state uint8
		end   func(stale func() bool) (int, error)
	}{
		"EndTCP marks":   {nl.TCP_CONNTRACK_ESTABLISHED, endTCP},
		"EndTCP deletes": {nl.TCP_CONNTRACK_TIME_WAIT, endTCP},
		"Delete": {nl.TCP_CONNTRACK_ESTABLISHED, func(stale func() bool) (int, error) {
			return Table{}.Delete(unix.IPPROTO_TCP, serviceAddr, func(_, _ netip.AddrPort) bool { return stale() })
		}},
		"Cut": {nl.TCP_CONNTRACK_ESTABLISHED, func(stale func() bool) (int, error) {
			return Table{}.Cut(nil, func(_ uint8, _, _, _ netip.AddrPort) bool { return stale() })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runtime.LockOSThread() // the thread ends with the test, and so does its namespace
			must(t, unix.Unshare(unix.CLONE_NEWNET))

			onlyFlow(t, oldBackend, c.state)
			if n, err := c.end(func() bool { return true }); n != 1 || err != nil {
				t.Fatalf("ended %d flows, want the stale one: %v", n, err)
			}

			want := []Connection{{Proto: unix.IPPROTO_TCP, Src: clientAddr, Dest: serviceAddr, Target: newBackend, Peer: clientAddr}}
			for range 10 { // the successor has the same ID only if it gets the same memory
				onlyFlow(t, oldBackend, c.state)
				_, err := c.end(func() bool {
					onlyFlow(t, newBackend, nl.TCP_CONNTRACK_ESTABLISHED)
					return true
				})
				must(t, err)
				got, err := Table{}.Flows(serviceAddr)
				must(t, err)
				if !slices.Equal(got, want) {
					t.Fatalf("flows are %v, want %v", got, want)
				}
			}
		})
	}
}

// The kernel's own filter may select the wrong IPv6 flows: see flowFilter.
func TestDeleteFindsItsDestination(t *testing.T) {
	needs.Root(t, "a network namespace")
	for _, prefix := range []string{"10.96.0.", "fd00::"} {
		t.Run(prefix, func(t *testing.T) {
			runtime.LockOSThread() // the thread ends with the test, and so does its namespace
			must(t, unix.Unshare(unix.CLONE_NEWNET))
			at := func(host string) netip.AddrPort { return netip.AddrPortFrom(netip.MustParseAddr(prefix+host), 80) }
			addFlow(t, at("1"), at("10"), at("20"), nl.TCP_CONNTRACK_ESTABLISHED)
			addFlow(t, at("2"), at("11"), at("20"), nl.TCP_CONNTRACK_ESTABLISHED)

			_, err := Table{}.Delete(unix.IPPROTO_TCP, at("10"), func(_, _ netip.AddrPort) bool { return true })
			must(t, err)
			left, err := Table{}.Translated()
			must(t, err)
			if len(left) != 1 || left[0].Dest != at("11") {
				t.Errorf("flows are %v, want only that to %s", left, at("11"))
			}
		})
	}
}

// onlyFlow replaces all flows with an answered one from clientAddr to serviceAddr.
func onlyFlow(t *testing.T, backend netip.AddrPort, state uint8) {
	t.Helper()
	must(t, netlink.ConntrackTableFlush(netlink.ConntrackTable))
	addFlow(t, clientAddr, serviceAddr, backend, state)
}

func addFlow(t *testing.T, client, service, backend netip.AddrPort, state uint8) {
	t.Helper()
	const seenReply, confirmed = 1 << 1, 1 << 3 // enum ip_conntrack_status
	req := conntrackRequest(uint8(rtnl.FamilyOf(client.Addr())), nl.IPCTNL_MSG_CT_NEW, unix.NLM_F_CREATE|unix.NLM_F_ACK)
	req.AddData(rtnl.TCPTuple(nl.CTA_TUPLE_ORIG, client, service))
	req.AddData(rtnl.TCPTuple(nl.CTA_TUPLE_REPLY, backend, client))
	req.AddData(nl.NewRtAttr(nl.CTA_TIMEOUT, nl.BEUint32Attr(600)))
	req.AddData(nl.NewRtAttr(nl.CTA_STATUS, nl.BEUint32Attr(seenReply|confirmed)))
	info := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO, nil)
	info.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO_TCP, nil).AddRtAttr(nl.CTA_PROTOINFO_TCP_STATE, []byte{state})
	req.AddData(info)
	_, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	must(t, err)
}
