package store_test

import (
	"testing"

	"github.com/lianadb/liana/graph/storetest"
)

func TestReplayedWritesAreNotLoad(t *testing.T) {
	node := storetest.NewNode(t, false, nil)
	like := node.EdgeType("like")
	addLikes := func(first uint64) {
		for user := range uint64(200) {
			node.Add(like, first+user, 7, 0)
		}
	}
	addLikes(1)

	node.Reopen()
	if hot := node.Store.TakeHotKeys(); len(hot) > 0 {
		t.Errorf("after a restart, TakeHotKeys = %+v, want none", hot)
	}

	addLikes(1000)
	if hot := node.Store.TakeHotKeys(); len(hot) == 0 {
		t.Error("TakeHotKeys omits new writes")
	}
}
