package standby

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// Cluster is what a Watcher needs of the other nodes, and tells this node's failure detection.
type Cluster interface {
	// Call invokes one of the Handlers of another node.
	Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error)
	// Unreachable reports that a node's kernel has not responded since some time.
	Unreachable(id state.NodeID, since time.Time)
}

// Handler serves a Cluster.Call.
type Handler = func(ctx context.Context, from state.NodeID, req []byte) ([]byte, error)

// A standby asks its witnesses to probe the holder, and then tells them if it has taken over. Both requests are a
// suspicion.
const (
	methodProbe       = "announce.probe"       // the response is true if the holder is silent
	methodUnreachable = "announce.unreachable" // the response is true if the witness follows
)

// witnessRounds is below silentRounds, so that the response is there when the standby's own probes end.
const witnessRounds = silentRounds - 2

// suspicion names a holder that does not respond at one of its addresses.
type suspicion struct {
	Holder state.NodeID `cbor:"1,keyasint"`
	Addr   netip.Addr   `cbor:"2,keyasint"`
	// Advertised is set if the nodes respond to SYNs only at their advertised addresses.
	Advertised bool `cbor:"3,keyasint,omitempty"`
}

// Handlers returns what this node serves as a witness, by method.
func (s *Watcher) Handlers() map[string]Handler {
	return map[string]Handler{methodProbe: s.serveProbe, methodUnreachable: s.serveUnreachable}
}

func (s *Watcher) call(ctx context.Context, to state.NodeID, method string, q suspicion) ([]byte, error) {
	req, err := state.Encode(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	return s.opt.Cluster.Call(ctx, to, method, req)
}

// askWitness reports whether the holder is silent for a witness too.
func (s *Watcher) askWitness(ctx context.Context, witness state.NodeID, q suspicion) (bool, error) {
	resp, err := s.call(ctx, witness, methodProbe, q)
	if err != nil {
		return false, err
	}
	var silent bool
	if err := state.DecodeMessage(resp, &silent); err != nil {
		return false, fmt.Errorf("decode response of %s: %w", witness.Short(), err)
	}
	return silent, nil
}

func (s *Watcher) tellWitness(ctx context.Context, witness state.NodeID, holder placement.Station) {
	if _, err := s.call(ctx, witness, methodUnreachable, suspicion{Holder: holder.Node, Addr: holder.Addr}); err != nil {
		s.opt.Log.Debug("witness not told of a failover: it waits for gossip", "node", witness.Short(), "err", err)
	}
}

// serveProbe probes a holder, with the asking node as the reference. It probes only addresses from node records.
func (s *Watcher) serveProbe(ctx context.Context, from state.NodeID, req []byte) ([]byte, error) {
	var q suspicion
	if err := state.DecodeMessage(req, &q); err != nil {
		return nil, fmt.Errorf("decode request: %w", err)
	}
	p, asker, err := s.openWitness(q, from)
	if err != nil {
		return nil, err
	}
	defer p.close()
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	since := time.Now()
	evidence := silence{prober: p, needed: witnessRounds, nodes: []placement.Station{asker}}
	for !evidence.proven() {
		if evidence.step(ctx) != nil {
			return state.Encode(false)
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("neither %s nor %s responds on %s", q.Addr, asker.Addr, p.link.Name)
		}
	}
	s.mu.Lock()
	s.witnessed[q.Holder] = since
	s.mu.Unlock()
	return state.Encode(true)
}

// openWitness returns a prober for a suspected holder, and where the asking node is on that LAN.
func (s *Watcher) openWitness(q suspicion, from state.NodeID) (*prober, placement.Station, error) {
	s.mu.Lock()
	v := s.view
	s.mu.Unlock()
	if v == nil {
		return nil, placement.Station{}, errors.New("this node is starting")
	}
	holder, known := placement.StationOn(v.NodeByID(q.Holder), q.Addr)
	asker, near := placement.StationOn(v.NodeByID(from), q.Addr)
	s.mu.Lock()
	link := neighbor.LinkFor(s.links, q.Addr)
	s.mu.Unlock()
	if !known || holder.Addr != q.Addr || !near || link == nil {
		return nil, asker, fmt.Errorf("%s is not the address of node %s on a LAN that both nodes share",
			q.Addr, q.Holder.Short())
	}
	p := s.newProber(*link, holder)
	p.advertised = q.Advertised
	return p, asker, nil
}

// serveUnreachable follows a standby's decision, if this node has just found the holder silent too.
func (s *Watcher) serveUnreachable(_ context.Context, _ state.NodeID, req []byte) ([]byte, error) {
	var q suspicion
	if err := state.DecodeMessage(req, &q); err != nil {
		return nil, fmt.Errorf("decode request: %w", err)
	}
	s.mu.Lock()
	since, silent := s.witnessed[q.Holder]
	delete(s.witnessed, q.Holder)
	s.mu.Unlock()
	follows := silent && time.Since(since) < confirmTime
	if follows {
		s.report(q.Holder, since)
	}
	return state.Encode(follows)
}
