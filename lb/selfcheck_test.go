package lb

import (
	"strings"
	"testing"
	"testing/synctest"

	"nodenet/lb/nft"
	"nodenet/test/harness/bubble"
)

func TestSelfCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, err := New(Options{Kernel: newFake(), Loopback: deaf{}})
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = b.Run(t.Context()) }()
		passes := func(when string) {
			if err := b.SelfCheck(t.Context()); err != nil {
				t.Errorf("%s: %v", when, err)
			}
			synctest.Wait()
		}
		passes("without a view")
		b.Set(testView(), testLocal())
		passes("with a view")

		vip := addr("10.96.0.20")
		b.index.live.count(setVIPs, vip, nft.Key(nil).Addr(vip), "", -1)
		if err := b.SelfCheck(t.Context()); err == nil || !strings.Contains(err.Error(), "addresses") {
			t.Errorf("with a lost VIP: %v", err)
		}
		passes("after the repair")
	})
}
