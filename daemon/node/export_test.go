package node

import (
	"testing"

	"nodenet/internal/control"
)

// RoutesOfTestNode returns all routes, and those that are forwarded. It is for tests that need package sample,
// which imports this one.
func RoutesOfTestNode(t *testing.T) (all, forwarded control.Routes) {
	n, _ := forwardingNode(t)
	return n.routes(), n.forwardedRoutes()
}
