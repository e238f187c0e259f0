package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// Where nobody writes, old changes go as well: the leader sees that they are due, and rests then.
func TestAnIdleChangeLogIsTrimmed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, true, func(c *Config) { c.Shards, c.Retain = 1, graph.Retention{Age: time.Second} })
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

func FuzzRetained(f *testing.F) {
	r := codec.LogRetention{Bounds: graph.Retention{Entries: 5, Bytes: 6, Age: time.Second}, Written: 9, Marks: []codec.LogMark{{1, 2, 3}, {5, 2, 9}}}
	f.Add(r.Encode())
	f.Add([]byte{codec.RetainedVersion, 0, 0, 0})
	f.Fuzz(func(t *testing.T, row []byte) {
		r, err := codec.DecodeLogRetention(row)
		if err != nil {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Error(err)
			}
			return
		}
		again, err := codec.DecodeLogRetention(r.Encode())
		if err != nil || fmt.Sprint(again) != fmt.Sprint(r) {
			t.Fatalf("%+v came back as %+v, %v", r, again, err)
		}
	})
}
