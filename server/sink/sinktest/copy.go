// Package sinktest provides a Kafka broker and reference consumers for tests of the change sink.
// The consumers share no code with the sink, and follow only the rules in docs/changes.md.
package sinktest

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// EdgeKey identifies an edge. Vertices have the form "user:42".
type EdgeKey struct{ Src, Type, Dst string }

// Edge holds the data of an edge.
type Edge struct {
	Time       int64
	Properties map[string]string
	Labels     []string // in byte order
	ExpireAt   int64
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
			if inGot != inWant || a.Time != b.Time || !maps.Equal(a.Properties, b.Properties) ||
				!slices.Equal(a.Labels, b.Labels) || a.ExpireAt != b.ExpireAt {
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
	// Kinds and Causes count the applied events, and Duplicates counts the dropped ones.
	Kinds, Causes map[string]int
	Duplicates    int
	// OnEdge, if not nil, is called with each applied event of an edge.
	OnEdge func(cause string, e Edge)

	lastID        map[source]string
	edgeSource    map[EdgeKey]source
	counterSource map[string]source
	expireAt      map[string]int64 // by counter, in Unix microseconds; 0 for none
	// faults holds the first event since the last RESET that did not follow from the earlier ones.
	faults map[source]error
	hasGap map[source]bool // a GAP has followed the last RESET
	missed map[string]bool // the generations of which the consumer has missed events
}

type source struct{ partition, slot int }

// NewCopy returns an empty Copy.
func NewCopy() *Copy {
	return &Copy{
		Data:          NewData(),
		Kinds:         map[string]int{},
		Causes:        map[string]int{},
		lastID:        map[source]string{},
		edgeSource:    map[EdgeKey]source{},
		counterSource: map[string]source{},
		expireAt:      map[string]int64{},
		faults:        map[source]error{},
		hasGap:        map[source]bool{},
		missed:        map[string]bool{},
	}
}

type event struct {
	ID, Kind, Cause     string
	Slot                int
	LastSlot            int   `json:"last_slot"`
	CommitTime          int64 `json:"commit_time"`
	Src, Type, Dst      string
	Time                int64
	OldTime             int64 `json:"old_time"`
	Properties          map[string]string
	OldProperties       map[string]string `json:"old_properties"`
	Labels              []string
	OldLabels           []string `json:"old_labels"`
	Vertex, Metric, Key string
	BinaryKey           []byte `json:"binary_key"`
	Value, Delta        int64
	ExpireAt            int64 `json:"expire_at"`
	Deleted             bool
}

// Equal is like Data.Equal, but first returns the result of Err.
func (c *Copy) Equal(want Data) error {
	if err := c.Err(); err != nil {
		return err
	}
	return c.Data.Equal(want)
}

// ErrMissed means that a consumer has missed events, and that no RESET has followed.
var ErrMissed = errors.New("the consumer has missed events")

// Err returns an error if the consumer has noticed that its copy is not exact. That is the case if it
// has missed events, or if an event did not follow from the earlier ones, such as the deletion of a
// missing edge. A GAP event disables the second check until the next RESET.
func (c *Copy) Err() error {
	for _, id := range c.lastID {
		if len(c.missed) > 0 && c.missed[generationOf(id)] {
			return ErrMissed
		}
	}
	for _, err := range c.faults {
		return err
	}
	return nil
}

func generationOf(id string) string {
	generation, _, _ := strings.Cut(id, "-")
	return generation
}

// Apply applies one JSON event. It returns an error if the event is malformed.
func (c *Copy) Apply(partition int, value []byte) error {
	var e event
	if err := json.Unmarshal(value, &e); err != nil {
		return fmt.Errorf("%s: %w", value, err)
	}

	from := source{partition, e.Slot}
	consistent := true
	switch {
	case e.Kind == "RESET" || e.Kind == "GAP":
		c.startGeneration(partition, &e)
	case e.Kind == "SNAPSHOT_END" || e.Kind == "SLOTS_MOVED":
	case e.ID <= c.lastID[from]:
		c.Duplicates++
		return nil
	case e.CommitTime == 0 || e.Cause == "":
		return fmt.Errorf("%s: the event has no commit time or no cause", value)
	default:
		c.Causes[e.Cause]++
		if generationOf(e.ID) != generationOf(c.lastID[from]) { // No RESET or GAP came before the event.
			c.missed[generationOf(e.ID)] = true
		}
		c.lastID[from] = e.ID
		if e.Kind == "COUNTER_CHANGED" {
			consistent = c.applyCounter(from, &e)
		} else {
			consistent = c.applyEdge(from, &e) || e.Cause == "REPAIR"
		}
	}

	c.Kinds[e.Kind]++
	if !consistent && !c.hasGap[from] && c.faults[from] == nil {
		c.faults[from] = fmt.Errorf("%s: the event does not follow from the earlier ones", value)
	}
	return nil
}

func (c *Copy) startGeneration(partition int, e *event) {
	discard := map[source]bool{}
	for slot := e.Slot; slot <= e.LastSlot; slot++ {
		if s := (source{partition, slot}); e.ID > c.lastID[s] {
			c.lastID[s], discard[s] = e.ID, e.Kind == "RESET"
			c.hasGap[s] = e.Kind == "GAP"
		}
	}
	maps.DeleteFunc(c.faults, func(s source, _ error) bool { return discard[s] })
	maps.DeleteFunc(c.Edges, func(key EdgeKey, _ Edge) bool { return discard[c.edgeSource[key]] })
	maps.DeleteFunc(c.Counters, func(name string, _ int64) bool { return discard[c.counterSource[name]] })
}

func (c *Copy) applyEdge(from source, e *event) (consistent bool) {
	key := EdgeKey{e.Src, e.Type, e.Dst}
	old, existed := c.Edges[key]
	c.Edges[key], c.edgeSource[key] = Edge{e.Time, e.Properties, e.Labels, e.ExpireAt}, from
	if c.OnEdge != nil {
		c.OnEdge(e.Cause, c.Edges[key])
	}

	matches := existed && slices.Equal(old.Labels, e.OldLabels)
	switch e.Kind {
	case "EDGE_ADDED":
		return !existed
	case "EDGE_UPDATED":
		return matches && old.Time == e.OldTime && maps.Equal(old.Properties, e.OldProperties)
	}

	delete(c.Edges, key)
	if e.Cause == "EXPIRY" && (old.ExpireAt == 0 || old.ExpireAt > e.CommitTime) {
		return false
	}
	return matches && e.Kind == "EDGE_DELETED"
}

func (c *Copy) applyCounter(from source, e *event) (consistent bool) {
	name := e.Key + string(e.BinaryKey)
	if name == "" {
		name = e.Vertex + " " + e.Metric
	}
	old, existed := c.Counters[name]
	if c.hasExpired(name, e.CommitTime) {
		old = 0
	}
	c.Counters[name], c.counterSource[name], c.expireAt[name] = e.Value, from, e.ExpireAt
	if e.Deleted {
		delete(c.Counters, name)
	}

	// The steps by which a new derived counter has reached its first value have no events.
	isFirstDerived := !existed && e.Cause == "DERIVED"
	return isFirstDerived || e.Value == old+e.Delta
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
