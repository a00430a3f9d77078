package lb

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/test/harness/bubble"
)

// commitTime is what a transaction takes on a busy host.
const commitTime = 100 * time.Millisecond

type busyKernel struct{ *fakeKernel }

func (k busyKernel) Apply(ops nft.Ops) error {
	time.Sleep(commitTime)
	return k.fakeKernel.Apply(ops)
}

func TestWithdrawalDoesNotWaitForTheBudget(t *testing.T) {
	const one, two = "10.244.0.3:80", "10.244.0.4:80"
	for name, tt := range map[string]struct {
		backends []string
		atOnce   bool
	}{
		"gone":      {[]string{one}, true},
		"not ready": {[]string{one + "!", two}, true},
		"replaced":  {[]string{one, "10.244.0.5:80"}, true},
		"added":     {[]string{one, two, "10.244.0.5:80"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				b, err := New(Options{Kernel: busyKernel{newFake()}, Loopback: deaf{}})
				if err != nil {
					t.Fatal(err)
				}
				go func() { _ = b.Run(t.Context()) }()
				var rev uint64
				applies := func(backends ...string) bool {
					rev++
					b.Set(state.NewView(state.View{Rev: rev, Self: selfID, Networks: testView().Networks}, nil,
						[]*state.ServiceView{
							svc("api", "10.96.0.30", "tcp", 80, 0, backends...),
							svc("other", fmt.Sprint("10.96.1.", rev), "tcp", 80, 0, one),
						}), testLocal())
					time.Sleep(commitTime)
					synctest.Wait()
					return b.Status().Applied == rev
				}
				for applies(one, two) {
					if rev == 100 {
						t.Fatal("the budget is never used up")
					}
				}
				if got := applies(tt.backends...); got != tt.atOnce {
					t.Errorf("applied at once: %t, want %t", got, tt.atOnce)
				}
				if err := b.Wait(t.Context(), rev); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
