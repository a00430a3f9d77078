package gossip

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/state"
)

var (
	errQueueFull = errors.New("send queue is full: the peer is too slow")
	errReplaced  = errors.New("replaced by a newer connection")
	errSilent    = errors.New("peer fell silent")
)

// link is one verified connection to a peer. One goroutine reads and handles,
// one writes: a slow peer fills only its own queue, see sendQueue.
type link struct {
	g        *Gossip
	conn     secureConn
	peer     state.NodeID
	name     string
	hello    *hello // the peer's
	addr     string // dialed or seen
	outbound bool
	opened   time.Time

	queue sendQueue
	limit throttle
	in    atomic.Uint64
	sent  atomic.Uint64
	heard atomic.Int64 // time.Time of the last frame, as monotonic offset from opened
	rtt   atomic.Int64
	sess  session   // the reader's own
	asked time.Time // likewise: when a gap in a push led to an exchange
	proof linkProof // verifyLinks' own
	given exchanges
	clock peerClock

	pushes pushQueue
	load   int       // the writer's own: changes in the last push
	pushAt time.Time // likewise: when that was

	compared uint64       // syncLoop's own: the revision of its last exchange
	presumed atomic.Int64 // like heard: when the link last rested
	reading  atomic.Bool  // the reader waits for the peer, and not for this node
	awaited  time.Time    // keepAlive's own: the first ping since the peer was heard

	pingMu sync.Mutex
	pingID uint64
	pingAt time.Time

	callMu sync.Mutex
	callID uint64
	calls  map[uint64]chan *response

	serving atomic.Int32 // calls of the peer's that run here

	closed chan struct{}
	once   sync.Once
	err    error // why; read after closed
}

func (g *Gossip) newLink(conn secureConn, peer state.NodeID, h *hello, addr string, outbound bool) *link {
	l := &link{
		g: g, conn: conn, peer: peer, name: cmp.Or(h.Name, peer.Short()), hello: h, addr: addr, outbound: outbound,
		opened: time.Now(),
		queue:  newSendQueue(), limit: newThrottle(),
		calls: map[uint64]chan *response{}, closed: make(chan struct{}),
		sess: session{peer: peer},
	}
	return l
}

// close ends the link; the first reason counts.
func (l *link) close(err error) {
	l.once.Do(func() {
		l.err = err
		close(l.closed)
		// The TLS layer says goodbye, for which it would wait seconds when
		// the peer does not read.
		t := time.AfterFunc(200*time.Millisecond, func() { l.conn.NetConn().Close() })
		l.conn.Close()
		t.Stop()
	})
}

// send queues a frame. It never blocks.
func (l *link) send(f frame) error {
	b, err := encodeFrame(f)
	if err != nil {
		return err
	}
	switch f.(type) {
	case *ping, *pong, *refuse:
		err = l.queue.put(b, true)
	default:
		err = l.queue.put(b, false)
	}
	if err != nil {
		l.g.met.dropped.Inc()
		return err
	}
	l.g.met.out[f.kind()].Inc()
	return nil
}

// reply queues the frames of an exchange, all or none. It never blocks.
func (l *link) reply(fs []frame) error {
	if err := l.queue.putBulk(fs); err != nil {
		l.g.met.dropped.Add(float64(len(fs)))
		return err
	}
	for _, f := range fs {
		if _, ok := f.(*root); ok {
			l.given.asked()
		}
	}
	return nil
}

// errPanicked ends a link on which this node failed to handle something.
var errPanicked = errors.New("panic while the link was served: see the log")

// run serves the link until it ends and returns why.
func (l *link) run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() {
		if !l.g.o.Part.Do(l.write) {
			l.close(errPanicked)
		}
	})
	stop := context.AfterFunc(ctx, func() { l.close(nil) })
	defer stop()
	l.ping()
	err := errPanicked
	l.g.o.Part.Do(func() { err = l.read(ctx) })
	l.close(err)
	wg.Wait()
	l.callMu.Lock()
	for id, c := range l.calls {
		close(c)
		delete(l.calls, id)
	}
	l.callMu.Unlock()
	return l.err
}

// write sends what is queued until the link is closed.
func (l *link) write() {
	w := bufio.NewWriterSize(l.paced(), pieceBytes)
	due := time.NewTimer(time.Hour) // the next push
	defer due.Stop()
	for {
		b, err := l.next(due)
		if err == nil && b != nil {
			l.sent.Add(uint64(len(b)))
			l.g.met.bytesOut.Add(float64(len(b)))
			_, err = w.Write(b)
		} else if err == nil {
			err = w.Flush()
		}
		if err != nil {
			l.close(fmt.Errorf("send: %w", err))
			return
		}
		if b != nil {
			continue
		}
		select {
		case <-l.closed:
			return
		case <-l.queue.ready:
		case <-due.C:
		}
	}
}

// next returns the next encoded frame, nil for none. When changes wait that may
// not be pushed yet, it sets the timer to that moment.
func (l *link) next(due *time.Timer) ([]byte, error) {
	if !l.pushes.empty() {
		if wait := l.pushWait(); wait > 0 {
			due.Reset(wait)
		} else {
			l.push()
		}
	}
	b, f := l.queue.take()
	if f == nil {
		return b, nil
	}
	l.g.met.out[f.kind()].Inc()
	return encodeFrame(f)
}

// keepAlive pings a peer that has been silent for almost an interval: one side's
// pings keep both informed. The round trip is measured all the same. It closes the
// link to a peer that stays silent.
func (l *link) keepAlive(interval, slack time.Duration) {
	l.pingMu.Lock()
	pinged := time.Since(l.pingAt)
	l.pingMu.Unlock()
	now, heard := time.Now(), l.heardAt()
	silent := now.Sub(heard) > interval*3/4
	switch {
	case !silent:
	case !l.awaited.After(heard) || !l.reading.Load():
		l.awaited = now
	case now.Sub(l.awaited) > max(l.g.t.keepalive()-l.g.t.ping*3/2, interval)+slack:
		go l.close(errSilent)
		return
	}
	if silent && pinged > interval/2 || pinged > 5*interval {
		l.ping()
	}
}

// ping asks for a sign of life.
func (l *link) ping() { l.sendPing(new(ping)) }

func (l *link) sendPing(f *ping) {
	l.pingMu.Lock()
	l.pingID++
	f.ID = l.pingID
	l.pingAt = time.Now()
	l.pingMu.Unlock()
	_ = l.send(f) // a full queue counts as silence
}

func (l *link) pong(f *pong) {
	now := time.Now()
	l.pingMu.Lock()
	at, ok := l.pingAt, f.ID == l.pingID
	l.pingMu.Unlock()
	if !ok {
		return
	}
	// Smoothed like TCP's (RFC 6298): one late answer is not a slow network.
	d := now.Sub(at)
	l.clock.sample(d, f.Time, l.g.now())
	if old := time.Duration(l.rtt.Load()); old > 0 {
		d = old + (d-old)/8
	}
	l.rtt.Store(int64(d))
}

func (l *link) read(ctx context.Context) error {
	r := bufio.NewReaderSize(l.paced(), pieceBytes)
	for {
		k, body, n, err := readBody(r, MaxFrame)
		if err != nil {
			select {
			case <-l.closed:
				return nil
			default:
			}
			return err
		}
		l.in.Add(uint64(n))
		l.g.met.bytesIn.Add(float64(n))
		if l.limit.wait(ctx, l.closed, n) {
			l.g.met.throttled.Inc()
		}
		var f frame
		if k == kindPush {
			f, err = l.decodePush(body)
		} else {
			f, err = decodeFrame(k, body)
		}
		if err != nil {
			return err
		}
		if c := l.g.met.in[k]; c != nil {
			c.Inc()
		}
		if f == nil {
			continue // from a newer version, or nothing new
		}
		if err := l.handle(ctx, f); err != nil {
			return err
		}
	}
}

func (l *link) handle(ctx context.Context, f frame) error {
	switch f := f.(type) {
	case *ping:
		l.send(&pong{ID: f.ID, Time: l.g.now().UnixMicro()})
		if f.Check {
			l.g.pingResting()
		}
	case *pong:
		l.pong(f)
	case *request:
		l.serve(ctx, f)
	case *response:
		l.answered(f)
	case *absent:
		l.g.monitor.Believe(f.Nodes)
	case *bye:
		l.g.log.Info("peer leaves the cluster", "peer", l.name, "node", l.peer)
	case *refuse:
		return l.g.refusedBy(f)
	case *root, *same, *digest, *deltas, *records, *done, *push, *bucket:
		l.replicate(f)
	}
	return nil
}

// replicate gives a frame to the protocol and does what comes out.
func (l *link) replicate(f frame) {
	g := l.g
	l.given.note(f, l.sess.more, g.self)
	o := g.rep.handle(&l.sess, f)
	if _, ok := f.(*push); ok && len(o.reply) > 0 && !l.mayStartSync() {
		o.reply = nil
	}
	if err := l.reply(o.reply); err != nil && g.logRate.allow("send "+string(l.peer), g.now()) {
		// The exchange breaks off; the next one takes over from there.
		g.log.Warn("exchange cut short", "peer", l.name, "err", err)
	}
	for _, err := range o.errs {
		g.met.rejected.Inc()
		if errors.Is(err, state.ErrHorizon) {
			g.noteRefusal(l.addr, l.peer, &RefusedError{codeHorizon, l.name + ": " + err.Error()})
			continue
		}
		if g.logRate.allow("merge "+err.Error(), g.now()) {
			g.log.Error("records of a peer refused", "peer", l.name, "err", err)
		}
	}
	g.met.forged.Add(float64(o.forged))
	if o.applied > 0 {
		g.met.applied.Add(float64(o.applied))
	}
	if o.synced {
		g.noteSync(l, o.proven)
	}
	// Most forwarded copies arrive second. A busy node of a large cluster leaves the spreading to the exchanges.
	if o.fresh != nil && !g.Busy() && !g.fresh() {
		g.forward(o.fresh, l.peer)
	}
}

// startSync opens an exchange.
func (l *link) startSync() {
	if l.queue.bulkWaits() {
		return // one is under way, and takes its time
	}
	l.g.met.rounds.Inc()
	f := l.g.rep.start()
	if r, ok := f.(*root); ok {
		r.Whole = l.g.rep.extents.whole(l.g.now())
	}
	l.reply([]frame{f})
}

func (l *link) paced() net.Conn { return &pacedConn{l.conn, l} }

// heardAt returns when the last frame came.
func (l *link) heardAt() time.Time { return l.opened.Add(time.Duration(l.heard.Load())) }
