package dns01

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"nodenet/internal/base/program"
)

// programWait is how long the program may run. It may wait for its provider by itself.
const programWait = 5 * time.Minute

// run calls the program with the arguments that the exec provider of go-acme/lego gives, so that scripts for it work.
// Its output may have credentials, so it goes to a file that only root can read.
func (d *Domain) run(ctx context.Context, do action, name, value string) error {
	if err := program.Check(d.Program); err != nil {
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
	cmd := program.Command(ctx, d.Program, string(do), name, value)
	cmd.Stdout, cmd.Stderr = out, out
	if err = cmd.Run(); err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return fmt.Errorf("%s %s %s: %w: its output is in %s", d.Program, do, name, err, d.output)
}
