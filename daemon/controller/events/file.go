package events

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"

	"nodenet/api"
	"nodenet/internal/base/atomicfile"
)

// file has a journal on disk, one JSON object a line. It is not safe for concurrent use.
type file struct {
	path   string
	saved  int64 // the newest entry in it
	spare  int   // how many lines may be appended before displaced entries are removed
	failed bool  // the last write
}

// load reads the file into a journal. It skips damaged lines, such as the last one after a power cut.
// It renames a file that it cannot read, because the first save would replace it.
func (f *file) load(j *journal) error {
	b, err := os.ReadFile(f.path)
	j.mu.Lock()
	defer j.mu.Unlock()
	for line := range bytes.Lines(b) {
		var e entry
		if json.Unmarshal(line, &e) == nil && valid(&e.Event) {
			j.insert(e)
		}
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, os.Rename(f.path, f.path+".unread"))
}

// save appends what is new. The first call, and the one after an error, writes the whole file.
func (f *file) save(j *journal) (err error) {
	list := j.after(f.saved)
	if len(list) == 0 {
		return nil
	}
	if f.spare -= len(list); f.spare >= 0 && !f.failed {
		err = appendTo(f.path, encode(list))
	} else {
		list = j.after(0)
		f.spare, err = len(list)+perKind, atomicfile.Write(f.path, encode(list), 0o600)
	}
	f.saved, f.failed = list[len(list)-1].Seq, err != nil
	return err
}

func encode(list []entry) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	for i := range list {
		_ = enc.Encode(&list[i]) // only strings and numbers
	}
	return b.Bytes()
}

func appendTo(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

// RunFile keeps the history on disk until ctx ends. The last event is that the daemon stops.
func (h *History) RunFile(ctx context.Context) error {
	for ctx.Err() == nil {
		grown := h.journal.next()
		h.save()
		select {
		case <-grown:
		case <-ctx.Done():
		}
	}
	h.summarize()
	h.Record(api.Event{Kind: api.EventNode, Subject: h.Config.Node.Name, Text: "the daemon stopped"})
	h.save()
	return nil
}

func (h *History) save() {
	logged := h.file.failed
	if err := h.file.save(&h.journal); err != nil && !logged {
		h.Log.Warn("events are not saved; the next event tries again", "err", err)
	}
}
