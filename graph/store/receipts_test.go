package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

const receiptSchema = `vertices:
- {name: user, metrics: [{name: visits}]}
- {name: note, metrics: [{name: views}, {name: shares}]}
- {name: clip, metrics: [{name: plays}]}
edges:
- {name: like, from: user, to: note}
`

// A receipt stays until its vertex is deleted, or until its metric or vertex type is dropped.
func TestReceiptsAreErasedWithTheirOwners(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema([]byte(receiptSchema))
	graphtest.Must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, 1 })
	quota := &graph.Quota{Name: "q", Limit: 9, PeriodSeconds: 86400} // Its rows precede the receipts.
	want := map[graph.CounterRef]bool{}
	for id := range uint64(200) {
		want[graph.CounterRef{Key: fmt.Sprint("secret", id)}] = true
		for _, m := range [][2]int{{1, 1}, {2, 1}, {2, 2}, {3, 1}} {
			vertex := graph.Vertex{Type: graph.VertexType(m[0]), ID: id}
			want[graph.CounterRef{Vertex: vertex, Metric: graph.Metric(m[1])}] = true
		}
	}
	add := func(wantErr error) {
		t.Helper()
		var es []graph.CounterEdit
		for c := range want {
			es = append(es, graph.CounterEdit{Counter: c, Value: 1, Receipt: "import", Quota: quota})
		}
		results, _, err := storetest.IncrBy(t.Context(), node.Router(), es, "")
		graphtest.Must(t, err)
		for i, r := range results {
			if !errors.Is(r.Err, wantErr) || node.Counter(es[i].Counter) != 1 {
				t.Fatalf("%v: got %+v, want the error %v and the value 1", es[i].Counter, r, wantErr)
			}
		}
	}
	storedReceipts := func() (n int) {
		all := codec.DataSpan(&graph.ShardDescriptor{Last: graph.NumSlots - 1})
		graphtest.Must(t, kv.ForEach(node.WrittenState(), all,
			func(key, _ []byte) error {
				if bytes.HasSuffix(key, []byte("import")) && !bytes.Contains(key, []byte("secret")) {
					n++
				}
				return nil
			}))
		return n
	}
	add(nil)
	if got := exportAll(node, 1, snapshot.ExportQuery{Counters: true}).Counters; len(got) != len(want) {
		t.Errorf("exported %d counters, want %d", len(got), len(want))
	}
	node.SplitRandomShard(rand.New(rand.NewSource(1)), 1)
	node.Config.Owners, node.Config.Replicas = node.Store.Meta().Owners(), []uint32{0, 1}
	node.Reopen()
	add(graph.ErrConditionFailed)

	deleted := graph.Vertex{Type: 2, ID: 7}
	startJob(node, graph.VertexDelete, deleted)
	waitForVertexState(t, node, deleted, graph.VertexActive)
	maps.DeleteFunc(want, func(c graph.CounterRef, _ bool) bool { return c.Vertex == deleted })
	if got := storedReceipts(); got != len(want) {
		t.Errorf("got %d receipts after a vertex deletion, want %d", got, len(want))
	}

	drop := strings.NewReplacer("{name: views}, ", "", "- {name: clip, metrics: [{name: plays}]}\n", "")
	schema, err = graph.ParseSchema([]byte(drop.Replace(receiptSchema)))
	graphtest.Must(t, err)
	schema, err = node.Store.Meta().Schema().Successor(schema)
	graphtest.Must(t, err)
	node.Store.Meta().ObserveSchema(schema)
	maps.DeleteFunc(want, func(c graph.CounterRef, _ bool) bool {
		metricDropped := c.Vertex.Type == 2 && c.Metric == 1
		return c.Vertex.Type == 3 || metricDropped
	})
	poll.Until(t, "the receipts of dropped metrics are deleted",
		func() bool { return storedReceipts() == len(want) })
	add(graph.ErrConditionFailed)
	node.Check()
}
