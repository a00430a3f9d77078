package gossip

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"nodenet/internal/base/reconcile"
)

const (
	queueUrgent  = 64 // frames
	queueFrames  = 1024
	queueBytes   = 16 << 20
	freshPerBulk = 64 // fresh frames between two of an exchange
	// queueBulk bounds the frames of exchanges that wait: with so many left,
	// the replies of a further exchange are dropped as a whole.
	queueBulk = 64
	// pieceBytes is what must get through within a keepalive for a peer to
	// count as slow and not as stuck: also the size of a TLS record.
	pieceBytes = 16 << 10

	// Limits for what one peer sends, over time. A healthy one stays far below them.
	// Beyond them we read more slowly, and TCP slows the peer down.
	frameRate  = 5000 // a second
	frameBurst = 5000
	byteRate   = 64 << 20 // a second
	byteBurst  = 16 << 20
)

// sendQueue holds what waits for a link's writer, in three classes:
//
//   - urgent: pings, answers to them, refusals. Nothing else delays a sign of life
//     by more than one frame.
//   - fresh: pushes, requests and answers, encoded. Bounded in frames and bytes.
//   - bulk: what an exchange sends, in its order. Frames are encoded when the
//     writer takes them, one at a time, so that a replacement of any size
//     costs little while it waits; the values belong to the store's snapshot.
//
// Frames that do not fit are dropped: anti-entropy brings their content later.
type sendQueue struct {
	ready chan struct{} // signalled when something was queued

	mu     sync.Mutex
	urgent [][]byte
	fresh  [][]byte
	bytes  int // of fresh
	bulk   []frame
	passed int // fresh frames taken since the last one of bulk
}

func newSendQueue() sendQueue { return sendQueue{ready: make(chan struct{}, 1)} }

// put queues an encoded frame. It never blocks.
func (q *sendQueue) put(b []byte, urgent bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case urgent && len(q.urgent) < queueUrgent:
		q.urgent = append(q.urgent, b)
	case !urgent && len(q.fresh) < queueFrames && q.bytes+len(b) <= queueBytes:
		q.fresh = append(q.fresh, b)
		q.bytes += len(b)
	default:
		return errQueueFull
	}
	reconcile.Wake(q.ready)
	return nil
}

// putBulk queues the frames of one exchange, all or none. It never blocks.
func (q *sendQueue) putBulk(fs []frame) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.bulk) >= queueBulk {
		return errQueueFull
	}
	q.bulk = append(q.bulk, fs...)
	reconcile.Wake(q.ready)
	return nil
}

// bulkWaits reports whether frames of an exchange wait.
func (q *sendQueue) bulkWaits() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.bulk) > 0
}

// take returns the next frame: encoded or, of an exchange, as it is; neither
// when the queue is empty. Fresh frames and exchanges do not hold each other up.
func (q *sendQueue) take() ([]byte, frame) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.urgent) > 0:
		return pop(&q.urgent), nil
	case len(q.fresh) > 0 && (len(q.bulk) == 0 || q.passed < freshPerBulk):
		b := pop(&q.fresh)
		q.bytes -= len(b)
		q.passed++
		return b, nil
	case len(q.bulk) > 0:
		q.passed = 0
		return nil, pop(&q.bulk)
	}
	return nil, nil
}

// pop removes the first element, and lets the array go with the last.
func pop[T any](list *[]T) T {
	first := (*list)[0]
	clear((*list)[:1])
	if *list = (*list)[1:]; len(*list) == 0 {
		*list = nil
	}
	return first
}

// pacedConn gives each piece that is written a deadline of its own, and notes at each
// read that the peer is there: a large frame over a slow path is no silence.
type pacedConn struct {
	net.Conn
	link *link
}

func (c *pacedConn) Read(b []byte) (int, error) {
	c.link.reading.Store(true)
	defer c.link.reading.Store(false)
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.link.heard.Store(int64(time.Since(c.link.opened)))
	}
	return n, err
}

func (c *pacedConn) Write(b []byte) (n int, err error) {
	for piece := range slices.Chunk(b, pieceBytes) {
		_ = c.SetWriteDeadline(time.Now().Add(c.link.g.t.keepalive() + c.link.g.lag.slack()))
		k, err := c.Conn.Write(piece)
		if n += k; err != nil {
			return n, err
		}
	}
	return n, nil
}

// throttle slows down what one peer sends.
type throttle struct {
	frames, bytes *rate.Limiter
}

func newThrottle() throttle {
	return throttle{rate.NewLimiter(frameRate, frameBurst), rate.NewLimiter(byteRate, byteBurst)}
}

// wait returns when a frame of n bytes may be handled, and whether it had to wait.
func (t *throttle) wait(ctx context.Context, closed <-chan struct{}, n int) bool {
	now := time.Now()
	d := max(t.frames.ReserveN(now, 1).DelayFrom(now), t.bytes.ReserveN(now, n).DelayFrom(now))
	if d <= 0 {
		return false
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-closed:
	case <-ctx.Done():
	}
	return true
}
