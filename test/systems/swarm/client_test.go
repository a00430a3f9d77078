package swarm

import (
	"fmt"

	"nodenet/test/harness/servers"
)

// getShop requests the shop's page from the LAN.
func getShop(lan *servers.LAN, at string) error {
	out, err := lan.Client("curl", "-fsS", "-m", "5", "--noproxy", "*", "http://"+at+"/").CombinedOutput()
	if err != nil {
		return fmt.Errorf("get %s: %w: %s", at, err, out)
	}
	if string(out) != "web, api, db: 3 orders\n" {
		return fmt.Errorf("%s responds %q", at, out)
	}
	return nil
}
