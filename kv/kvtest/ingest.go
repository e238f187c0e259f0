package kvtest

import (
	"testing"

	"github.com/lianadb/liana/kv"
)

func testIngest(t *testing.T, open New) {
	row := func(key string) kv.Row { return kv.Row{Key: []byte(key), Value: []byte("ingested")} }
	runCases(t, open, map[string]func(*testing.T, kv.Store){
		"IsOrderedWithBatches": func(t *testing.T, s kv.Store) {
			set(t, s, "a", "old", "b", "old")
			snap, err := s.NewSnapshot()
			must(t, err)
			defer snap.Close()

			must(t, s.Ingest(nil))
			must(t, s.Ingest([]kv.Row{row("a"), row("c")}))
			set(t, s, "c", "new")

			wantGet(t, s, "a", "ingested")
			wantGet(t, s, "b", "old")
			wantGet(t, s, "c", "new")
			wantGet(t, snap, "a", "old")
		},
		"RejectsUnsortedRows": func(t *testing.T, s kv.Store) {
			if s.Ingest([]kv.Row{row("b"), row("a")}) == nil {
				t.Error("Ingest accepted unsorted rows")
			}
			wantGet(t, s, "b", absent)
		},
	})
}
