package lb

import (
	"context"
	"fmt"
)

// SelfCheck compares the programmed services with a full rebuild, as Run does every ten minutes. A difference is a
// bug: it is returned, and repaired.
func (b *LB) SelfCheck(ctx context.Context) error {
	if b.loop.Desired() == nil {
		return nil // no pass runs before Set
	}
	result := make(chan error, 1)
	select {
	case b.selfChecks <- result:
	case <-ctx.Done():
		return ctx.Err()
	}
	b.loop.Wake()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// serveSelfCheck responds to a waiting SelfCheck. Only Run may read the index.
func (b *LB) serveSelfCheck() {
	select {
	case result := <-b.selfChecks:
		result <- b.checkIndex()
	default:
	}
}

// checkIndex drops an index that differs from a full rebuild.
func (b *LB) checkIndex() error {
	if b.index == nil {
		return nil
	}
	what := b.index.agrees()
	if what == "" {
		return nil
	}
	b.m.disagreements.Inc()
	b.log.Error("programmed services were wrong and are rebuilt", "what", what, "rev", b.index.view.Rev)
	b.index = nil
	return fmt.Errorf("the load balancer's %s do not match a full rebuild: please report this", what)
}
