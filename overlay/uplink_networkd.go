package overlay

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// networkdLinks has systemd-networkd's state of each link, by index.
const networkdLinks = "/run/systemd/netif/links"

// networkdLeases has the DHCPv4 lease of each link, by index.
const networkdLeases = "/run/systemd/netif/leases"

// networkdClientID returns the identifier with which systemd-networkd has leased a link's address, or nil.
func networkdClientID(leases string, index int) []byte {
	id, err := hex.DecodeString(assignments(filepath.Join(leases, strconv.Itoa(index)))["CLIENTID"])
	if err != nil || len(id) == 0 {
		return nil
	}
	return id
}

// networkdReadsRAs reports whether systemd-networkd reads a link's router advertisements, by systemd.network(5). The
// kernel does not show that before the first one has come. managed is false if networkd does not configure the link.
func networkdReadsRAs(links string, index int) (reads, managed bool) {
	state := assignments(filepath.Join(links, strconv.Itoa(index)))
	if state["NETWORK_FILE"] == "" || state["ADMIN_STATE"] == "unmanaged" {
		return false, false
	}
	files := append([]string{state["NETWORK_FILE"]}, strings.Split(state["NETWORK_FILE_DROPINS"], ":")...)
	settings := assignments(files...)
	isOn := func(key string) bool {
		return slices.Contains([]string{"yes", "true", "on", "1", "ipv6"}, strings.ToLower(settings[key]))
	}
	switch {
	case settings["LinkLocalAddressing"] != "" && !isOn("LinkLocalAddressing"):
		return false, true
	case settings["IPv6AcceptRA"] != "":
		return isOn("IPv6AcceptRA"), true
	}
	return !isOn("IPForward") && !isOn("IPv6Forwarding") && !isOn("IPv6SendRA"), true
}

// assignments returns the last value of each KEY=VALUE in some files. A missing file has none.
func assignments(files ...string) map[string]string {
	values := map[string]string{}
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for line := range strings.Lines(string(text)) {
			if key, value, ok := strings.Cut(line, "="); ok {
				values[strings.TrimSpace(key)] = strings.Trim(value, " \t\r\n\"")
			}
		}
	}
	return values
}
