package sink

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/fieldtest"
)

func sampleEvents(t *testing.T) []Event {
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
		{
			Kind: graph.EdgeDeleted, List: like.ForwardList(42), Edge: edgelist.Edge{Neighbor: 8},
			Cause: graph.CauseRepair,
		},
		{
			Kind: graph.EdgeUpdated, List: like.ForwardList(42), Edge: edgelist.Edge{Time: 6, Props: both},
			OldProps: heart,
		},
		{
			Kind: graph.EdgeDeleted, List: like.ForwardList(42), Edge: edgelist.Edge{Time: 6},
			OldProps: heart, Cause: graph.CauseExpiry,
		},
		{
			Kind: graph.EdgeDeleted, List: like.ForwardList(42), Edge: edgelist.Edge{Neighbor: 9, Time: 6},
			Cause: graph.CauseJob,
		},
	}
	s := sequencer{generation: 0x123}
	events := s.control(Reset, 0, &graph.ShardDescriptor{Last: 2047})
	for i, c := range changes {
		c.CommitTime = 1_700_000_000_000_000
		c.Slot = graph.SlotOf(c.List.Vertex)
		if c.Kind == graph.CounterChanged {
			c.Slot = c.Counter.Slot()
		}
		e := s.next(kindOf(c.Kind), graph.Position(i+1), c.Slot)
		if err := e.describe(schema, &c); err != nil {
			t.Fatal(err)
		}
		events = append(events, e)
	}
	return events
}

// A consumer of a sink learns as much about a change as a caller of Watch.
func TestEventsHaveAllFieldsOfChanges(t *testing.T) {
	exemptions := map[string]string{
		"position":       "The ID of an event contains it.",
		"counter.period": "A change is always that of a total.",
	}
	published := map[string]bool{}
	for _, e := range sampleEvents(t) {
		text, _ := json.Marshal(e)
		var fields map[string]any
		if err := json.Unmarshal(text, &fields); err != nil {
			t.Fatal(err)
		}
		for name, value := range fields {
			if value != 0.0 && value != "" {
				published[name] = true
			}
		}
	}
	// An event is flat, and has each vertex in one field.
	flatten := strings.NewReplacer("edge.", "", "counter.", "", ".type", "", ".id", "")
	for _, path := range fieldtest.Paths(new(pb.Change).ProtoReflect().Descriptor()) {
		if published[flatten.Replace(path)] {
			continue
		}
		if exemptions[path] == "" {
			t.Errorf("no event has the field %s; add it to Event and sampleEvents, or exempt it", path)
		}
		delete(exemptions, path)
	}
	for path := range exemptions {
		t.Errorf("the exemption of %s is not needed", path)
	}
}

// Consumers depend on the format of events, and later versions must read stored checkpoints.
func TestFormats(t *testing.T) {
	events := sampleEvents(t)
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
