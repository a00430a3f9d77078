package flowcache

import (
	"errors"

	"nodenet/lb/flowcache/window"
)

// sweep deletes the entries of idle connections. It also deletes those that were refused, so they ask again, and those
// whose progress no program follows.
func (k *keeper) sweep() {
	records, err := listRecords(k.maps)
	if err != nil {
		k.log.Debug("flow cache: entries not listed", "err", err)
		return
	}
	renewed := func(f flow) bool {
		r, exists := records[f]
		return exists && r.expiry() != k.expiries[f]
	}
	for f, r := range records {
		g, decided := k.grants[f]
		other, paired := records[r.reverse()]
		idle := !renewed(f) && !renewed(r.reverse())
		switch {
		case k.detached[r.inbound()] || paired && k.detached[other.inbound()]:
			k.repeat(r)
			k.repeat(other)
		case idle && paired && (g.lead > 0 || r.granted()):
			if !k.restore([2]record{r, other}) {
				continue
			}
		case !idle && (!decided || g.lead > 0):
			continue
		}
		k.release(r, records)
		if paired {
			k.release(other, records)
		}
	}

	clear(k.detached)
	k.expiries = make(map[flow]uint64, len(records))
	for f, r := range records {
		k.expiries[f] = r.expiry()
	}
	for f := range k.grants {
		if _, stays := records[f]; !stays {
			k.deleteGrant(f)
		}
	}
}

// release deletes an entry from the kernel, and from a list.
func (k *keeper) release(r record, records map[flow]record) {
	_ = k.maps[r.kind.local(entriesMap)].Delete([]byte(r.key)) // a program may have been faster
	delete(records, r.flow)
}

// restore returns an idle connection to conntrack. False: its entries are still needed.
func (k *keeper) restore(pair [2]record) bool {
	k.deleteGrant(pair[0].flow)
	k.deleteGrant(pair[1].flow)
	first := pair[0].sender()
	for range tries {
		err := k.windows.Restore(first.From, first.To, k.reader(pair))
		if errors.Is(err, window.ErrMoved) {
			continue
		}
		if errors.Is(err, window.ErrFinishing) {
			return false
		}
		if err != nil {
			k.log.Debug("flow cache: a connection's window is not restored", "from", first.From, "err", err)
		}
		return true
	}
	return false
}

// noteDetached must be called when a device has lost its programs.
func (k *keeper) noteDetached(index int) {
	k.locked(func() { k.detached[index] = true })
}

// repeat shows conntrack what it has missed of a connection that goes on without the programs. That keeps its lead.
func (k *keeper) repeat(r record) {
	if !r.skipped() {
		return
	}
	if err := k.windows.Repeat(r.sender()); err != nil {
		k.log.Debug("flow cache: conntrack has missed a connection's last segment", "from", r.sender().From, "err", err)
	}
}
