package data

import (
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestJobsShowKeyColumnOnlyWithKeys(t *testing.T) {
	for _, caller := range []string{"", "ops (k1)"} {
		var out strings.Builder
		printJobs(&out, &lianav1.ListJobsResponse{Vertices: []*lianav1.VertexJob{{}, {Caller: caller}}})
		hasColumn := strings.Contains(out.String(), "API KEY")
		if hasColumn != (caller != "") || !strings.Contains(out.String(), caller) {
			t.Errorf("caller %q:\n%s", caller, &out)
		}
	}
}
