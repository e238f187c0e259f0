package data

import (
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// A later page of a list can need columns that the first one lacks.
func TestEdgeTableRepeatsHeaderForNewColumns(t *testing.T) {
	var out strings.Builder
	var table edgeTable
	for _, labels := range [][]string{nil, nil, {"a"}, nil} {
		table.print(&out, &lianav1.Edge{Labels: labels})
	}
	if text := out.String(); strings.Count(text, "SRC") != 2 || !strings.HasSuffix(text, "Z\t-\t\n") {
		t.Errorf("got\n%s", text)
	}
}
