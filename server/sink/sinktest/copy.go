// Package sinktest provides a Kafka broker and a reference consumer for tests of the change sink.
// The consumer shares no code with the sink, and follows only the rules in docs/sinks.md.
package sinktest

import (
	"encoding/json"
	"fmt"
	"maps"
)

// EdgeKey identifies an edge. Vertices have the form "user:42".
type EdgeKey struct{ Src, Type, Dst string }

// Edge holds the data of an edge.
type Edge struct {
	Time       int64
	Properties map[string]string
}

// Data is a set of edges and counters. A counter's name is its key, or its vertex and metric, such
// as "note:7 views".
type Data struct {
	Edges    map[EdgeKey]Edge
	Counters map[string]int64
}

// NewData returns an empty Data.
func NewData() Data { return Data{map[EdgeKey]Edge{}, map[string]int64{}} }

// Count returns the number of edges of a type that end at dst, such as the likes of "note:7".
func (d Data) Count(edgeType, dst string) (n int) {
	for key := range d.Edges {
		if key.Type == edgeType && key.Dst == dst {
			n++
		}
	}
	return n
}

// Equal returns an error that describes one difference between d and want, or nil if there is none.
// A missing counter equals 0.
func (d Data) Equal(want Data) error {
	for _, side := range []Data{d, want} {
		for key := range side.Edges {
			a, inGot := d.Edges[key]
			b, inWant := want.Edges[key]
			if inGot != inWant || a.Time != b.Time || !maps.Equal(a.Properties, b.Properties) {
				return fmt.Errorf("edge %v is %v (exists: %t), want %v (exists: %t)", key, a, inGot, b, inWant)
			}
		}
		for name := range side.Counters {
			if d.Counters[name] != want.Counters[name] {
				return fmt.Errorf("counter %q is %d, want %d", name, d.Counters[name], want.Counters[name])
			}
		}
	}
	return nil
}

// Copy is the data that a consumer has rebuilt from events.
type Copy struct {
	Data
	// Kinds counts the applied events by kind, and Duplicates counts the dropped ones.
	Kinds      map[string]int
	Duplicates int

	lastID        map[source]string
	edgeSource    map[EdgeKey]source
	counterSource map[string]source
	expireAt      map[string]int64 // by counter, in Unix microseconds; 0 for none
}

type source struct{ partition, slot int }

// NewCopy returns an empty Copy.
func NewCopy() *Copy {
	return &Copy{
		Data: NewData(), Kinds: map[string]int{},
		lastID: map[source]string{}, edgeSource: map[EdgeKey]source{}, counterSource: map[string]source{},
		expireAt: map[string]int64{},
	}
}

type event struct {
	ID, Kind            string
	Slot                int
	LastSlot            int   `json:"last_slot"`
	CommitTime          int64 `json:"commit_time"`
	Src, Type, Dst      string
	Time                int64
	OldTime             int64 `json:"old_time"`
	Properties          map[string]string
	OldProperties       map[string]string `json:"old_properties"`
	Vertex, Metric, Key string
	BinaryKey           []byte `json:"binary_key"`
	Value, Delta        int64
	ExpireAt            int64 `json:"expire_at"`
	Deleted, Snapshot   bool
}

// Apply applies one JSON event. It returns an error if the event does not follow from the earlier
// ones, such as the deletion of a missing edge. After a GAP event, that check is disabled.
func (c *Copy) Apply(partition int, value []byte) error {
	var e event
	if err := json.Unmarshal(value, &e); err != nil {
		return fmt.Errorf("%s: %w", value, err)
	}
	from, consistent := source{partition, e.Slot}, true
	switch {
	case e.Kind == "RESET" || e.Kind == "GAP":
		c.startGeneration(partition, &e)
	case e.Kind == "SNAPSHOT_END" || e.Kind == "SLOTS_MOVED":
	case e.ID <= c.lastID[from]:
		c.Duplicates++
		return nil
	case c.lastID[from] == "" || e.CommitTime == 0:
		return fmt.Errorf("%s: the event has no commit time, or no RESET or GAP came before it", value)
	case e.Kind == "COUNTER_CHANGED":
		c.lastID[from], consistent = e.ID, c.applyCounter(from, &e)
	default:
		c.lastID[from], consistent = e.ID, c.applyEdge(from, &e)
	}
	c.Kinds[e.Kind]++
	if !consistent && c.Kinds["GAP"] == 0 {
		return fmt.Errorf("%s: the event does not follow from the earlier ones", value)
	}
	return nil
}

func (c *Copy) startGeneration(partition int, e *event) {
	discard := map[source]bool{}
	for slot := e.Slot; slot <= e.LastSlot; slot++ {
		if s := (source{partition, slot}); e.ID > c.lastID[s] {
			c.lastID[s], discard[s] = e.ID, e.Kind == "RESET"
		}
	}
	maps.DeleteFunc(c.Edges, func(key EdgeKey, _ Edge) bool { return discard[c.edgeSource[key]] })
	maps.DeleteFunc(c.Counters, func(name string, _ int64) bool { return discard[c.counterSource[name]] })
}

func (c *Copy) applyEdge(from source, e *event) (consistent bool) {
	key := EdgeKey{e.Src, e.Type, e.Dst}
	old, existed := c.Edges[key]
	c.Edges[key], c.edgeSource[key] = Edge{e.Time, e.Properties}, from
	switch e.Kind {
	case "EDGE_ADDED":
		return !existed
	case "EDGE_UPDATED":
		return existed && old.Time == e.OldTime && maps.Equal(old.Properties, e.OldProperties)
	}
	delete(c.Edges, key)
	return existed && e.Kind == "EDGE_DELETED"
}

func (c *Copy) applyCounter(from source, e *event) (consistent bool) {
	name := e.Key + string(e.BinaryKey)
	if name == "" {
		name = e.Vertex + " " + e.Metric
	}
	old := c.Counters[name]
	if c.hasExpired(name, e.CommitTime) {
		old = 0
	}
	c.Counters[name], c.counterSource[name], c.expireAt[name] = e.Value, from, e.ExpireAt
	if e.Deleted {
		delete(c.Counters, name)
	}
	return e.Value == old+e.Delta
}

// Expire deletes the counters that have expired at now, in Unix microseconds. A consumer must do
// this by itself, because expiration has no event.
func (c *Copy) Expire(now int64) {
	maps.DeleteFunc(c.Counters, func(name string, _ int64) bool { return c.hasExpired(name, now) })
}

func (c *Copy) hasExpired(name string, now int64) bool {
	at := c.expireAt[name]
	return at != 0 && at <= now
}
