package gossip

import (
	"context"
	"errors"

	"nodenet/gossip/identity"
)

// proofTries is how often a link may fail to prove the secret before it is
// closed: a node may be busy for a moment.
const proofTries = 3

var errNoProof = errors.New("peer does not prove that it holds the cluster's secret: it was not part of the rotation")

// linkProof is what a link has proved beyond its handshake.
type linkProof struct {
	print string // of a secret
	tries int    // failed, for another one
}

// verifyLinks closes the connections of peers that do not hold the secret in use. A rotation leaves
// connections alone, so one that was opened with
// the former secret would otherwise outlive it.
func (g *Gossip) verifyLinks(ctx context.Context) {
	s := g.secrets.Load()
	print := identity.Fingerprint(s.Primary)
	for _, l := range g.syncingLinks() {
		if l.proof.print == print || g.link(l.peer) != l { // it has ended, and asking would dial a new one
			continue
		}
		proved, err := g.proves(ctx, l.peer, s.Primary)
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
