package disk

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	bolt "go.etcd.io/bbolt"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// seal is the checksum of a file's content, which bbolt lacks. Each commit updates it. Earlier releases leave it as
// it is, so it counts only if it names the last transaction.
type seal struct {
	txid   uint64
	format uint64
	sum    uint64 // of the checksums of all entries
}

func (s seal) encode() []byte {
	var b []byte
	for _, field := range []uint64{s.txid, s.format, s.sum} {
		b = binary.BigEndian.AppendUint64(b, field)
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// sealOf returns the zero seal for a file without one.
func sealOf(tx *bolt.Tx) (seal, error) {
	var b []byte
	if meta := tx.Bucket(bucketMeta); meta != nil {
		b = meta.Get(keySeal)
	}
	if b == nil {
		return seal{}, nil
	}
	if len(b) != 28 || crc32.Checksum(b[:24], castagnoli) != binary.BigEndian.Uint32(b[24:]) {
		return seal{}, errors.New("its checksum is unreadable")
	}
	return seal{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])}, nil
}

// entry is a key of the bucket of records or of heads, with its value.
type entry struct {
	_     struct{} `cbor:",toarray"`
	Head  bool
	Key   []byte
	Value []byte // nil: there is none
}

// checksum is what an entry adds to seal.sum.
func (e entry) checksum() uint64 {
	if e.Value == nil {
		return 0
	}
	return uint64(crc32.Update(crc32.Checksum(e.Key, castagnoli), castagnoli, e.Value)) + uint64(len(e.Key))<<32
}

// eachEntry visits all entries, which are valid during tx, and returns their sum.
func eachEntry(tx *bolt.Tx, visit func(entry)) (sum uint64) {
	for i, bucket := range []*bolt.Bucket{tx.Bucket(bucketRecords), tx.Bucket(bucketHeads)} {
		if bucket == nil {
			continue
		}
		c := bucket.Cursor()
		for k, v := c.First(); k != nil; k, v = c.Next() {
			e := entry{Head: i == 1, Key: k, Value: v}
			sum += e.checksum()
			visit(e)
		}
	}
	return sum
}
