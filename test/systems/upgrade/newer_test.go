package upgrade

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"

	"nodenet/gossip/jointoken"
	"nodenet/internal/state"
	"nodenet/test/harness/scenario"
)

var nextFormat = strconv.Itoa(state.Format + 1)

// TestNewerFormatIsLeftAlone: every command that opens a state directory refuses one of a later version.
func TestNewerFormatIsLeftAlone(t *testing.T) {
	markDirectory := func(t *testing.T, dir string) {
		must(t, os.WriteFile(filepath.Join(dir, "format"), []byte(nextFormat+"\n"), 0o600))
	}
	markTables := func(t *testing.T, dir string) {
		db, err := bolt.Open(filepath.Join(dir, "state.db"), 0o600, nil)
		must(t, err)
		must(t, errors.Join(db.Update(func(tx *bolt.Tx) error {
			meta, err := tx.CreateBucket([]byte("meta"))
			must(t, errors.Join(err, tx.DeleteBucket([]byte("heads"))))
			return meta.Put([]byte("format"), []byte(nextFormat))
		}), db.Close()))
	}
	token := jointoken.Token{Seeds: []string{"127.0.0.1:9"}, ClusterID: "other", CA: make([]byte, 32), ID: make([]byte, 8),
		Code: make([]byte, 16)}
	for _, c := range []struct {
		name     string
		mark     func(*testing.T, string)
		commands []string
	}{
		{"directory", markDirectory, []string{"run", "init", "cleanup", "join " + token.String(), "snapshot restore $dir/snapshot"}},
		{"tables", markTables, []string{"run", "snapshot restore $dir/snapshot"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := scenario.New(t)
			dir := unpack(t, releases(t)[1])
			c.mark(t, dir)
			before := files(t, dir)
			s.File("Nodefile", "node {\n advertise 127.0.0.1\n socket "+t.TempDir()+"/socket\n}\n")
			for _, command := range c.commands {
				out := s.Fail(scenario.Machine, "nodectl "+strings.ReplaceAll(command, "$dir", dir)+" --config Nodefile --state "+dir)
				s.Want(out, "has format "+nextFormat, "install the newer version")
			}
			if diff := cmp.Diff(before, files(t, dir)); diff != "" {
				t.Errorf("the directory has changed (-before +after):\n%s", diff)
			}
		})
	}
}

func TestNewerSnapshotIsRefused(t *testing.T) {
	header, err := state.Encode(map[int]int{15: state.Format + 1})
	must(t, err)
	file := func(first string) []byte {
		b := append(binary.BigEndian.AppendUint32([]byte(first), uint32(len(header))), header...)
		sum := sha256.Sum256(b)
		last, err := state.Encode(sum[:])
		must(t, err)
		return append(binary.BigEndian.AppendUint32(b, uint32(len(last))), last...)
	}
	for _, first := range []string{"nodenet-snapshot 1\n", "nodenet-snapshot 2\n"} {
		dir := unpack(t, releases(t)[1])
		must(t, os.WriteFile(filepath.Join(dir, "snapshot"), file(first), 0o600))
		before := read(t, filepath.Join(dir, "state.db"))
		if err := restore(dir); err == nil || !strings.Contains(err.Error(), "newer version") {
			t.Errorf("%q: %v", first, err)
		}
		if before != read(t, filepath.Join(dir, "state.db")) {
			t.Errorf("%q: the tables have changed", first)
		}
	}
}
