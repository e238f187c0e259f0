package target

import (
	"context"
	"encoding/binary"
	"fmt"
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
type JavaDriver struct{ *pipedProcess }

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

	classPath, err := javaClassPath(filepath.Join(filepath.Dir(server.opts.Binary), "java"))
	if err != nil {
		return nil, fmt.Errorf("the Java driver is missing (run make -C cmd/lianabench build-java): %w", err)
	}
	cmd := exec.CommandContext(ctx, "java", "-cp", classPath,
		"io.github.lianadb.conformance.ExampleDriver", server.addr, strconv.Itoa(callers))
	return startJavaDriver(cmd)
}

// javaClassPath returns the classes in dir, followed by the jar to which its link client.jar points. That jar names
// its dependencies by relative paths.
func javaClassPath(dir string) (string, error) {
	jar, err := filepath.EvalSymlinks(filepath.Join(dir, "client.jar"))
	return dir + string(filepath.ListSeparator) + jar, err
}

func startJavaDriver(cmd *exec.Cmd) (*JavaDriver, error) {
	p, err := startPiped(cmd)
	if err != nil {
		return nil, err
	}
	return &JavaDriver{p}, nil
}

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
		return nil, d.fail("the Java driver", err)
	}
	return results, nil
}
