package sink

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Consumers depend on the format of events, and later versions must read stored checkpoints.
func TestFormats(t *testing.T) {
	schema := graph.DefaultSchema()
	like, _ := schema.EdgeType("like")
	views, _ := schema.Metric(like.To, "views")
	props, _ := graph.EncodeProps(map[string]string{"emoji": "heart"})
	oldProps, _ := graph.EncodeProps(map[string]string{"emoji": "star"})
	heart, _ := graph.Attributes{Labels: []string{"heart"}}.Encode()
	both, _ := graph.Attributes{Labels: []string{"fire", "heart"}, ExpireAt: 1_700_000_000_000_000}.Encode()
	changes := []graph.Change{
		{Kind: graph.EdgeAdded, List: like.ForwardList(42), Edge: edgelist.Edge{Neighbor: 7, Time: 5, Props: oldProps}},
		{
			Kind: graph.EdgeUpdated, List: like.ForwardList(42),
			Edge: edgelist.Edge{Neighbor: 7, Time: 6, Props: props}, OldTime: 5, OldProps: oldProps,
		},
		{Kind: graph.EdgeDeleted, List: like.ForwardList(42), Edge: edgelist.Edge{Neighbor: 7, Time: 6}},
		{
			Kind:    graph.CounterChanged,
			Counter: graph.CounterRef{Vertex: graph.Vertex{Type: like.To, ID: 7}, Metric: views.ID}, Value: 3, Delta: 1,
		},
		{Kind: graph.CounterChanged, Counter: graph.CounterRef{Key: "visits"}, Delta: -2, Deleted: true},
		{
			Kind: graph.CounterChanged, Counter: graph.CounterRef{Key: "\xff"}, Value: 1, Delta: 1,
			ExpireAt: 1_800_000_000_000_000,
		},
		{Kind: graph.EdgeDeleted, List: like.ForwardList(42), Edge: edgelist.Edge{Neighbor: 8}, Repair: true},
		{
			Kind: graph.EdgeUpdated, List: like.ForwardList(42), Edge: edgelist.Edge{Time: 6, Props: both},
			OldProps: heart,
		},
		{
			Kind: graph.EdgeDeleted, List: like.ForwardList(42), Edge: edgelist.Edge{Time: 6},
			OldProps: heart, Expired: true,
		},
	}
	s := sequencer{timeline: 0xabc, generation: 0x123}
	events := s.control(Reset, 0, &graph.ShardDescriptor{Last: 2047})
	for i, c := range changes {
		c.CommitTime = 1_700_000_000_000_000
		if c.Slot = graph.SlotOf(c.List.Vertex); c.Kind == graph.CounterChanged {
			c.Slot = c.Counter.Slot()
		}
		e := s.next(kindOf(c.Kind), graph.Position(i+1), c.Slot)
		if err := e.describe(schema, &c); err != nil {
			t.Fatal(err)
		}
		events = append(events, e)
	}
	datadriven.RunTest(t, "testdata/formats.txt", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd == "checkpoint" {
			c, err := DecodeCheckpoint([]byte(d.Input))
			if err != nil {
				return err.Error()
			}
			return fmt.Sprintf("%+v\n%s", c, c.Encode())
		}
		var out strings.Builder
		for _, e := range events {
			text, _ := json.Marshal(e)
			fmt.Fprintf(&out, "%q %s\n", e.OrderingKey(), text)
		}
		return out.String()
	})
}
