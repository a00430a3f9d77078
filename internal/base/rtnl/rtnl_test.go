package rtnl

import (
	"testing"

	"github.com/vishvananda/netlink"
)

// While many containers start, the kernel interrupts a list of links.
func TestInterruptedList(t *testing.T) {
	tries := 0
	got, err := Dump(func() ([]int, error) {
		if tries++; tries < 3 {
			return nil, netlink.ErrDumpInterrupted
		}
		return []int{1}, nil
	})
	if err != nil || len(got) != 1 {
		t.Errorf("%v, %v after %d tries", got, err, tries)
	}
}
