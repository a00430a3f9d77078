// Package testhook has the switches by which end-to-end tests change a real daemon. They are no interface for users.
package testhook

import "os"

// EnvNoReactions is the variable that sets NoReactions, if it is not empty.
const EnvNoReactions = "NODENET_TEST_NO_REACTIONS"

// NoReactions makes the daemon the control of test/e2e/gray: it avoids no backend for its path, reports no fault of its
// own to elections, and its ingress detects no outliers. Health checks, gossip's liveness and the takeover from a dead
// holder stay.
var NoReactions = os.Getenv(EnvNoReactions) != ""
