// Package drivertest starts the driver of a client and sends it requests. clients/README.md
// describes the protocol.
package drivertest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

// These are the messages of the protocol.
type (
	Request  = protocol.Request
	Response = protocol.Response
)

// grace is how long a driver may take to start, to exit, or to respond after the deadline of a call.
const grace = time.Minute

// Names returns the names of all drivers. A name consists of a directory in clients and, after a
// hyphen, an optional mode.
func Names() []string {
	return []string{"go", "java-blocking", "java-async", "python-sync", "python-asyncio", "typescript"}
}

// Selected returns the comma-separated names in $LIANA_DRIVERS, or all names if it is empty.
func Selected(t testing.TB) []string {
	t.Helper()
	list := os.Getenv("LIANA_DRIVERS")
	if list == "" {
		return Names()
	}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(Names(), name) {
			t.Fatalf("LIANA_DRIVERS has the unknown driver %q; choose from %s", name, strings.Join(Names(), ","))
		}
	}
	return names
}

// Driver is a running driver. It is safe for concurrent use.
type Driver struct {
	Name string
	// PID is the ID of the driver's process.
	PID int

	writeMu sync.Mutex
	stdin   io.WriteCloser
	done    chan struct{} // closed when the driver's output has ended or is invalid
	err     error         // why done was closed

	mu       sync.Mutex
	lastID   int64
	handlers map[int64]func(Response)
}

// Start starts the named driver with additional environment variables of the form "KEY=value". It
// builds the Go driver, and expects that scripts/check has built any other. When the test ends, the
// driver must exit at the end of its input.
func Start(t testing.TB, name string, env ...string) *Driver {
	t.Helper()

	stderr, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()

	cmd := command(t, name)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = stderr

	d := &Driver{Name: name, done: make(chan struct{}), handlers: map[int64]func(Response){}}
	if d.stdin, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatalf("cannot start the driver %s: %v", name, err)
	}
	d.PID = cmd.Process.Pid

	go func() {
		defer close(d.done)
		d.err = d.dispatch(stdout)
	}()

	t.Cleanup(func() {
		_ = d.stdin.Close()
		defer time.AfterFunc(grace, func() { _ = cmd.Process.Kill() }).Stop()
		<-d.done
		_, _ = io.Copy(io.Discard, stdout)
		if err := cmd.Wait(); err != nil {
			t.Errorf("the driver %s did not exit successfully at the end of its input: %v", name, err)
		}

		if log, _ := os.ReadFile(stderr.Name()); t.Failed() && len(log) > 0 {
			t.Logf("standard error of the driver %s ends with:\n%s", name, log[max(0, len(log)-4000):])
		}
	})

	return d
}

func command(t testing.TB, name string) *exec.Cmd {
	t.Helper()
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("cannot find the module: %v", err)
	}
	root := filepath.Dir(strings.TrimSpace(string(goMod)))
	if name != "go" {
		dir, mode, _ := strings.Cut(name, "-")
		return exec.Command(filepath.Join(root, "clients", dir, "scripts", "driver"), strings.Fields(mode)...)
	}
	path := filepath.Join(root, "bin", "test", "godriver")
	build := testenv.GoBuild("-o", path, "./tests/conformance/godriver")
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("cannot build the Go driver: %v\n%s", err, out)
	}
	return exec.Command(path)
}

// dispatch passes each response to the handler of its request. It always returns an error.
func (d *Driver) dispatch(stdout io.Reader) error {
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var resp Response
		if err := json.Unmarshal(lines.Bytes(), &resp); err != nil {
			return fmt.Errorf("the driver %s wrote the invalid line %.300q: %w", d.Name, lines.Text(), err)
		}
		d.mu.Lock()
		handle := d.handlers[resp.ID]
		d.mu.Unlock()
		if handle != nil {
			handle(resp)
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return fmt.Errorf("the driver %s has exited; has its scripts/check built it?", d.Name)
}

// Stream sends a request and passes each of its responses to handle, which must not block. Responses
// that arrive after the call of stop are ignored.
func (d *Driver) Stream(req Request, handle func(Response)) (stop func(), err error) {
	d.mu.Lock()
	d.lastID++
	req.ID = d.lastID
	d.handlers[req.ID] = handle
	d.mu.Unlock()
	stop = func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.handlers, req.ID)
	}
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	if err := json.NewEncoder(d.stdin).Encode(req); err != nil {
		stop()
		return nil, fmt.Errorf("the driver %s does not read its input; has its scripts/check built it? %w", d.Name, err)
	}
	return stop, nil
}

// Call sends a request and waits for its response. If the client reports a failure, the error is a
// *protocol.Error. Any other error means that the driver is broken.
func (d *Driver) Call(req Request) (Response, error) {
	responses := make(chan Response, 1)
	stop, err := d.Stream(req, func(resp Response) {
		select {
		case responses <- resp:
		default:
		}
	})
	if err != nil {
		return Response{}, err
	}
	defer stop()

	limit := time.Duration(req.TimeoutMillis)*time.Millisecond + grace
	select {
	case resp := <-responses:
		if resp.Error != nil {
			return resp, resp.Error
		}
		return resp, nil
	case <-d.done:
		return Response{}, d.err
	case <-time.After(limit):
		return Response{}, fmt.Errorf("the driver %s did not respond to %q within %v", d.Name, req.Op, limit)
	}
}
