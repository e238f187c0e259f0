package store_test

import (
	"testing"

	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

func TestReplayedWritesAreNotLoad(t *testing.T) {
	node := &storetest.Node{
		T: t, Dir: t.TempDir(), StoreDir: "/", FS: pebbletest.NewCrashFS(),
		Config: store.Config{PageKey: graphtest.PageKey},
	}
	node.Open()
	t.Cleanup(node.Close)

	like := node.EdgeType("like")
	addLikes := func(first uint64) {
		for user := range uint64(500) {
			node.Add(like, first+user, 7, 0)
		}
	}
	addLikes(1)

	// After a clean stop, there would be nothing to replay.
	fs := node.FS.PowerLoss(1, 0)
	node.Close()
	node.FS = fs
	node.Open()
	if hot := node.Store.TakeHotKeys(); len(hot) > 0 {
		t.Errorf("after a restart, TakeHotKeys = %+v, want none", hot)
	}

	addLikes(1000)
	if hot := node.Store.TakeHotKeys(); len(hot) == 0 {
		t.Error("TakeHotKeys omits new writes")
	}
}
