package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// bbolt trusts its pages. A wrong byte can make it loop for ever, overwrite a page that is in use, or panic in a later
// commit. If the newer meta page is damaged, it silently drops the last commit. Tx.Check is no help, because it reads
// the memory map in a goroutine of its own, where a fault ends the process. So the pages are checked here, by
// version 2 of the file format (internal/common in bbolt).
const (
	pageHeader  = 16 // ID, flags, count, overflow
	elementSize = 16
	bucketSize  = 16 // root page, sequence
	metaSize    = 56 // without its checksum

	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10
	bucketFlag   = 0x01
	longFreelist = 0xffff // the count is in the first element
)

var native = binary.NativeEndian

// pages is a check under way.
type pages struct {
	file io.ReaderAt
	size uint64 // of a page
	seen []bool // by ID
}

// checkPages verifies that each page of a file is either free or has one place in a tree.
func checkPages(file io.ReaderAt, fileSize int64, pageSize int) error {
	p := &pages{file: file, size: uint64(pageSize)}
	meta, err := p.newestMeta()
	if err != nil {
		return err
	}
	root, freelist, count := native.Uint64(meta[16:]), native.Uint64(meta[32:]), native.Uint64(meta[40:])
	if count > uint64(fileSize)/p.size {
		return fmt.Errorf("it has %d of %d bytes", fileSize, count*p.size)
	}
	p.seen = make([]bool, count)
	if err := errors.Join(p.claim(0), p.claim(1), p.freelist(freelist)); err != nil {
		return err
	}
	if _, err := p.tree(root); err != nil {
		return err
	}
	for id, seen := range p.seen {
		if !seen {
			return fmt.Errorf("page %d is neither used nor free", id)
		}
	}
	return nil
}

// newestMeta requires both meta pages to be intact. Each fits in one sector, so a power cut does not tear it.
func (p *pages) newestMeta() (newest []byte, _ error) {
	for id := range uint64(2) {
		meta := make([]byte, metaSize+8)
		if _, err := p.file.ReadAt(meta, int64(id*p.size+pageHeader)); err != nil {
			return nil, fmt.Errorf("meta page %d: %w", id, err)
		}
		sum := fnv.New64a()
		sum.Write(meta[:metaSize])
		if sum.Sum64() != native.Uint64(meta[metaSize:]) {
			return nil, fmt.Errorf("meta page %d has a wrong checksum", id)
		}
		if newest == nil || native.Uint64(meta[48:]) > native.Uint64(newest[48:]) {
			newest = meta
		}
	}
	return newest, nil
}

func (p *pages) claim(id uint64) error {
	if id >= uint64(len(p.seen)) || p.seen[id] {
		return fmt.Errorf("page %d is out of range or referenced twice", id)
	}
	p.seen[id] = true
	return nil
}

// read claims a page and returns it with its overflow pages.
func (p *pages) read(id uint64) ([]byte, error) {
	if err := p.claim(id); err != nil {
		return nil, err
	}
	page := make([]byte, p.size)
	if _, err := p.file.ReadAt(page, int64(id*p.size)); err != nil {
		return nil, fmt.Errorf("page %d: %w", id, err)
	}
	if native.Uint64(page) != id {
		return nil, fmt.Errorf("page %d has a wrong ID", id)
	}
	overflow := uint64(native.Uint32(page[12:]))
	for i := range overflow {
		if err := p.claim(id + 1 + i); err != nil {
			return nil, err
		}
	}
	page = append(page, make([]byte, overflow*p.size)...)
	if _, err := p.file.ReadAt(page[p.size:], int64((id+1)*p.size)); err != nil {
		return nil, fmt.Errorf("page %d: %w", id, err)
	}
	return page, nil
}

func (p *pages) freelist(id uint64) error {
	page, err := p.read(id)
	if err != nil {
		return err
	}
	count, ids := uint64(native.Uint16(page[10:])), page[pageHeader:]
	if count == longFreelist {
		count, ids = native.Uint64(ids), ids[8:]
	}
	if native.Uint16(page[8:]) != freelistPage || count > uint64(len(ids)/8) {
		return fmt.Errorf("page %d is no freelist", id)
	}
	for i := range count {
		if err := p.claim(native.Uint64(ids[8*i:])); err != nil {
			return err
		}
	}
	return nil
}

// tree checks a page and those below it, and returns its first key.
func (p *pages) tree(id uint64) ([]byte, error) {
	page, err := p.read(id)
	if err != nil {
		return nil, err
	}
	return p.node(page, id)
}

// node is tree for the content of a page, or for a bucket that is inline in page id.
func (p *pages) node(page []byte, id uint64) (first []byte, _ error) {
	malformed := func() error { return fmt.Errorf("page %d is malformed", id) }
	if len(page) < pageHeader {
		return nil, malformed()
	}
	kind, count := native.Uint16(page[8:]), int(native.Uint16(page[10:]))
	if kind != leafPage && (kind != branchPage || count == 0) || pageHeader+count*elementSize > len(page) {
		return nil, malformed()
	}
	var previous []byte
	for i := range count {
		element := page[pageHeader+i*elementSize:]
		key, value := keyAndValue(element, kind)
		if bytes.Compare(previous, key) >= 0 {
			return nil, malformed()
		}
		previous = key
		if i == 0 {
			first = key
		}
		var err error
		switch {
		case kind == branchPage:
			var below []byte
			if below, err = p.tree(native.Uint64(element[8:])); err == nil && !bytes.Equal(below, key) {
				err = malformed()
			}
		case native.Uint32(element) == 0:
		case native.Uint32(element) != bucketFlag || len(value) < bucketSize:
			err = malformed()
		case native.Uint64(value) == 0:
			_, err = p.node(value[bucketSize:], id)
		default:
			_, err = p.tree(native.Uint64(value))
		}
		if err != nil {
			return nil, err
		}
	}
	return first, nil
}

// keyAndValue takes the rest of a page from an element on. It returns nil if the element points beyond it.
func keyAndValue(element []byte, kind uint16) (key, value []byte) {
	field := func(i int) uint64 { return uint64(native.Uint32(element[4*i:])) }
	start, keySize, valueSize := field(0), field(1), uint64(0)
	if kind == leafPage {
		start, keySize, valueSize = field(1), field(2), field(3)
	}
	if start+keySize+valueSize > uint64(len(element)) {
		return nil, nil
	}
	return element[start:][:keySize], element[start+keySize:][:valueSize]
}
