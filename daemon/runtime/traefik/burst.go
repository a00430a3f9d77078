package traefik

import (
	"cmp"
	"errors"
	"strconv"
)

// limitRate sets a rate with the burst of a ratelimit middleware, which is 1 by default. Level 1 ignores the option, so
// that an upgrade changes no limit.
func (q *request) limitRate(rate string, o options) error {
	if q.mapping.Level < 2 {
		return q.set("rate_limit", rate)
	}
	burst, err := strconv.Atoi(cmp.Or(o["burst"], "1"))
	if err != nil {
		return errors.New("option burst: write a number")
	}
	return q.set("rate_limit", rate, "burst", strconv.Itoa(min(max(burst, 1), 1_000_000)))
}
