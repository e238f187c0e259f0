package scenario

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// tinyMatrix returns the arguments for the least data and the shortest turns.
func tinyMatrix(t *testing.T, args ...string) []string {
	t.Helper()
	requireRedis(t)
	return append([]string{
		"matrix", "--lianad", lianadBinary(t), "--scale", "0.001", "--rounds", "1", "--duration", "5ms",
	}, args...)
}

func TestMatrixAgreesInEveryCell(t *testing.T) {
	r := runCommand(t, tinyMatrix(t, "--skip", "/(python|java|typescript)")...)

	var interfaces []string
	for i, row := range r.Matrix {
		interfaces = append(interfaces, row.Interface)

		if row.CheckedRows == 0 {
			t.Errorf("the systems have agreed only on empty answers: %+v", row)
		}
		if len(row.LianaPerRound) != 1 || row.Ratio.Median != row.LianaPerRound[0]/row.PeerPerRound[0] {
			t.Errorf("the ratio does not follow from one round: %+v", row)
		}
		if row.ServerResident == 0 || (row.CommandResident > 0) != (row.Interface == "CLI") {
			t.Errorf("got the wrong kinds of memory: %+v", row)
		}
		if i > 0 && row.Ratio.Median > r.Matrix[i-1].Ratio.Median {
			t.Errorf("a better row precedes %+v", row)
		}
	}

	slices.Sort(interfaces)
	want := []string{"CLI", "Go", "JSON", "Redis protocol", "Redis streams"}
	if got := slices.Compact(interfaces); !slices.Equal(got, want) {
		t.Errorf("got the interfaces %q, want %q", got, want)
	}
}

// The tests have no drivers beside their lianad, so the cell of Python fails. It precedes the others.
func TestMatrixWithTLSAndShardsOutlivesFailedCell(t *testing.T) {
	root := NewRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetArgs(tinyMatrix(t, "--tls", "--shards", "3", "--hidden-users", "3", "-q", "--work-dir", publicTempDir(t),
		"--cells", "python/20 |^watch|^get/.*/1 command|table/cli/20 "))
	if err := root.ExecuteContext(t.Context()); err == nil {
		t.Error("the command has succeeded")
	}

	for _, want := range []string{
		"|---|\n| List | Python | 20 integers | failed |", "make -C cmd/lianabench build-drivers",
		"| Watch | Go |", "| Watch | JSON |", "| GET | Redis protocol |", "| List as a table | CLI |",
		"3 initial shards", "TLS for clients",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &out)
		}
	}
	if n := strings.Count(out.String(), "| failed |"); n != 1 {
		t.Errorf("%d cells have failed, want 1:\n%s", n, &out)
	}
}
