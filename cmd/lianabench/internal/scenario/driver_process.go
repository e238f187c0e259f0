package scenario

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// A driverProcess is a child process that runs the servers and the clients of one target or layout. It has the
// parent's flags. The driver of a "+baseline" is the same program, built with the client of the baseline.
//
// An integer on the driver's input starts a turn, and a JSON value on its output ends it. The last value is the
// driver's report.
type driverProcess struct {
	name string
	cmd  *exec.Cmd
	in   io.WriteCloser
	out  *json.Decoder
}

func startDriver(ctx context.Context, h *harness.Harness, name string, flags ...string) (*driverProcess, error) {
	program := "/proc/self/exe"
	if target.HasOption(name, "baseline") {
		program = filepath.Join(h.Config.Baseline, "lianabench")
	}

	args := slices.Concat(os.Args[1:], flags, []string{
		"--drive", name, "--store-dir", cmp.Or(h.Config.StoreDir, h.Dir), "-o", "json", "--result-file", "",
	})
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Args[0] = os.Args[0]
	cmd.Stderr = os.Stderr

	// A second signal would end the driver before it has cleaned up, so Ctrl-C must not reach it directly.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }

	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the driver of %s (make -C cmd/lianabench builds it): %w", name, err)
	}
	return &driverProcess{name: name, cmd: cmd, in: in, out: json.NewDecoder(out)}, nil
}

// startTurn makes the driver's call of awaitTurn or endTurn return arg.
func (d *driverProcess) startTurn(arg int64) error {
	if err := binary.Write(d.in, binary.BigEndian, arg); err != nil {
		return fmt.Errorf("start a turn of %s: %w", d.name, err)
	}
	return nil
}

// awaitResult waits until the driver has ended its turn.
func (d *driverProcess) awaitResult(result any) error {
	if err := d.out.Decode(result); err != nil {
		return fmt.Errorf("the driver of %s has failed: %w", d.name, err)
	}
	return nil
}

// stop waits until the driver has cleaned up, and reports whether it has succeeded. The driver prints its own errors.
func (d *driverProcess) stop() bool {
	_ = d.in.Close()
	_ = d.cmd.Wait() // This fails if stop was called before.
	return d.cmd.ProcessState.Success()
}

// awaitTurn waits until the parent of this driver starts a turn, and returns its argument.
func awaitTurn() (arg int64, _ error) {
	if err := binary.Read(os.Stdin, binary.BigEndian, &arg); err != nil {
		return 0, fmt.Errorf("the run has ended early: %w", err)
	}
	return arg, nil
}

// endTurn sends a result to the parent of this driver, and calls awaitTurn.
func endTurn(result any) (int64, error) {
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		return 0, err
	}
	return awaitTurn()
}
