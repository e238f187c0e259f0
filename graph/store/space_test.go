package store_test

import (
	"crypto/rand"
	"testing"

	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

func TestIdleReplicasDoNotKeepDeletedData(t *testing.T) {
	node := storetest.NewNode(t, false, nil)
	db := node.State
	commit := func(write func(kv.Batch) error) {
		b := db.NewBatch()
		defer b.Close()
		graphtest.Must(t, write(b))
		graphtest.Must(t, b.Commit(kv.NoSync))
	}
	// Write a row that belongs to no replica. The replicas' storage snapshots still keep it from being compacted.
	key, value := []byte("\xf0other"), make([]byte, 1<<20)
	rand.Read(value)
	commit(func(b kv.Batch) error { return b.Set(key, value) })
	like := node.EdgeType("like")
	node.Add(like, 1, 2, 1)
	commit(func(b kv.Batch) error { return b.Delete(key) })

	node.Store.Replicas.Space().RenewSnapshots(true)
	graphtest.Must(t, db.Compact(kv.Span{}))
	size, err := db.EstimateDiskUsage(kv.Span{})
	graphtest.Must(t, err)
	if size >= uint64(len(value)) {
		t.Errorf("the tables take %d bytes", size)
	}
	if !node.Has(like, 1, 2) {
		t.Error("the edge is missing from the new view")
	}
	if n := node.Store.Replicas.Space().DeletedBytes(); n != 0 {
		t.Errorf("%d bytes count as deleted after an insert", n)
	}
	node.Delete(like, 1, 2)
	if n := node.Store.Replicas.Space().DeletedBytes(); n != 2*16 {
		t.Errorf("%d bytes count as deleted, want 16 for each end of the edge", n)
	}
}
