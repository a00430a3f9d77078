// Package web holds the end-to-end tests of web requests: clients outside of a lab of real
// daemons.
package web

import (
	"os"
	"strings"
	"testing"

	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) {
	if plan := os.Getenv(outsideEnv); plan != "" {
		authority(plan)
	}
	if urls := os.Getenv(loadEnv); urls != "" {
		ask(strings.Fields(urls))
	}
	if file := os.Getenv(appEnv); file != "" {
		app(file)
	}
	scenario.Main(m)
}
