package file

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/base/atomicfile"
)

// savedDir, in the state directory, has a file for each secondary zone: a line with version.source, then the records of
// a transfer in wire format, then a CRC-32, which earlier releases neither write nor read.
// The modification time is version.confirmed.
const savedDir = "zones"

// savedName names the file of a zone. Server blocks may serve different versions of it, by port, address or view.
func savedName(p *plugin.Setup, origin string) string {
	id := origin + " " + p.Label()
	for _, d := range p.Server.Directives {
		if d.Name == "view" || d.Name == "bind" {
			id += fmt.Sprint(d.Name, d.Args)
		}
	}
	return fmt.Sprintf("%.100s%.8x", url.PathEscape(origin), sha256.Sum256([]byte(id)))
}

func (r *replica) path() string { return filepath.Join(r.of.env.StateDir, savedDir, r.file) }

// save writes the zone if it has changed, and the time when it was confirmed.
func (r *replica) save() error {
	v := r.version.Load()
	if v == nil || r.of.env.StateDir == "" || r.saved == v.zone && os.Chtimes(r.path(), v.confirmed, v.confirmed) == nil {
		return nil
	}
	data, buf := []byte(v.source+"\n"), make([]byte, 2*wire.MaxMsgSize)
	for _, rr := range append(v.records(), v.soa) {
		n, err := wire.PackRR(wire.Copy(rr), buf, 0, nil, false) // it writes to the record's header
		if err != nil {
			return fmt.Errorf("%s: %w", rr.Header().Name, err)
		}
		data = append(data, buf[:n]...)
	}
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	if err := os.MkdirAll(filepath.Dir(r.path()), 0o700); err != nil {
		return err
	}
	if err := atomicfile.Write(r.path(), data, 0o600); err != nil {
		return err
	}
	r.saved = v.zone
	return os.Chtimes(r.path(), v.confirmed, v.confirmed)
}

// restore reads the saved copy, if there is one and it is needed.
func (r *replica) restore() error {
	if r.version.Load() != nil || r.of.env.StateDir == "" {
		return nil
	}
	info, err := os.Stat(r.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	whole, err := os.ReadFile(r.path())
	source, data, _ := bytes.Cut(whole, []byte("\n"))
	in := newIncoming(r.origin, maxRecords)
	off := 0
	for err == nil && !in.ended {
		if off == len(data) {
			return fmt.Errorf("%s is cut off", r.path())
		}
		var rr wire.RR
		if rr, off, err = wire.UnpackRR(data, off); err == nil {
			err = in.add(rr)
		}
	}
	if err == nil && off < len(data) {
		sum := data[off:]
		if len(sum) != crc32.Size || binary.BigEndian.Uint32(sum) != crc32.ChecksumIEEE(whole[:len(whole)-crc32.Size]) {
			return fmt.Errorf("%s does not match its checksum", r.path())
		}
	}
	if err == nil {
		r.saved, err = in.zone.complete(nil)
	}
	if err == nil {
		r.version.Store(&version{r.saved, string(source), info.ModTime()})
	}
	return err
}

// removeExpired deletes the copies that no SOA can keep valid, such as those of zones that were removed.
func removeExpired(stateDir string) {
	if stateDir == "" {
		return
	}
	files, _ := os.ReadDir(filepath.Join(stateDir, savedDir)) // save reports a faulty directory
	for _, f := range files {
		if info, err := f.Info(); err == nil && time.Since(info.ModTime()) > maxExpire {
			os.Remove(filepath.Join(stateDir, savedDir, f.Name()))
		}
	}
}
