package dns01

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// programWait is how long the program may run. It may wait for its provider by itself.
const programWait = 5 * time.Minute

// checkProgram refuses a program that somebody else could change, because it runs with the daemon's rights.
func checkProgram(file string) error {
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

// run calls the program with the arguments that the exec provider of go-acme/lego gives, so that scripts for it work.
// Its output may have credentials, so it goes to a file that only root can read.
func (d *Domain) run(ctx context.Context, do action, name, value string) error {
	if err := checkProgram(d.Program); err != nil {
		return err
	}
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if st, err := os.Stat(d.output); err == nil && (do == present || st.Size() > 1<<20) {
		flags |= os.O_TRUNC // it has the last order alone
	}
	out, err := os.OpenFile(d.output, flags, 0o600)
	if err != nil {
		return fmt.Errorf("keep the output of %s: %w", d.Program, err)
	}
	defer out.Close()
	ctx, cancel := context.WithTimeoutCause(ctx, programWait, errors.New("not finished after 5 minutes"))
	defer cancel()
	cmd := exec.CommandContext(ctx, d.Program, string(do), name, value)
	cmd.Dir, cmd.Stdout, cmd.Stderr = "/", out, out
	// The daemon's own environment has tokens of other programs.
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C"}
	for _, key := range []string{"HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"} {
		if v, ok := os.LookupEnv(key); ok {
			cmd.Env = append(cmd.Env, key+"="+v)
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err = cmd.Run(); err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return fmt.Errorf("%s %s %s: %w: its output is in %s", d.Program, do, name, err, d.output)
}
