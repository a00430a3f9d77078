package docker

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"nodenet/dns/plugin"
)

// searchDomains returns those of a container that are not the cluster's.
func (c *container) searchDomains(clusterZone string) (domains []string) {
	file, _ := plugin.ReadResolvConf(c.ResolvConfPath) // without the file it has none
	for _, domain := range file.Search {
		if domain != "." && !plugin.InZone(clusterZone+".", domain) {
			domains = append(domains, strings.TrimSuffix(domain, "."))
		}
	}
	return domains
}

// preferResolver makes the node's resolver the first name server of a Podman container. Podman lists those of its
// networks in random order, and that of its own bridges would send the cluster's names to the host's upstreams.
// The file is mounted in the container, so it is changed in place, by one write of the same length.
func (c *container) preferResolver(resolver netip.Addr) error {
	text, _ := os.ReadFile(c.ResolvConfPath) // without the file there is no order
	lines := slices.Collect(strings.Lines(string(text)))
	first := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "nameserver ") })
	ours := slices.Index(lines, "nameserver "+resolver.String()+"\n")
	if ours <= first || len(c.HostConfig.DNS) > 0 {
		return nil
	}
	line := lines[ours]
	lines = slices.Delete(lines, ours, ours+1)
	lines = slices.Insert(lines, first, line)
	f, err := os.OpenFile(c.ResolvConfPath, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("order the name servers of container %s: %w", c.name(), err)
	}
	defer f.Close()
	_, err = f.WriteString(strings.Join(lines, ""))
	return err
}
