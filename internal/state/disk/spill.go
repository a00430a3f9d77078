package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/fxamacker/cbor/v2"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
)

// SpillFile is the path of a state.Spill. It should be on a tmpfs, such as /run.
type SpillFile string

// Keep implements state.Spill.
func (f SpillFile) Keep(sp *state.Spilled) error {
	if sp == nil {
		if err := os.Remove(string(f)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := state.Encode(sp)
	if err != nil {
		return err
	}
	return atomicfile.Write(string(f), b, 0o600)
}

// Load implements state.Spill.
func (f SpillFile) Load() (*state.Spilled, error) {
	b, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	sp := new(state.Spilled)
	if err := cbor.Unmarshal(b, sp); err != nil { // a node may have more records than state.Decode accepts
		return nil, fmt.Errorf("read %s: %w", f, err)
	}
	return sp, nil
}
