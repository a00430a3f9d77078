package resolve

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

func TestNameThatChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var response string
		c := Cache{Lookup: func(ctx context.Context, _ string) (out []netip.Addr, _ error) {
			switch response {
			case "fails":
				return nil, errors.New("SERVFAIL")
			case "hangs":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			for s := range strings.FieldsSeq(response) {
				out = append(out, netip.MustParseAddr(s))
			}
			return out, nil
		}}
		c.Remember("vps", []netip.Addr{netip.MustParseAddr("192.0.2.1")})
		for _, step := range []struct {
			what           string
			after          time.Duration
			response, want string
		}{
			{"no resolver at boot (slackhq/nebula#176)", 0, "fails", "[192.0.2.1] SERVFAIL"},
			{"it comes up", time.Minute, "::ffff:192.0.2.1", "[192.0.2.1] <nil>"},
			{"a new address (slackhq/nebula#717)", time.Minute, "192.0.2.2", "[192.0.2.2 192.0.2.1] <nil>"},
			{"a blocklist", time.Minute, "0.0.0.0 ::", "[192.0.2.2 192.0.2.1] " + ErrNoAddress.Error()},
			{"/etc/hosts", time.Minute, "127.0.1.1", "[192.0.2.2 192.0.2.1] " + ErrNoAddress.Error()},
			{"a long outage (slackhq/nebula#1260)", 24 * time.Hour, "hangs", "[192.0.2.2 192.0.2.1] context deadline exceeded"},
			{"former addresses expire", time.Minute, "2001:db8::1 192.0.2.2", "[192.0.2.2 2001:db8::1] <nil>"},
			{"a wrong response", time.Minute, "198.51.100.9", "[198.51.100.9 192.0.2.2 2001:db8::1] <nil>"},
		} {
			time.Sleep(step.after)
			response = step.response
			_, _ = c.Addrs("vps", time.Minute)
			synctest.Wait()
			time.Sleep(lookupTimeout)
			synctest.Wait()
			addrs, err := c.Addrs("vps", time.Hour)
			if got := fmt.Sprint(addrs, " ", err); got != step.want {
				t.Errorf("%s: %s, want %s", step.what, got, step.want)
			}
			time.Sleep(lookupTimeout) // for the retry after an error
			synctest.Wait()
		}
	})
}
