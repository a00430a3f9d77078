package names

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"nodenet/api"
)

// Bounds of what a caller may ask of dnsTop.
const (
	maxTopTime = time.Minute
	maxTopRows = 100
)

// Top looks for a while at what the DNS server does.
func (c *Names) Top(ctx context.Context, q api.DNSTopRequest) (*api.DNSTop, error) {
	d := cmp.Or(time.Duration(q.Interval), time.Second)
	if d <= 0 || d > maxTopTime {
		return nil, api.Invalid("dns top: %s: want more than 0 and up to %s", d, maxTopTime)
	}
	rows := cmp.Or(q.Rows, 10)
	if rows < 1 || rows > maxTopRows {
		return nil, api.Invalid("dns top: %d rows: want 1 to %d", rows, maxTopRows)
	}
	t, err := c.DNS.Watch(ctx, d, rows)
	if err != nil {
		return nil, fmt.Errorf("dns top: %w", err)
	}
	return t, nil
}
