package traefik

import (
	"strings"
	"testing"
)

// TestMiddlewaresByLevel: each row has a router's middlewares, and a part of the result at each level.
func TestMiddlewaresByLevel(t *testing.T) {
	const defined = `[a]
		R.a.rule=Host('a.test')
		M.cors.headers.accessControlAllowOriginList=https://b.test
		M.cors.headers.accessControlMaxAge=600
		M.other.headers.accessControlAllowMethods=PUT
		M.vary.headers.addVaryHeader=true
		M.off.headers.addVaryHeader=false
		M.off.headers.frameDeny=true
		M.custom.headers.customResponseHeaders.Access-Control-Allow-Origin=
		M.auth.basicauth.users=anna:HASH
		M.rate.ratelimit.average=10
		M.burst.ratelimit.average=10
		M.burst.ratelimit.burst=50
		M.nothing.contenttype.autodetect=false
		M.detect.contenttype.autodetect=true
		R.a.middlewares=`
	const closed = "needs `level 2`"
	for _, tc := range []struct{ middlewares, level1, level2 string }{
		{"cors,auth", closed, "cors_origin https://b.test, cors_max_age 10m\n"},
		{"auth,cors", closed, "cors_max_age 10m, cors_after_login\n"},
		{"cors,auth,cors,vary", closed, "cors_max_age 10m, cors_vary\n"},
		{"vary,cors", closed, "put them into one middleware"}, // traefik/traefik#7607
		{"cors,other", closed, "put them into one middleware"},
		{"custom,cors", closed, "replaces its CORS headers"},
		{"off", "X-Frame-Options DENY\n", "X-Frame-Options DENY\n"},
		{"nothing", closed, "a.test a\n"},
		{"detect", "not supported", "not supported"},
		{"rate", "rate_limit 10/s\n", "rate_limit 10/s burst 1\n"},
		{"burst", "rate_limit 10/s\n", "rate_limit 10/s burst 50\n"},
	} {
		for level, want := range map[int]string{1: tc.level1, 2: tc.level2} {
			mapping := parseMapping(t)
			mapping.Level = level
			got := strings.Join(describe(Translate(mapping, parseContainers(defined+tc.middlewares))), "\n") + "\n"
			if !strings.Contains(got, want) {
				t.Errorf("%s at level %d: %swant %s", tc.middlewares, level, got, want)
			}
		}
	}
}
