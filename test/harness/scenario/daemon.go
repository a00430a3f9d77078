package scenario

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// daemonEnv names another build for the daemons of labs, such as one with the race detector. Commands do not get it,
// because tests run thousands of them, and the detector makes each start four times slower.
const daemonEnv = "NODENET_DAEMON"

// daemonBeside returns the program of the daemons, given that of the commands.
func daemonBeside(commands string) string {
	if os.Getenv(daemonEnv) == "" {
		return commands
	}
	return filepath.Join(filepath.Dir(commands), "daemon", "nodectl")
}

// copyDaemon puts the build of daemonEnv where unprivileged processes can run it too.
func copyDaemon(commands string) error {
	built := os.Getenv(daemonEnv)
	if built == "" {
		return nil
	}
	if out, err := exec.Command("install", "-D", built, daemonBeside(commands)).CombinedOutput(); err != nil {
		return fmt.Errorf("copy %s: %w: %s", daemonEnv, err, out)
	}
	return nil
}

// linkCommands makes the nodectl in the PATH of the lab's hosts the build for commands.
func (s *Scenario) linkCommands() {
	s.t.Helper()
	link := filepath.Join(s.Lab.Dir(), "bin", "nodectl")
	if err := os.Remove(link); err != nil {
		s.t.Fatal(err)
	}
	if err := os.Symlink(nodectl(), link); err != nil {
		s.t.Fatal(err)
	}
}
