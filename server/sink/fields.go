package sink

import (
	"encoding/json"
	"strconv"

	"github.com/lianadb/liana/graph"
)

// formatter converts changes to the fields of Redis stream entries, using the schema's names
// instead of numeric IDs.
type formatter struct{ *graph.Schema }

func kindName(k graph.ChangeKind) string {
	switch k {
	case graph.EdgeAdded:
		return "EDGE_ADDED"
	case graph.EdgeDeleted:
		return "EDGE_DELETED"
	case graph.EdgeUpdated:
		return "EDGE_UPDATED"
	case graph.CounterChanged:
		return "COUNTER_CHANGED"
	}
	return "SLOTS_MOVED"
}

func (n formatter) vertex(v graph.Vertex, stringID string) string {
	if n.StringIDs(v.Type) {
		return n.VertexTypeName(v.Type) + ":" + stringID
	}
	return n.VertexTypeName(v.Type) + ":" + strconv.FormatUint(v.ID, 10)
}

// fields returns alternating field names and values for c.
func (n formatter) fields(c *graph.Change) ([]any, error) {
	if err := n.Covers(c); err != nil {
		return nil, err
	}
	out := []any{"kind", kindName(c.Kind), "slot", int(c.Slot())}
	switch c.Kind {
	case graph.SlotsMoved:
		return append(out, "shard", uint64(c.Child)), nil
	case graph.CounterChanged:
		return n.appendCounter(out, c), nil
	}
	def, _ := n.EdgeTypeByID(c.List.Type)
	dst := graph.Vertex{Type: def.To, ID: c.Edge.Peer}
	out = append(out, "src", n.vertex(c.List.Vertex, c.StringID), "type", def.Name, "dst", n.vertex(dst, c.PeerStringID), "time", c.Edge.Time)
	if c.Kind == graph.EdgeUpdated {
		out = append(out, "old_time", c.OldTime)
	}
	props, err := graph.DecodeProps(c.Edge.Props)
	if err != nil || len(props) == 0 {
		return out, err
	}
	text, err := json.Marshal(props)
	return append(out, "properties", text), err
}

func (n formatter) appendCounter(out []any, c *graph.Change) []any {
	if c.Counter.Key != "" {
		out = append(out, "key", c.Counter.Key)
	} else {
		name := ""
		if def, ok := n.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric); ok {
			name = def.Name
		}
		out = append(out, "vertex", n.vertex(c.Counter.Vertex, c.StringID), "metric", name)
	}
	out = append(out, "value", c.Value)
	if c.Deleted {
		out = append(out, "deleted", 1)
	}
	if c.Expires {
		out = append(out, "expires", 1)
	}
	return out
}
