package encrypted

import (
	"testing"

	"nodenet/test/harness/shortcut"
)

func TestShortcutTraffic(t *testing.T)      { shortcut.Up(t).Traffic() }
func TestShortcutOtherSources(t *testing.T) { shortcut.Up(t).OtherSources() }
func TestShortcutBlocks(t *testing.T)       { shortcut.Up(t).Blocks() }
func TestShortcutRestarts(t *testing.T)     { shortcut.Up(t).Restarts() }
func TestShortcutRepairs(t *testing.T)      { shortcut.Up(t).Repairs() }
func TestShortcutFallsBack(t *testing.T)    { shortcut.Up(t).FallsBack() }
func TestShortcutFailsClosed(t *testing.T)  { shortcut.Up(t).FailsClosed() }
func TestShortcutSwitches(t *testing.T)     { shortcut.Up(t).Switches() }
