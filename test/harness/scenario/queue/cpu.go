package queue

import (
	"fmt"
	"os"
	"time"
)

const (
	// window is long enough for the last test's daemons to show in the load.
	window = 700 * time.Millisecond
	// room is the share of the machine's CPU time that must be idle.
	room = 0.1
)

func cpuHasRoom() (bool, error) {
	before, err := readTicks()
	if err != nil {
		return false, err
	}
	time.Sleep(window)
	after, err := readTicks()
	if err != nil {
		return false, err
	}
	return after.idle-before.idle >= room*(after.all-before.all), nil
}

// ticks is the CPU time of all cores since the boot.
type ticks struct{ idle, all float64 }

func readTicks() (ticks, error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return ticks{}, err
	}
	var user, nice, system, idle, iowait, irq, softirq float64
	_, err = fmt.Sscanf(string(stat), "cpu %g %g %g %g %g %g %g", &user, &nice, &system, &idle, &iowait, &irq, &softirq)
	if err != nil {
		return ticks{}, fmt.Errorf("read /proc/stat: %w", err)
	}
	return ticks{idle: idle, all: user + nice + system + idle + iowait + irq + softirq}, nil
}
