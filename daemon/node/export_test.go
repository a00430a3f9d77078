package node

import "testing"

// RoutesOfTestNode returns all routes. It is for tests that need package sample,
// which imports this one.
func RoutesOfTestNode(t *testing.T) []section {
	n, _ := forwardingNode(t)
	return n.sections()
}
