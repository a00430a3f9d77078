package flowcache

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"strings"
)

// marker is a file that lists the workloads' ranges while their connections may need a repair, so that another process
// can make up for a killed daemon. With an empty path there is none.
type marker string

// RepairLeft makes the repairs that a killed daemon has left undone, and removes its Options.Marker. Without that file
// it does nothing.
func RepairLeft(path string, conntrack Conntrack) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var ranges []netip.Prefix
	for word := range strings.FieldsSeq(string(text)) {
		if p, err := netip.ParsePrefix(word); err == nil { // a full disk can cut a line short
			ranges = append(ranges, p)
		}
	}
	if err := conntrack.RepairAll(ranges); err != nil {
		return err
	}
	marker(path).remove()
	return nil
}

// add keeps the ranges that are listed already.
func (m marker) add(ranges []netip.Prefix) error {
	if m == "" {
		return nil
	}
	f, err := os.OpenFile(string(m), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	for _, p := range ranges {
		if _, err = fmt.Fprintln(f, p); err != nil {
			break
		}
	}
	return errors.Join(err, f.Close())
}

func (m marker) remove() {
	_ = os.Remove(string(m)) // a stale one costs one needless repair
}
