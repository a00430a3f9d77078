// Package program runs the programs that a Nodefile names, with the daemon's rights but without its environment.
package program

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Check refuses a program that somebody else could change, because it runs with the daemon's rights.
func Check(file string) error {
	st, err := os.Stat(file)
	if err != nil {
		return fmt.Errorf("program: %w", err)
	}
	if !st.Mode().IsRegular() || st.Mode()&0o100 == 0 {
		return fmt.Errorf("program %s is not an executable file: run `chmod 700` on it", file)
	}
	owner := st.Sys().(*syscall.Stat_t).Uid
	if st.Mode()&0o022 != 0 || owner != 0 && int(owner) != os.Geteuid() {
		return fmt.Errorf("program %s can be changed by other users: run `chown root` and `chmod 700` on it", file)
	}
	return nil
}

// Command returns a command that is killed with all its children when ctx ends.
func Command(ctx context.Context, file string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, file, args...)
	cmd.Dir, cmd.WaitDelay = "/", time.Second // a child that has left the group may hold a pipe open
	// The daemon's own environment has tokens of other programs.
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C"}
	for _, key := range []string{"HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"} {
		if v, ok := os.LookupEnv(key); ok {
			cmd.Env = append(cmd.Env, key+"="+v)
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}
