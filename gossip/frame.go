package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"reflect"

	"nodenet/gossip/internal/wire"
	"nodenet/gossip/liveness"
	"nodenet/internal/state"
)

// A frame on the wire: length of what follows (4 bytes, big endian), version
// of the framing (1), kind (1), CBOR body. Kinds and fields that a version
// does not know are skipped, so that nodes can be upgraded one by one.
const (
	frameVersion = 1
	frameHeader  = 6
	// MaxFrame bounds a frame's length after the length field, in bytes.
	MaxFrame = 4 << 20
	// maxEarly bounds frames before the peer has proved to belong to the cluster.
	maxEarly = 16 << 10
)

// kind is a frame's number on the wire.
type kind uint8

type frame interface{ kind() kind }

func (*hello) kind() kind     { return 1 }
func (*refuse) kind() kind    { return 2 }
func (*ping) kind() kind      { return 3 }
func (*pong) kind() kind      { return 4 }
func (*root) kind() kind      { return 5 }
func (*same) kind() kind      { return 6 }
func (*digest) kind() kind    { return 7 }
func (*deltas) kind() kind    { return 8 }
func (*records) kind() kind   { return 9 }
func (*done) kind() kind      { return 10 }
func (*push) kind() kind      { return kindPush }
func (*wirePush) kind() kind  { return kindPush }
func (*request) kind() kind   { return 12 }
func (*response) kind() kind  { return 13 }
func (*bye) kind() kind       { return 14 }
func (*bucket) kind() kind    { return 15 }
func (*absent) kind() kind    { return 16 }
func (*joinHello) kind() kind { return 32 }
func (*challenge) kind() kind { return 33 }
func (*proof) kind() kind     { return 34 }
func (*grant) kind() kind     { return 35 }

const kindPush kind = 11

// frameTypes are the types of frames by their kind.
var frameTypes = func() map[kind]reflect.Type {
	m := map[kind]reflect.Type{}
	for _, f := range []frame{&hello{}, &refuse{}, &ping{}, &pong{}, &root{}, &same{}, &digest{}, &deltas{}, &records{},
		&done{}, &push{}, &request{}, &response{}, &bye{}, &bucket{}, &absent{}, &joinHello{}, &challenge{},
		&proof{}, &grant{}} {
		m[f.kind()] = reflect.TypeOf(f).Elem()
	}
	return m
}()

func (k kind) String() string {
	if t := frameTypes[k]; t != nil {
		return t.Name()
	}
	return "unknown"
}

// hello is the first frame in each direction.
type hello struct {
	Proto      uint         `cbor:"1,keyasint"`
	ClusterID  string       `cbor:"2,keyasint,omitempty"` // empty: wants to learn it
	Cluster    string       `cbor:"3,keyasint,omitempty"` // name
	RingID     string       `cbor:"4,keyasint,omitempty"`
	Node       state.NodeID `cbor:"5,keyasint"`
	Name       string       `cbor:"6,keyasint,omitempty"`
	Instance   []byte       `cbor:"7,keyasint"`            // random, one per process: tells a clone from a call to oneself
	Epoch      uint64       `cbor:"8,keyasint"`            // of the sender's writes
	Held       uint64       `cbor:"9,keyasint"`            // highest epoch that the sender knows of the receiver
	Addr       string       `cbor:"10,keyasint,omitempty"` // advertised
	GossipPort uint16       `cbor:"11,keyasint,omitempty"`
	SyncPort   uint16       `cbor:"12,keyasint,omitempty"`
	Bootstrap  bool         `cbor:"13,keyasint,omitempty"`
	Began      uint64       `cbor:"20,keyasint,omitempty"` // epoch at the start of the process
	Probe      bool         `cbor:"21,keyasint,omitempty"` // only asks for a hello
	Started    int64        `cbor:"22,keyasint,omitempty"` // by the sender's clock, Unix microseconds
	// Dead is where the receiver's history ended when it died for the sender; zero: it did not.
	Dead state.Mark `cbor:"23,keyasint,omitzero"`
	// Format and Features are the sender's; see state.Format and state.Feature.
	Format   int32    `cbor:"24,keyasint,omitempty"`
	Features []string `cbor:"25,keyasint,omitempty"`
}

// refuse says why the sender closes the connection.
type refuse struct {
	Code        string       `cbor:"1,keyasint"`
	Reason      string       `cbor:"2,keyasint"`
	Attestation *attestation `cbor:"3,keyasint,omitempty"` // with code clone: of the process that stays
}

type ping struct {
	ID uint64 `cbor:"1,keyasint"`
	// Check asks the receiver to ping its resting links, because the sender misses a member; see quiet.go.
	Check bool `cbor:"2,keyasint,omitempty"`
}

type pong struct {
	ID   uint64 `cbor:"1,keyasint"`
	Time int64  `cbor:"2,keyasint,omitempty"` // the sender's clock, Unix microseconds; 0: unknown
}

// root opens an exchange: the hash of heads and buckets.
type root struct {
	Sum   []byte    `cbor:"1,keyasint"`
	Fresh bool      `cbor:"2,keyasint,omitempty"`
	AsOf  state.HLC `cbor:"3,keyasint,omitempty"` // of the snapshot that Sum is of; see extents
	Whole bool      `cbor:"4,keyasint,omitempty"` // answer with a digest also when equal
}

// same answers a root that is equal: nothing more to say. Fresh, here and
// elsewhere, says that the sender has never held all of the tables, so that
// being equal to it does not count as a full sync.
type same struct {
	Fresh bool      `cbor:"1,keyasint,omitempty"`
	AsOf  state.HLC `cbor:"2,keyasint,omitempty"`
}

// digest says what the sender holds. Answer marks the second one of an
// exchange; More says that the sender held something back to stay within its
// budget.
type digest struct {
	Heads   []state.Head `cbor:"1,keyasint"`
	Buckets []state.Sum  `cbor:"2,keyasint"`
	Answer  bool         `cbor:"3,keyasint,omitempty"`
	More    bool         `cbor:"4,keyasint,omitempty"`
	Fresh   bool         `cbor:"5,keyasint,omitempty"`
	// Parts says what the sender holds of a history in parts that has begun
	// on this connection: it is to go on from there.
	Parts []part `cbor:"7,keyasint,omitempty"`
	// Horizon is the sender's, AsOf that of its snapshot. Behind says that the
	// sender holds back its shared records until it has those of the peer,
	// whose horizon is higher. A whole exchange carries extents.
	Horizon state.HLC `cbor:"8,keyasint,omitempty"`
	AsOf    state.HLC `cbor:"9,keyasint,omitempty"`
	Behind  bool      `cbor:"10,keyasint,omitempty"`
	Whole   bool      `cbor:"11,keyasint,omitempty"`
	Extents []extent  `cbor:"12,keyasint,omitempty"`
	// Forgotten is the epoch up to which the sender counts the receiver as forgotten.
	Forgotten uint64 `cbor:"13,keyasint,omitempty"`
}

// part is how far a history in parts has come.
type part struct {
	Owner   state.NodeID `cbor:"1,keyasint"`
	To      state.Mark   `cbor:"2,keyasint"`
	Replace bool         `cbor:"3,keyasint,omitempty"`
}

// deltas carries owner-scoped records. A delta with More is a part of a
// history whose signed end comes later; nothing is applied before it.
type deltas struct {
	Deltas []state.Delta `cbor:"1,keyasint"`
}

// records carries records of the other classes.
type records struct {
	Records []state.Record `cbor:"1,keyasint"`
}

// done ends an exchange.
type done struct {
	More  bool `cbor:"1,keyasint,omitempty"`
	Fresh bool `cbor:"2,keyasint,omitempty"`
	// AsOf is that of the snapshot whose records the receiver now holds, with
	// the sender's extents in a whole exchange. Caught says that every bucket
	// in which the receiver differed was sent whole, as of Horizon.
	AsOf    state.HLC `cbor:"3,keyasint,omitempty"`
	Extents []extent  `cbor:"4,keyasint,omitempty"`
	Caught  bool      `cbor:"5,keyasint,omitempty"`
	Horizon state.HLC `cbor:"6,keyasint,omitempty"`
}

// push carries fresh changes. Sent names nodes that need no copy from the receiver.
type push struct {
	Deltas  []state.Delta  `cbor:"1,keyasint,omitempty"`
	Records []state.Record `cbor:"2,keyasint,omitempty"`
	Sent    []state.NodeID `cbor:"3,keyasint,omitempty"`
}

type request struct {
	ID      uint64 `cbor:"1,keyasint"`
	Method  string `cbor:"2,keyasint"`
	Body    []byte `cbor:"3,keyasint,omitempty"`
	Timeout int64  `cbor:"4,keyasint,omitempty"` // milliseconds
}

type response struct {
	ID    uint64 `cbor:"1,keyasint"`
	Body  []byte `cbor:"2,keyasint,omitempty"`
	Error string `cbor:"3,keyasint,omitempty"`
}

// bye says that the sender leaves the cluster for good.
type bye struct{}

// absent lists the nodes whose records the sender does not use, because they
// are dead. A receiver that has just started does not know that yet.
type absent struct {
	Nodes []liveness.Absence `cbor:"1,keyasint"`
}

type joinHello struct {
	Proto     uint     `cbor:"1,keyasint"`
	ClusterID string   `cbor:"2,keyasint"`
	Code      []byte   `cbor:"3,keyasint"` // the code's ID, not the code
	Name      string   `cbor:"4,keyasint,omitempty"`
	Features  []string `cbor:"5,keyasint,omitempty"` // as in hello
}

type challenge struct {
	CA []byte `cbor:"1,keyasint"` // public key, checked against the token's hash
}

type proof struct {
	MAC []byte `cbor:"1,keyasint"`
}

type grant struct {
	MAC       []byte   `cbor:"1,keyasint"`
	Secret    []byte   `cbor:"2,keyasint"`
	ClusterID string   `cbor:"3,keyasint"`
	Cluster   string   `cbor:"4,keyasint,omitempty"`
	RingID    string   `cbor:"5,keyasint"`
	Seeds     []string `cbor:"6,keyasint"`
	// During a rotation Secret is the one that the token was made with, and
	// these are the issuer's keyring.
	Primary  []byte `cbor:"7,keyasint,omitempty"`
	Next     []byte `cbor:"8,keyasint,omitempty"`
	Previous []byte `cbor:"9,keyasint,omitempty"`
}

var (
	errFrameSize    = errors.New("frame is too large")
	errFrameVersion = errors.New("frame of another protocol version")
)

// encodeFrame returns the bytes of a frame as they go on the wire.
func encodeFrame(f frame) ([]byte, error) {
	body, err := wire.Enc.Marshal(f)
	if err != nil {
		return nil, fmt.Errorf("encode %s frame: %w", f.kind(), err)
	}
	if len(body)+2 > MaxFrame {
		return nil, fmt.Errorf("encode %s frame of %d bytes: %w", f.kind(), len(body), errFrameSize)
	}
	b := make([]byte, frameHeader, frameHeader+len(body))
	binary.BigEndian.PutUint32(b, uint32(len(body)+2))
	b[4], b[5] = frameVersion, byte(f.kind())
	return append(b, body...), nil
}

// writeFrame sends a frame on a connection that has no link yet.
func writeFrame(w io.Writer, f frame) error {
	b, err := encodeFrame(f)
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return err
}

// readFrame reads one frame of at most limit bytes. The frame is nil when its
// kind is unknown. n is what was taken off the wire.
func readFrame(r io.Reader, limit int) (f frame, n int, err error) {
	k, body, n, err := readBody(r, limit)
	if err != nil {
		return nil, n, err
	}
	f, err = decodeFrame(k, body)
	return f, n, err
}

// readBody reads a frame without looking into it.
func readBody(r io.Reader, limit int) (k kind, body []byte, n int, err error) {
	var h [frameHeader]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return 0, nil, 0, err
	}
	size := int64(binary.BigEndian.Uint32(h[:]))
	k = kind(h[5])
	switch {
	case size < 2:
		return k, nil, 0, fmt.Errorf("read frame of %d bytes: want at least 2", size)
	case h[4] != frameVersion:
		return k, nil, 0, fmt.Errorf("read frame: %w: %d, want %d", errFrameVersion, h[4], frameVersion)
	case size > int64(limit):
		return k, nil, 0, fmt.Errorf("read %s frame of %d bytes: %w: at most %d", k, size, errFrameSize, limit)
	}
	body = make([]byte, size-2)
	if _, err := io.ReadFull(r, body); err != nil {
		return k, nil, 0, fmt.Errorf("read %s frame: %w", k, err)
	}
	return k, body, frameHeader + len(body), nil
}

// decodeFrame decodes what readBody returned; nil for an unknown kind.
func decodeFrame(k kind, body []byte) (frame, error) {
	t := frameTypes[k]
	if t == nil {
		return nil, nil
	}
	f := reflect.New(t).Interface().(frame)
	if err := wire.Dec.Unmarshal(body, f); err != nil {
		return nil, fmt.Errorf("decode %s frame: %w", k, err)
	}
	return f, nil
}
