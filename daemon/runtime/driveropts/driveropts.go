// Package driveropts reads the options of a network that is made with Docker or Podman: those of
// `-o`, and `driver_opts` in Compose. Every directive of a `network` block in the Nodefile is one.
package driveropts

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"nodenet/config/usertext"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Options that the runtimes treat in ways of their own.
const (
	Namespace = "namespace" // of the containers' names; by default the network's name
	Trusted   = "trusted"   // the containers may send from any address
)

const (
	ofDocker  = "com.docker.network."
	dockerMTU = ofDocker + "driver.mtu"
)

// Read sets what the options ask for.
func Read(n *spec.Network, options map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		value, err := usertext.Value(options[key])
		if err == nil {
			err = set(n, key, value)
		}
		if _, ok := errors.AsType[*strconv.NumError](err); ok {
			err = fmt.Errorf("%q: write true or false", options[key])
		}
		if err != nil {
			return fmt.Errorf("option %s: %w", key, err)
		}
	}
	return nil
}

func set(n *spec.Network, key, value string) (err error) {
	switch {
	case key == Namespace:
		n.Namespace, err = word.Label("namespace", 63)(value)
		return err
	case key == dockerMTU:
		key = "mtu"
	case strings.HasPrefix(key, ofDocker):
		return nil
	}
	i := slices.IndexFunc(spec.NetworkSettings, func(s spec.Setting[spec.Network]) bool { return s.Name == key })
	if i < 0 {
		return fmt.Errorf("unknown, write %s, %s or a directive of `network` in the Nodefile", Namespace, Trusted)
	}
	return spec.NetworkSettings[i].SetText(n, value)
}

// Masquerades reports whether a new network with these options gives packets the server's address on
// their way out. Like the runtimes' own networks it does, unless it is internal or asked not to.
func Masquerades(n *spec.Network, options map[string]string) bool {
	if on, err := strconv.ParseBool(usertext.Trim(options["masquerade"])); err == nil {
		return on
	}
	return !n.Internal
}

// Notice names the options of Docker's bridge that have no effect on a network; empty: it has none.
func Notice(network string, options map[string]string) string {
	var ignored []string
	for _, key := range slices.Sorted(maps.Keys(options)) {
		// Docker reads enable_ipv4 and enable_ipv6 itself.
		if strings.HasPrefix(key, ofDocker) && key != dockerMTU && !strings.HasPrefix(key, ofDocker+"enable_ipv") {
			ignored = append(ignored, key)
		}
	}
	if len(ignored) == 0 {
		return ""
	}
	return fmt.Sprintf("network %s ignores these options of Docker's bridge: %s", network, strings.Join(ignored, ", "))
}
