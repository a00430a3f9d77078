package spec

import (
	"fmt"
	"strconv"

	"nodenet/spec/word"
)

var rateLimitSetting = Setting[IngressRoute]{
	Name: "rate_limit", Args: "REQUESTS/PERIOD [burst N]",
	Help: "limit for each client's requests at each node, such as 100/m (PERIOD: s, m or h); N may come at once " +
		"(default: REQUESTS)",
	Set: func(r *IngressRoute, args []string) error {
		limit, err := parseRateLimit(args[0])
		if err == nil && len(args) > 1 {
			limit.Burst, err = parseBurst(args[1:])
		}
		if err == nil {
			r.RateLimit = limit
		}
		return err
	},
	Lines: func(r *IngressRoute) []Directive {
		if r.RateLimit.Burst != 0 {
			return lineIf(true, r.RateLimit.String(), "burst", strconv.Itoa(r.RateLimit.Burst))
		}
		return lineIf(r.RateLimit != RateLimit{}, r.RateLimit.String())
	},
}

func parseBurst(args []string) (int, error) {
	if len(args) != 2 || args[0] != "burst" {
		return 0, fmt.Errorf("%s: write burst and a number after the rate, e.g. 100/m burst 20", word.Shown(args[0]))
	}
	return word.Number(args[1], 1, 1_000_000)
}
