package main

import (
	"testing"

	"nodenet/daemon/node"
	"nodenet/internal/lab"
)

func TestLabNodesKeepToTheirOwnFiles(t *testing.T) {
	t.Setenv(lab.EnvNodeDir, "/run/lab/node1")
	if o := inLab(node.Options{}); o.StateDir != "/run/lab/node1/state" || o.ConfigFile != "/run/lab/node1/Nodefile" {
		t.Errorf("without flags: %+v", o)
	}
	if o := inLab(node.Options{StateDir: "/srv/state"}); o.StateDir != "/srv/state" || o.ConfigFile != "" {
		t.Errorf("with --state: %+v", o)
	}
}
