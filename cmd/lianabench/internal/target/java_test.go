package target

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// startScript starts a shell script in place of the JVM.
func startScript(t *testing.T, script string, args ...string) *JavaDriver {
	t.Helper()
	d, err := startJavaDriver(exec.Command("sh", append([]string{"-c", script, "sh"}, args...)...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	return d
}

func TestJavaDriverExchangesFixedRecords(t *testing.T) {
	ops := []workload.Op{
		{Kind: workload.FeedAndView, Vertex: 5, IDs: []uint64{6, 7}},
		{Kind: workload.React, Vertex: 5, Edge: workload.Edge{Src: 5, Dst: 8}, Label: 3},
		{Kind: workload.AuthorTotal, Vertex: 5, Edge: workload.Edge{Src: 9}},
	}
	want, _ := binary.Append(nil, binary.BigEndian, int64(3))
	want, _ = binary.Append(want, binary.BigEndian, [][23]int64{{0, 5, 0, 6, 7}, {4, 5, 3, 8}, {5, 9}})

	input := filepath.Join(t.TempDir(), "input")
	output := filepath.Join(t.TempDir(), "output")
	reply, _ := binary.Append(nil, binary.BigEndian, []int64{0, 10, 77, 1, 11, 1, 2, 12, 0})
	if err := os.WriteFile(output, reply, 0o600); err != nil {
		t.Fatal(err)
	}

	results, err := startScript(t, `head -c 560 >"$1" && cat "$2"`, input, output).Run(ops)
	if want := []JavaResult{{0, 10, 77}, {1, 11, 1}, {2, 12, 0}}; err != nil || !slices.Equal(results, want) {
		t.Errorf("got %v and the error %v, want %v", results, err, want)
	}
	if got, _ := os.ReadFile(input); !slices.Equal(got, want) {
		t.Errorf("the driver got\n%x\nwant\n%x", got, want)
	}
}

func TestJavaDriverReportsItsError(t *testing.T) {
	_, err := startScript(t, "echo no leader >&2").Run([]workload.Op{{Kind: workload.Ranking}})
	if err == nil || !strings.Contains(err.Error(), "no leader") {
		t.Errorf("got %v, want the driver's message", err)
	}
}
