package gossip

import (
	"context"
	"errors"

	"nodenet/gossip/identity"
	"nodenet/gossip/rotation"
)

// Keeper returns what holds and rotates this node's cluster secrets.
func (g *Gossip) Keeper() *rotation.Keeper { return g.keeper }

func (g *Gossip) newKeeper() (*rotation.Keeper, error) {
	return rotation.New(rotation.Options{
		Identity: g.o.Identity, Name: g.o.Name, Secret: g.o.Secret, SecretFile: g.o.SecretFile, StateDir: g.o.StateDir,
		Store: g.store, Logger: g.log, Now: g.now, Tick: g.t.sync, Rest: g.t.probe, Save: g.o.saveRing,
		ClusterID: func() string { return g.Cluster().ID }, Named: g.named, Call: g.Call, Settled: g.verifyLinks,
		Reseal: g.o.Reseal,
		Peers: func() (peers []rotation.Peer) {
			for _, l := range g.someLinks() {
				peers = append(peers, rotation.Peer{ID: l.peer, Name: l.name})
			}
			return peers
		},
	})
}

// proofTries is how often a link may fail to prove the secret before it is
// closed: a node may be busy for a moment.
const proofTries = 3

var errNoProof = errors.New("peer does not prove that it holds the cluster's secret: it was not part of the rotation")

// linkProof is what a link has proved beyond its handshake.
type linkProof struct {
	print string // of a secret
	tries int    // failed, for another one
}

// provedBy returns what a handshake proves that was verified with these secrets: the one in use, if there is no other.
func provedBy(held *identity.Secrets) linkProof {
	if len(held.CAs) != 1 {
		return linkProof{}
	}
	return linkProof{print: identity.Fingerprint(held.Primary)}
}

// verifyLinks closes the connections of peers that do not hold the secret in use. A rotation leaves
// connections alone, so one that was opened with
// the former secret would otherwise outlive it.
func (g *Gossip) verifyLinks(ctx context.Context) {
	s := g.keeper.Held()
	print := identity.Fingerprint(s.Primary)
	for _, l := range g.someLinks() {
		if l.proof.print == print || g.link(l.peer) != l { // it has ended, and asking would dial a new one
			continue
		}
		proved, err := g.keeper.Proves(ctx, l.peer, s.Primary)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && proved:
			l.proof = linkProof{print: print}
		case l.proof.tries+1 >= proofTries:
			l.close(errNoProof)
		default:
			l.proof.tries++
		}
	}
}
