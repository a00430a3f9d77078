package nft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Watch receives the kernel's messages about nftables transactions in the
// network namespace (the multicast group of `nft monitor`), and remembers which
// of them changed our tables. So a changed element is noticed without listing
// any.
//
// A transaction is identified by the generation of the ruleset that it made. The
// caller knows which generations are its own. (A filter in the kernel for the
// messages about these saves less than a twentieth of the cost of a change.) All
// methods are safe for concurrent use; a nil watch has no information.
type Watch struct {
	f    *os.File
	wake func() // is called when there is something new; must not block

	mu      sync.Mutex
	moved   chan struct{} // closed and replaced at each transaction
	lost    bool          // Lose was called; it counts while newest is 0
	newest  uint32        // generation; 0: none seen
	since   uint32        // all later ones are known
	touched []Touch       // oldest first
	shaped  uint32        // the newest that changed tables, chains, rules or sets of any program; 0: none seen
	others  uint32        // the newest that changed anything of another program; 0: none seen
}

// Touch is a transaction that changed our tables.
type Touch struct {
	gen      uint32
	Elements bool   // elements were added or removed by themselves
	others   bool   // tables of another program changed too
	By       string // the program that did it
}

const (
	groupNFTables = 7       // NFNLGRP_NFTABLES
	watchBuffer   = 8 << 20 // what the kernel may queue: a cold load is some MB
	maxTouched    = 4096    // more are not remembered
	// The messages of a transaction come unless the kernel reports a loss, however long the reader waits for the CPU.
	catchUp, catchUpLost = 3 * time.Second, 50 * time.Millisecond
)

// OpenWatch subscribes in the calling thread's network namespace. It needs
// CAP_NET_ADMIN there. Nothing is received until Read runs.
func OpenWatch(wake func()) (*Watch, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("watch nftables: %w", err)
	}
	// Without the privilege for a larger buffer the default is used.
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, watchBuffer)
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: 1 << (groupNFTables - 1)}); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("watch nftables: %w", Explain(err))
	}
	return newWatch(os.NewFile(uintptr(fd), "nftables"), wake), nil
}

func newWatch(f *os.File, wake func()) *Watch {
	return &Watch{f: f, wake: wake, moved: make(chan struct{})}
}

func (w *Watch) Close() { w.f.Close() }

// Read processes the kernel's messages until the watch is closed.
func (w *Watch) Read() {
	buf := make([]byte, 1<<17)
	var t Touch
	var ours, shaped bool
	for {
		n, err := w.f.Read(buf)
		switch {
		case errors.Is(err, unix.ENOBUFS):
			// Messages were lost, and with them what they were about.
			t, ours, shaped = Touch{}, false, false
			w.Lose()
			continue
		case err != nil:
			w.Lose()
			return
		}
		for m := range messages(buf[:n]) {
			c, ok := m.nftables()
			t.others = t.others || c.others && c.kind != unix.NFT_MSG_NEWGEN
			switch {
			case !ok:
			case c.kind == unix.NFT_MSG_NEWGEN:
				t.gen, t.By = generation(c.attrs)
				w.commit(t, ours, shaped)
				t, ours, shaped = Touch{}, false, false
			case c.kind == unix.NFT_MSG_NEWSETELEM || c.kind == unix.NFT_MSG_DELSETELEM:
				ours, t.Elements = ours || c.ours, t.Elements || c.ours
			default:
				ours, shaped = ours || c.ours, true
			}
		}
	}
}

// commit notes that a transaction is complete.
func (w *Watch) commit(t Touch, ours, shaped bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.newest == 0, later(t.gen, w.newest+1): // messages of those between are missing
		w.since = t.gen - 1
	case !later(t.gen, w.newest): // came late, see Ours
		return
	}
	w.newest = t.gen
	if shaped {
		w.shaped = t.gen
	}
	if t.others {
		w.others = t.gen
	}
	if ours {
		w.touched = append(w.touched, t)
		if len(w.touched) > maxTouched {
			w.since, w.touched = t.gen, nil
		}
	}
	w.notify()
}

// Lose drops all information. It begins again with the next transaction.
func (w *Watch) Lose() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.newest, w.touched, w.lost = 0, nil, true
	w.notify()
}

// Leave ends the subscription until Join, and reports whether it did. Without
// subscribers the kernel makes no messages. It makes one for each element, in a
// buffer of a page that lives until the transaction is complete.
func (w *Watch) Leave() bool {
	return w != nil && w.member(unix.NETLINK_DROP_MEMBERSHIP) == nil
}

// Join subscribes again. Transactions in between are unknown, except those that
// Ours names. After an error everything is unknown.
func (w *Watch) Join() error { return w.member(unix.NETLINK_ADD_MEMBERSHIP) }

func (w *Watch) member(option int) error {
	c, err := w.f.SyscallConn()
	if err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	var set error
	if err := c.Control(func(fd uintptr) {
		set = unix.SetsockoptInt(int(fd), unix.SOL_NETLINK, option, groupNFTables)
	}); err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	return set
}

// Ours records that all transactions up to g for which no message came are our
// own.
func (w *Watch) Ours(g uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.newest == 0 {
		w.since = g
	}
	w.newest = g
	w.notify()
}

func (w *Watch) notify() {
	close(w.moved)
	w.moved = make(chan struct{})
	w.wake()
}

// UpTo reports whether no transaction after generation g was seen or missed.
func (w *Watch) UpTo(g uint32) bool {
	if w == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.newest != 0 && !later(w.newest, g)
}

// Between returns the transactions after generation from, up to g, that changed
// our tables. It is not known if messages were lost, or do not arrive within a
// moment.
func (w *Watch) Between(from, g uint32) (list []Touch, known bool) {
	switch {
	case w == nil:
		return nil, false
	case from == g:
		return nil, true
	}
	ctx, cancel := context.WithTimeout(context.Background(), catchUp)
	defer cancel()
	for {
		w.mu.Lock()
		newest, since, moved := w.newest, w.since, w.moved
		if newest != 0 && !later(g, newest) {
			defer w.mu.Unlock()
			if later(since, from) {
				return nil, false
			}
			for _, t := range w.touched {
				if later(t.gen, from) && !later(t.gen, g) {
					list = append(list, t)
				}
			}
			return list, true
		}
		var giveUp <-chan time.Time
		if newest == 0 && w.lost {
			giveUp = time.After(catchUpLost)
		}
		w.mu.Unlock()
		select {
		case <-giveUp:
			return nil, false
		case <-moved:
		case <-ctx.Done():
			return nil, false
		}
	}
}

// Reshaped reports whether anything but elements may have changed after a
// generation, in any table.
func (w *Watch) Reshaped(after uint32) bool { return w == nil || w.seen(&w.shaped, after) }

// Interfered reports whether another program may have changed anything after a
// generation, elements too.
func (w *Watch) Interfered(after uint32) bool { return w == nil || w.seen(&w.others, after) }

// seen reports whether the newest transaction of a kind may have come after generation g.
func (w *Watch) seen(newest *uint32, g uint32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.newest == 0 || later(w.since, g) || *newest != 0 && later(*newest, g)
}

// Forget drops transactions that are no longer needed.
func (w *Watch) Forget(upTo uint32) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	i := 0
	for i < len(w.touched) && !later(w.touched[i].gen, upTo) {
		i++
	}
	w.touched = append(w.touched[:0], w.touched[i:]...)
}

// later compares generations, which wrap around.
func later(a, b uint32) bool { return int32(a-b) > 0 }

// generation reads the message that ends a transaction: the generation that it
// made, and the name of the program.
func generation(attrs []byte) (gen uint32, by string) {
	for kind, v := range attributes(attrs) {
		switch {
		case kind == unix.NFTA_GEN_ID && len(v) == 4:
			gen = binary.BigEndian.Uint32(v)
		case kind == unix.NFTA_GEN_PROC_NAME && len(v) > 0:
			by = string(v[:len(v)-1])
		}
	}
	return gen, by
}
