package rtnl

import (
	"fmt"

	"github.com/mdlayher/genetlink"
)

// GenericFamily returns the number of a family of generic netlink. netlink.GenlFamilyGet is no substitute: in version
// 1.3.1 it reads beyond its header, and sends those bytes.
func GenericFamily(name string) (uint16, error) {
	c, err := genetlink.Dial(nil)
	if err != nil {
		return 0, fmt.Errorf("open generic netlink: %w", err)
	}
	defer c.Close()
	family, err := c.GetFamily(name)
	if err != nil {
		return 0, fmt.Errorf("find the netlink family %s: %w", name, err)
	}
	return family.ID, nil
}
