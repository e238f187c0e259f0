package target

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// A JavaDriver is a JVM that makes the calls of the "example" workload with Liana's Java client. The class
// ExampleDriver in clients/java/liana-conformance describes its input and output.
type JavaDriver struct {
	proc *process
	in   io.WriteCloser
	out  *os.File
}

// A JavaResult describes one operation of a JavaDriver.
type JavaResult struct {
	Start, End time.Duration // since the start of the first operation
	Value      int64         // for a write, 1 if it changed an edge
}

// javaOp is an operation as the driver reads it.
type javaOp struct {
	Kind, User, Label uint64
	Notes             [workload.PageSize]uint64
}

func newJavaOp(op workload.Op) javaOp {
	kinds := []workload.Kind{
		workload.FeedAndView, workload.OwnLikes, workload.Like, workload.Unlike, workload.React, workload.AuthorTotal,
		workload.Ranking,
	}
	j := javaOp{Kind: uint64(slices.Index(kinds, op.Kind)), User: op.Vertex, Label: uint64(op.Label)}
	copy(j.Notes[:], op.IDs)

	if op.Edge != (workload.Edge{}) {
		j.User = op.Edge.Src
		j.Notes[0] = op.Edge.Dst
	}
	return j
}

// SupportsJava reports whether a JavaDriver can make the calls of the named system.
func SupportsJava(name string) bool {
	kind, _, _ := strings.Cut(name, "+")
	if kind == "liana-unary" || kind == "liana-uuid" {
		return false
	}
	return !HasOption(name, "tls") && !HasOption(name, "linearizable") && !HasOption(name, "periods")
}

// StartJava starts a driver for the Liana system s. It uses the directory "java" beside that system's lianad, so the
// client is of the same build. The driver is killed when ctx ends, and must be closed.
func StartJava(ctx context.Context, s Server, callers int) (*JavaDriver, error) {
	server, ok := s.(*lianaServer)
	if !ok {
		server = s.(*Cluster).lianaServer
	}

	dir := filepath.Join(filepath.Dir(server.opts.Binary), "java")
	jar, err := filepath.EvalSymlinks(filepath.Join(dir, "client.jar"))
	if err != nil {
		return nil, fmt.Errorf("the Java driver is missing (run make -C cmd/lianabench build-java): %w", err)
	}
	cmd := exec.CommandContext(ctx, "java", "-cp", dir+string(filepath.ListSeparator)+jar,
		"io.github.lianadb.conformance.ExampleDriver", server.addr, strconv.Itoa(callers))
	return startJavaDriver(cmd)
}

func startJavaDriver(cmd *exec.Cmd) (*JavaDriver, error) {
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, driverOut, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	// The JVM writes to the pipe directly, so that its results stay out of error messages.
	defer func() { _ = driverOut.Close() }()
	cmd.Stdout = driverOut
	proc, err := startCommand(cmd, nil)
	if err != nil {
		_ = out.Close()
		return nil, err
	}
	return &JavaDriver{proc: proc, in: in, out: out}, nil
}

// PID returns the ID of the JVM's process.
func (d *JavaDriver) PID() int { return d.proc.pid() }

// Run lets the driver's callers execute the operations, and returns a result for each.
func (d *JavaDriver) Run(ops []workload.Op) ([]JavaResult, error) {
	records := make([]javaOp, len(ops))
	for i, op := range ops {
		records[i] = newJavaOp(op)
	}

	results := make([]JavaResult, len(ops))
	err := binary.Write(d.in, binary.BigEndian, int64(len(ops)))
	if err == nil {
		err = binary.Write(d.in, binary.BigEndian, records)
	}
	if err == nil {
		err = binary.Read(d.out, binary.BigEndian, results)
	}

	if err != nil {
		d.proc.kill() // This also waits for the rest of its output.
		return nil, fmt.Errorf("the Java driver has failed: %w: %s", err, d.proc.out)
	}
	return results, nil
}

// Close ends the JVM.
func (d *JavaDriver) Close() {
	d.proc.kill()
	_ = d.out.Close()
}
