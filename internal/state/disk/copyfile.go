package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"

	"nodenet/internal/state"
)

// A copy is a sequence of frames. The first has all entries, and each later one those that changed. So every prefix
// is a state that the file once had, with heads that match their records. A frame is:
//
//	length of the rest, CRC-32C of the rest (four bytes each, big endian), CBOR of frame, CBOR of []entry
const frameHeader = 8

type frame struct {
	Cluster string `cbor:"1,keyasint,omitempty"`
	At      int64  `cbor:"2,keyasint"` // Unix seconds
	Format  int    `cbor:"3,keyasint"`
	Sum     uint64 `cbor:"4,keyasint"` // of the state file; see seal

	entries []byte // decoded only when they are needed
}

func encodeFrame(f frame, entries []entry) ([]byte, error) {
	buf := bytes.NewBuffer(make([]byte, frameHeader))
	if err := errors.Join(cbor.MarshalToBuffer(f, buf), cbor.MarshalToBuffer(entries, buf)); err != nil {
		return nil, fmt.Errorf("encode the copy: %w", err)
	}
	b := buf.Bytes()
	binary.BigEndian.PutUint32(b, uint32(len(b)-frameHeader))
	binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[frameHeader:], castagnoli))
	return b, nil
}

// decodeFrame returns the frame at the start of b and its size, which is 0 if it is damaged.
func decodeFrame(b []byte) (f frame, size int) {
	if len(b) < frameHeader || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)-frameHeader) {
		return f, 0
	}
	body := b[frameHeader:][:binary.BigEndian.Uint32(b)]
	if crc32.Checksum(body, castagnoli) != binary.BigEndian.Uint32(b[4:]) {
		return f, 0
	}
	entries, err := cbor.UnmarshalFirst(body, &f)
	if err != nil {
		return f, 0
	}
	f.entries = entries
	return f, frameHeader + len(body)
}

// Copy is the intact part of a file that DB.KeepCopy has written.
type Copy struct {
	Cluster string
	At      time.Time // of its last change
	Cut     bool      // a damaged part follows

	frames    []frame
	firstSize int64
}

// ReadCopy reads a copy. One that is Damaged has no intact part.
func ReadCopy(path string) (*Copy, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	c := &Copy{}
	for {
		f, size := decodeFrame(b)
		if size == 0 {
			break
		}
		if c.frames == nil {
			c.firstSize = int64(size)
		}
		c.frames, b = append(c.frames, f), b[size:]
	}
	if c.frames == nil {
		return nil, &Damaged{path, "it is truncated, or does not match its checksum"}
	}
	c.Cluster, c.At, c.Cut = c.last().Cluster, time.Unix(c.last().At, 0), len(b) > 0
	return c, nil
}

func (c *Copy) last() frame { return c.frames[len(c.frames)-1] }

// Rebuild writes a state file with the content of the copy, in the place of any file at path.
func (c *Copy) Rebuild(path string) error {
	if format := c.last().Format; format > state.Format {
		return &state.NewerFormat{What: "the copy of the cluster state", Format: format}
	}
	mode, err := cbor.DecOptions{MaxArrayElements: math.MaxInt32}.DecMode()
	if err != nil {
		return err
	}
	newest := map[entryID]entry{}
	for _, f := range c.frames {
		var entries []entry
		if err := mode.Unmarshal(f.entries, &entries); err != nil {
			return fmt.Errorf("decode the copy: %w", err)
		}
		for _, e := range entries {
			newest[entryID{e.Head, string(e.Key)}] = e
		}
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db, err := Open(path, nil)
	if err != nil {
		return err
	}
	// In any other order, one large transaction takes quadratic time.
	sorted := slices.SortedFunc(maps.Values(newest), func(a, b entry) int { return bytes.Compare(a.Key, b.Key) })
	return errors.Join(db.write(sorted, c.last().Format), db.Close())
}
