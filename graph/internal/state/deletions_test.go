package state_test

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

func TestDeletionFormat(t *testing.T) {
	row := codec.DeletionRow(graph.Vertex{Type: 2, ID: 7}, 1_800_000_000_000_000)
	goldentest.Check(t, "deletions.txt", fmt.Appendf(nil, "deletion %x %x\n", row.Key, row.Value))
}
