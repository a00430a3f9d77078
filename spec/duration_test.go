package spec

import (
	"strings"
	"testing"
	"time"
)

func TestDaysAreShownInHours(t *testing.T) {
	for in, want := range map[string]string{
		"1d": "write 24h", "1d12h": "write 36h", "2w": "write 336h", "d": "e.g. 30s or 10m", "1dx": "e.g. 30s or 10m",
	} {
		if _, err := Between(time.Second, maxLease, time.Second)(in); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %v, want %q", in, err, want)
		}
	}
}
