package statedir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyOtherRangesEndAHold(t *testing.T) {
	const ranges, others = "10.244.0.0/16", "10.50.0.0/16"
	dir := t.TempDir()
	if err := HoldBack(dir, ranges, errors.New("overlap\nfix")); err != nil {
		t.Fatal(err)
	}
	if same, other := HeldBack(dir, ranges), HeldBack(dir, others); !errors.Is(same, ErrHeldBack) || other != nil {
		t.Errorf("the same ranges: %v; others: %v", same, other)
	}
	path := filepath.Join(dir, heldBackFile)
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := range whole {
		flipped := []byte(string(whole))
		flipped[i] ^= 1
		for _, damaged := range [][]byte{whole[:i], flipped} {
			if err := os.WriteFile(path, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			if !IsHeldBack(dir) || !errors.Is(HeldBack(dir, ranges), ErrHeldBack) {
				t.Errorf("%q ends the hold", damaged)
			}
		}
	}
}
