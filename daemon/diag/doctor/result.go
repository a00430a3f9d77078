package doctor

import (
	"fmt"

	"nodenet/api"
	"nodenet/internal/health"
)

// Watch publishes these in the health registry.
var (
	forwardingOff   = health.Failure("forwarding-off")
	conntrackFull   = health.Failure("conntrack-full")
	resolverMissing = health.Failure("resolver-address")
	addressOnHost   = health.Failure("address-on-host")
	inputDropped    = health.Failure("firewall-input")
	fallbackDropped = health.Warning("firewall-fallback")
)

// Only a run of `doctor` finds these. The failures take an active test, and the warnings are advice.
var (
	hostUnfit      = health.Failure("host-unfit")
	dnsTestFailed  = health.Failure("dns-test")
	connectFailed  = health.Failure("connect-test")
	hostAdvice     = health.Warning("host-advice")
	firewallAdvice = health.Warning("firewall-advice")
	pathRelayed    = health.Warning("path-relayed")
)

func ok(name, format string, args ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckOK, Detail: fmt.Sprintf(format, args...)}
}

func finding(c *health.Code, name, fix, format string, args ...any) api.Check {
	return health.Check(name, c.Problem("", fmt.Sprintf(format, args...), fix))
}

func skip(name, format string, args ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckSkip, Detail: fmt.Sprintf(format, args...)}
}
