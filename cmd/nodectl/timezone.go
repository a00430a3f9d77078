package main

import (
	"os"
	"strings"
	"time"
	_ "time/tzdata" // so that every node knows the zone of a schedule
)

// localZone returns the name of this machine's time zone; empty: it is not known.
func localZone() string {
	name := strings.TrimPrefix(os.Getenv("TZ"), ":")
	if name == "" {
		name, _ = os.Readlink("/etc/localtime") // it may be a copy
	}
	if _, inFolder, ok := strings.Cut(name, "zoneinfo/"); ok {
		name = strings.TrimPrefix(inFolder, "posix/")
	}
	if _, err := time.LoadLocation(name); err != nil || name == "Local" {
		return ""
	}
	return name
}
