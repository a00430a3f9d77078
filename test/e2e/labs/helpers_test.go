package labs

import (
	"fmt"
	"strings"
	"time"

	"nodenet/test/harness/scenario"
)

// scenarioTimeout is for what a healthy machine does within a second.
const scenarioTimeout = time.Minute

// contains is an answer for Scenario.Eventually.
func contains(s, sub string) error {
	if !strings.Contains(s, sub) {
		return fmt.Errorf("no %q in %q", sub, s)
	}
	return nil
}

// received fails the test unless the summaries of n pings say that one packet
// was sent and came back.
func received(s *scenario.Scenario, out string, n int) {
	s.T().Helper()
	if got := strings.Count(out, "1 packets transmitted, 1 received"); got != n {
		s.T().Fatalf("%d of %d pings were answered:\n%s", got, n, out)
	}
}
