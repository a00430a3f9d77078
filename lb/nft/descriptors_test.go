package nft

import (
	"errors"
	"os"
	"testing"

	"nodenet/internal/base/netns"
)

func TestManyOpenFiles(t *testing.T) {
	err := netns.Alone(func() error {
		for range 2 * spareCount {
			c, err := Open()
			if err != nil {
				return err
			}
			err = c.Apply(Ops{Replace: []TableSpec{{Family: "inet"}}})
			if err := errors.Join(err, c.Close()); err != nil {
				return err
			}
			for fd := uintptr(0); fd < selectLimit; {
				f, err := os.Open(os.DevNull)
				if err != nil {
					return err
				}
				t.Cleanup(func() { f.Close() })
				fd = f.Fd()
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
