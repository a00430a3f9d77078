package dnsstandby

import (
	"encoding/gob"
	"errors"
	"io"
	"math"
	"os"

	"golang.org/x/sys/unix"

	"nodenet/dns/precedence"
)

// While the standby serves, the service manager has copies of its descriptors and its view, for the next standby.

// keptView names a file in memory with one message. It is kept last and dropped first.
const keptView = "view"

func (p *Process) checkpoint() error {
	if p.Manager == nil || p.isKept {
		return nil
	}
	p.isKept = true
	for name, d := range p.held {
		f, err := d.file(name)
		if err != nil {
			return err
		}
		if err := errors.Join(p.keep(f), f.Close()); err != nil {
			return err
		}
	}
	fd, err := unix.MemfdCreate(keptView, unix.MFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("memfd_create", err)
	}
	f := os.NewFile(uintptr(fd), keptView)
	defer f.Close()
	names := Names{Complete: true, Holders: precedence.Change{New: p.view.All()}, Services: p.view.services,
		Statics: p.view.statics, HasStatics: true}
	if err := gob.NewEncoder(f).Encode(message{Settings: &p.view.Settings, Names: &names}); err != nil {
		return err
	}
	return p.keep(f)
}

func (p *Process) keep(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	return p.Manager.Keep(f.Name(), raw)
}

func (p *Process) dropKept(name string) {
	if !p.isKept {
		return
	}
	if err := p.Manager.Drop(name); err != nil {
		p.Log.Warn("descriptor stays with the service manager", "name", name, "err", err)
	}
}

func (p *Process) dropCheckpoint() {
	if !p.isKept {
		return
	}
	p.dropKept(keptView)
	for name := range p.held {
		p.dropKept(name)
	}
	p.isKept = false
}

// restore takes what a standby has left at its crash or restart, and reports whether that is complete.
func (p *Process) restore() bool {
	if p.Manager == nil {
		return false
	}
	p.isKept = len(p.Manager.Left()) > 0
	view := p.Manager.Take(keptView)
	err := p.takeDescriptors()
	if view != nil {
		err = errors.Join(err, p.takeView(view), view.Close())
	}
	if err != nil {
		p.Log.Error("the state of the last standby is not used", "err", err)
	}
	if view == nil || err != nil {
		p.view.Settings = Settings{}
		p.release()
		return false
	}
	return true
}

func (p *Process) takeDescriptors() error {
	for _, name := range p.Manager.Left() {
		f := p.Manager.Take(name)
		raw, err := f.SyscallConn()
		if err != nil {
			return err
		}
		d, err := duplicateOf(raw)
		f.Close()
		if err != nil {
			return err
		}
		p.held.put(name, d)
	}
	return nil
}

func (p *Process) takeView(f *os.File) error {
	var m message
	if err := gob.NewDecoder(io.NewSectionReader(f, 0, math.MaxInt64)).Decode(&m); err != nil {
		return err
	}
	p.view.take(m)
	return nil
}
