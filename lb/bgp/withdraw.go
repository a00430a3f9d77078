package bgp

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"nodenet/config"
	"nodenet/internal/base/backoff"
	"nodenet/spec"
)

// withdrawWait bounds the attempts of Withdraw. A router refuses connections for some seconds after a session's end.
const withdrawWait = 10 * time.Second

// Withdraw makes routers drop the routes that they keep for a stopped daemon, by a session without the forwarding bit
// (RFC 4724 section 4.2). It returns the peers that it reached. The others drop them after the restart time.
func Withdraw(ctx context.Context, c config.BGP, id netip.Addr) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, min(withdrawWait, time.Duration(c.RestartTime)))
	defer cancel()
	c.RestartTime = spec.Duration(time.Second)
	reached := make([]netip.Addr, len(c.Peers))
	var wg sync.WaitGroup
	for i, p := range c.Peers {
		wg.Go(func() {
			for emptySession(ctx, offer{BGP: &c, peer: p, id: id, restarted: true}) != nil {
				if !backoff.Sleep(ctx, redial.First) {
					return
				}
			}
			reached[i] = p.Addr
		})
	}
	wg.Wait()
	return slices.DeleteFunc(reached, func(a netip.Addr) bool { return !a.IsValid() })
}

func emptySession(ctx context.Context, o offer) error {
	s, err := connect(ctx, o)
	if err != nil {
		return err
	}
	defer s.close(errShutdown)
	if err := s.send(packet.NewEndOfRib(s.family())); err != nil {
		return err
	}
	s.hold = closeWait
	_, _ = s.read() // the router's first message shows that it has established the session too
	return nil
}
