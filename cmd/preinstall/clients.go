package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"nodenet/daemon/lostaccess"
	"nodenet/daemon/runtime/docker"
	"nodenet/gossip/identity"
	"nodenet/internal/base/release"
)

// mostClients bounds the list in the package manager's output.
const mostClients = 50

func lostClients() ([]release.LostClient, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	cfg := nodefile()
	return lostaccess.Find(ctx, cfg, docker.LoadBridges(cfg.Node.StateDir).MayBe)
}

// listClients is for `nodectl node upgrade`.
func listClients() error {
	lost, err := lostClients()
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(lost)
}

// warnOfClients never stops the installation.
func warnOfClients() {
	if _, err := identity.LoadCluster(nodefile().Node.StateDir); err != nil { // it is no node yet
		return
	}
	lost, err := lostClients()
	if err != nil {
		fmt.Fprintf(os.Stderr, "nodenet: cannot list the clients that would lose access: %v\n", err)
	}
	if len(lost) == 0 {
		return
	}
	lines := []string{"nodenet: after the last node's upgrade, these connected clients can open no new connections:"}
	for _, c := range lost[:min(len(lost), mostClients)] {
		lines = append(lines, c.String())
	}
	if more := len(lost) - mostClients; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	fmt.Fprintln(os.Stderr, strings.Join(lines, "\n  "))
}
