package store

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
)

// Where nobody writes, old changes go as well: the leader sees that they are due, and rests then.
func TestAnIdleChangeLogIsTrimmed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, true, func(c *Config) { c.Shards, c.Retention = 1, graph.Retention{Age: time.Second} })
	w.add(w.edgeType("like"), 1, 2, 3)
	eventually(t, "the log is empty", func() bool {
		b, err := w.g.ChangeBounds(0)
		graphtest.Must(t, err)
		return b.Last > 0 && b.Floor == b.Last
	})
	v, err := w.g.viewOf(0)
	graphtest.Must(t, err)
	defer v.Release()
	if at := v.Retention.NextTrimTime(v.Position); at != counter.Never {
		t.Errorf("an empty log is looked at again at %d", at)
	}
}
