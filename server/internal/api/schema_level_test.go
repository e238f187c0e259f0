package api

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
)

// shardsAtLevel is a cluster in which all types either have data or have none.
type shardsAtLevel struct {
	schemaSyncer
	level   uint32
	hasData bool
}

func (s shardsAtLevel) FeatureLevel() uint32 { return s.level }

func (s shardsAtLevel) MayLoseData(context.Context, *graph.Schema) (bool, error) {
	return s.hasData, nil
}

func TestNewDerivedCounterNeedsItsLevel(t *testing.T) {
	const last = "over: published\n"
	current := graph.DefaultSchema()
	successor := func(sum string) *graph.Schema {
		text := strings.Replace(current.YAML(), last,
			last+"        - {name: added, derived: {sum: "+sum+", over: published}}\n", 1)
		file, err := graph.ReadSchema([]byte(text + "    - {name: share, from: user, to: note}\n"))
		if err != nil {
			t.Fatal(err)
		}
		next, err := current.Successor(file)
		if err != nil {
			t.Fatal(err)
		}
		return next
	}

	old := adminService{schemas: shardsAtLevel{level: graph.FirstFeatureLevel}}
	if _, err := old.markNewCounters(current, successor("favorite")); !errors.Is(err, graph.ErrSchema) {
		t.Errorf("a sum of existing edges at the first level: got %v, want ErrSchema", err)
	}
	if next, err := old.markNewCounters(current, successor("share")); err != nil || next.IsUnfinished() {
		t.Errorf("a sum of a new type at the first level: got error %v, or an incomplete counter", err)
	}

	raised := adminService{schemas: shardsAtLevel{level: graph.IncompleteCountersLevel}}
	if next, err := raised.markNewCounters(current, successor("favorite")); err != nil || !next.IsUnfinished() {
		t.Errorf("a sum of existing edges: got error %v, or no incomplete counter", err)
	}
}

func TestBulkLoadOfDerivedCounterNeedsItsLevel(t *testing.T) {
	schema := graph.DefaultSchema()
	for _, c := range []struct {
		edgeType string
		shards   shardsAtLevel
		want     int
		wantErr  error
	}{
		{"like", shardsAtLevel{level: graph.FirstFeatureLevel, hasData: true}, 0, graph.ErrLoadRejected},
		{"like", shardsAtLevel{level: graph.FirstFeatureLevel}, 0, nil},
		{"follow", shardsAtLevel{level: graph.FirstFeatureLevel, hasData: true}, 0, nil},
		{"published", shardsAtLevel{level: graph.IncompleteCountersLevel, hasData: true}, 1, nil},
	} {
		def, _ := schema.EdgeType(c.edgeType)
		s := uploadService{schemas: c.shards}
		got, err := s.recomputedByLoad(t.Context(), schema, []graph.EdgeType{def.ID})
		if len(got) != c.want || !errors.Is(err, c.wantErr) {
			t.Errorf("%+v: got %d counters and error %v", c, len(got), err)
		}
	}
}
