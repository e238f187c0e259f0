package store_test

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// Where nobody writes, old changes go as well: the leader sees that they are due, and rests then.
func TestAnIdleChangeLogIsTrimmed(t *testing.T) {
	t.Parallel()
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.Retention = 1, graph.Retention{Age: time.Second} })
	w.Add(w.EdgeType("like"), 1, 2, 3)
	storetest.Eventually(t, "the log is empty", func() bool {
		b, err := w.Store.ChangeBounds(0)
		graphtest.Must(t, err)
		return b.Last > 0 && b.Floor == b.Last
	})
	v, err := w.Store.Replicas.View(0)
	graphtest.Must(t, err)
	defer v.Release()
	if at := v.Retention.NextTrimTime(v.Position); at != counter.Never {
		t.Errorf("an empty log is looked at again at %d", at)
	}
}
