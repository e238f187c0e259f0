package target

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// process is a child process. It has its own process group, so Ctrl-C does not interrupt it
// directly. The kernel kills it if the benchmark dies.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{}
	out    *tailBuffer
}

// startProcess starts a command and keeps the end of its output for error messages.
func startProcess(path string, args []string, account *syscall.Credential) (*process, error) {
	return startCommand(exec.Command(path, args...), account)
}

// startCommand is like startProcess, but also copies the command's output to cmd.Stdout and cmd.Stderr,
// where they are not nil. A file in cmd.Stdout receives the only copy.
func startCommand(cmd *exec.Cmd, account *syscall.Credential) (*process, error) {
	p := &process{cmd: cmd, exited: make(chan struct{}), out: &tailBuffer{}}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: account}
	p.cmd.Dir = "/"

	if _, isFile := cmd.Stdout.(*os.File); !isFile {
		p.cmd.Stdout = io.MultiWriter(p.out, cmp.Or(cmd.Stdout, io.Discard))
	}
	p.cmd.Stderr = io.MultiWriter(p.out, cmp.Or(cmd.Stderr, io.Discard))

	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("run %s: %w", cmd.Path, err)
	}
	go func() {
		_ = p.cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

func (p *process) pid() int { return p.cmd.Process.Pid }

func (p *process) signal(sig syscall.Signal) error { return p.cmd.Process.Signal(sig) }

// stop sends sig, and then SIGKILL if the process has not exited within the grace period.
func (p *process) stop(sig syscall.Signal, grace time.Duration) error {
	if p.hasExited() {
		return nil
	}
	if err := p.signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop process %d: %w", p.pid(), err)
	}
	select {
	case <-p.exited:
		return nil
	case <-time.After(grace):
		p.kill()
		return fmt.Errorf("process %d did not stop within %v and was killed", p.pid(), grace)
	}
}

// kill sends SIGKILL to the process group and waits for the process to exit.
func (p *process) kill() {
	if p.hasExited() {
		return
	}
	_ = syscall.Kill(-p.pid(), syscall.SIGKILL)
	<-p.exited
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// checkRunning returns an error with the end of the output if the process has exited.
func (p *process) checkRunning(name string) error {
	if p.hasExited() {
		return fmt.Errorf("%s exited (%v): %s", name, p.cmd.ProcessState, p.out)
	}
	return nil
}

// A pipedProcess answers requests on its standard input and output.
type pipedProcess struct {
	proc *process
	in   io.WriteCloser
	out  *os.File
}

func startPiped(cmd *exec.Cmd) (*pipedProcess, error) {
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, childOut, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	// The process writes to the pipe directly, so that its results stay out of error messages.
	defer func() { _ = childOut.Close() }()
	cmd.Stdout = childOut
	proc, err := startCommand(cmd, nil)
	if err != nil {
		_ = out.Close()
		return nil, err
	}
	return &pipedProcess{proc: proc, in: in, out: out}, nil
}

// PID returns the ID of the process.
func (p *pipedProcess) PID() int { return p.proc.pid() }

// fail ends the process after a broken exchange, and adds the end of its standard error to err.
func (p *pipedProcess) fail(name string, err error) error {
	p.proc.kill() // This also waits for the rest of its output.
	return fmt.Errorf("%s has failed: %w: %s", name, err, p.proc.out)
}

// Close ends the process.
func (p *pipedProcess) Close() {
	p.proc.kill()
	_ = p.out.Close()
}

// logFile is an io.Writer that appends to the file with this path. It opens the file for each write, so
// it needs no closing and can span the restarts of a process.
type logFile string

func (path logFile) Write(p []byte) (int, error) {
	f, err := os.OpenFile(string(path), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return 0, err
	}
	n, err := f.Write(p)
	return n, errors.Join(err, f.Close())
}

// tailBuffer keeps the end of a process's output for error messages.
type tailBuffer struct {
	mu  sync.Mutex
	buf []byte
}

const tailBytes = 4096

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - tailBytes; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(p), nil
}

func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(bytes.TrimSpace(t.buf))
}

// unprivilegedAccount returns the first of the named accounts that exists, for servers that cannot
// run as root. It returns nil if the current user is not root.
func unprivilegedAccount(names ...string) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	for _, name := range names {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, errU := strconv.ParseUint(u.Uid, 10, 32)
		gid, errG := strconv.ParseUint(u.Gid, 10, 32)
		if err := errors.Join(errU, errG); err != nil {
			return nil, fmt.Errorf("account %s: %w", name, err)
		}
		return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
	}
	return nil, fmt.Errorf("the server cannot run as root, and none of the unprivileged accounts %v exists", names)
}

// DirBytes returns the disk space allocated to the files under dir.
func DirBytes(dir string) (uint64, error) {
	total := uint64(0)
	err := filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && info.Mode().IsRegular() {
			total += uint64(st.Blocks) * 512
		}
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("measure the disk usage of %s: %w", dir, err)
	}
	return total, nil
}
