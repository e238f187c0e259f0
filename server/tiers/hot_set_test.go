package tiers

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

func TestHotSetFileFormat(t *testing.T) {
	const golden = "testdata/hot-set"
	likers := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 7}, Type: 1, Dir: graph.In}
	slot := graph.SlotOf(likers.Vertex)
	want := []cache.HotKey{
		{Key: cache.BitmapKey(slot, likers, 5000), Count: 9}, {Key: cache.CountsKey(slot, likers.Vertex), Count: 4},
	}
	f := HotSetFile{Path: golden, Keys: cache.NewTopK(64)}
	must(t, f.Load())
	if got := f.Keys.HotSet(10); !slices.Equal(got, want) {
		t.Errorf("loaded %v, want %v", got, want)
	}
	f.Path = filepath.Join(t.TempDir(), "hot-set")
	must(t, f.Load())
	must(t, f.save())
	goldentest.Check(t, "hot-set", f.saved)
	must(t, os.WriteFile(f.Path, f.saved[:5], 0o600))
	if f.Load() == nil {
		t.Error("Load accepted a truncated file")
	}
}
