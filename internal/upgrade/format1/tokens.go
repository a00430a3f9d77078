package format1

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// tokenRecords returns the records of the join tokens that this node has issued. In format 1 only
// tokens.json says what became of them.
func tokenRecords(h Host) (records []state.Record, _ error) {
	b, err := os.ReadFile(filepath.Join(h.Dir, "tokens.json"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read join tokens: %w", err)
	}
	var issued []struct {
		ID      []byte `json:"id"`
		Expires int64  `json:"expires"`
		Used    int64  `json:"used"`
		By      string `json:"by"`
	}
	if json.Unmarshal(b, &issued) != nil {
		return nil, nil // the daemon reports a damaged file, and its tokens are void
	}
	now := time.Now()
	for _, t := range issued {
		value, err := state.Encode(state.JoinToken{Issuer: h.Self, Expires: spec.Time(t.Expires), Used: spec.Time(t.Used),
			By: t.By})
		if err != nil {
			return nil, fmt.Errorf("convert join token: %w", err)
		}
		records = append(records, state.Record{ID: state.TokenID(t.ID), Time: now.Unix(), Value: value,
			Version: state.Version{HLC: state.HLCAt(now), Node: h.Self}})
	}
	return records, nil
}
