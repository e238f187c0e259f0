package data

import (
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestRankingTable(t *testing.T) {
	var out strings.Builder
	printRanking(&out, &lianav1.GetRankingResponse{Entries: []*lianav1.RankedVertex{
		{Vertex: &lianav1.Vertex{Type: "note", Id: "7"}, Count: 3},
	}})
	if got, want := out.String(), "RANK\tVERTEX\tCOUNT\n1\tnote:7\t3\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
