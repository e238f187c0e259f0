package state

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// Reading ahead must not change which edits are applied before a malformed one, or when a command is reported.
func TestEditReaderMatchesDecodingOneAtATime(t *testing.T) {
	views := view.NewPublisher(0, pagecache.New(1<<20), new(view.Activity), nil)
	defer views.Close()

	var edits []graph.CounterEdit
	var indexes []int
	for i := range 2*pagecache.MaxWarmKeys + 3 {
		e := graph.CounterEdit{Counter: graph.CounterRef{Key: fmt.Sprint("key", i)}, Kind: counter.Add, Value: int64(i)}
		if i%5 == 0 {
			e.Counter = graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 1)}, Metric: 1}
		}
		// The ID of a call spans the boundaries between groups.
		e.ID = graph.WriteID{Request: fmt.Sprint("call", i/7), Ordinal: uint32(i % 7)}
		edits, indexes = append(edits, e), append(indexes, i)
	}
	whole := append(codec.EncodeEdits(edits, indexes)[1:], "excess"...)

	var r editReader
	for length := range len(whole) {
		body := whole[:length]
		d := wire.Decoder{Rest: body}
		n := d.Count()
		if got := r.start(body, views); got != n {
			t.Fatalf("%d bytes: got %d edits, want %d", length, got, n)
		}

		var id graph.WriteID
		for i := range n {
			codec.DecodeWriteID(&d, &id)
			rest := d.Rest
			codec.DecodeEdit(&d)
			if d.Err != nil {
				break
			}

			encoded := rest[:len(rest)-len(d.Rest)]
			if got := r.next(); got == nil || got.CounterEdit != edits[i] || string(got.encoded) != string(encoded) {
				t.Fatalf("%d bytes: edit %d is %+v, want %+v", length, i, got, edits[i])
			}
		}

		if e := r.next(); e != nil {
			t.Fatalf("%d bytes: got the additional edit %+v", length, e)
		}
		if got, want := r.finish(), d.Finish(); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("%d bytes: got error %v, want %v", length, got, want)
		}
	}
}
