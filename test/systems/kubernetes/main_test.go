// Package kubernetes tests nodenet as the network of real Kubernetes; see package kube.
package kubernetes

import (
	"testing"

	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }
