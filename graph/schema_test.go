package graph_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

func TestSchemaSuccessor(t *testing.T) {
	parse := func(text string) *graph.Schema {
		s, err := graph.ParseSchema([]byte("version: 1\nvertices: [{name: a, id: 1}]\nedges: [" + text + "]\n"))
		graphtest.Must(t, err)
		return s
	}
	one, two := parse("{name: x, id: 1, from: a, to: a}"),
		parse("{name: x, id: 1, from: a, to: a}, {name: y, id: 2, from: a, to: a}")
	other := parse("{name: x, id: 1, from: a, to: a}, {name: z, id: 2, from: a, to: a}")
	current, err := one.Successor(two)
	graphtest.Must(t, err)
	if current.Version != 2 || two.Version != 1 {
		t.Errorf("got versions %d and %d, want 2 and 1", current.Version, two.Version)
	}
	for _, same := range []*graph.Schema{two, current} {
		if got, err := current.Successor(same); err != nil || got != current {
			t.Errorf("%v, %v", got, err)
		}
	}
	for _, stale := range []*graph.Schema{other, one} { // One renames a type, and the other drops it.
		if _, err := current.Successor(stale); !errors.Is(err, graph.ErrSchema) {
			t.Errorf("got %v, want the file of version 1 to be rejected", err)
		}
	}
}

func TestInvalidSchemasAreRejected(t *testing.T) {
	for i, text := range []string{
		"", "a: 1", "vertices: []",
		"vertices: [{name: user, id: 1}]\nedges: [{name: like, id: 1, from: user, to: note}]",
		"vertices: [{name: User, id: 1}]\nedges: [{name: like, id: 1, from: User, to: User}]",
		"vertices: [{name: user, id: 0}]\nedges: [{name: like, id: 1, from: user, to: user}]",
		"vertices: [{name: user, id: 1, colour: red}]\nedges: [{name: like, id: 1, from: user, to: user}]",
		"vertices: [{name: user, id: 1}, {name: user, id: 2}]\nedges: [{name: like, id: 1, from: user, to: user}]",
		"vertices: [{name: user, id: 1, ids: thick}]\nedges: [{name: like, id: 1, from: user, to: user}]",
		"vertices: [{name: user, id: 1, metrics: [{name: m, id: 65}]}]\nedges: [{name: like, id: 1, from: " +
			"user, to: user}]",
		"vertices: [{name: user, id: 1, metrics: [{name: m, id: 1, derived: {sum: like, over: like}}]}]\nedges: " +
			"[{name: like, id: 1, from: user, to: user}]",
	} {
		if _, err := graph.ParseSchema([]byte(text)); !errors.Is(err, graph.ErrSchema) {
			t.Errorf("schema %d: got %v, want ErrSchema", i, err)
		}
	}
	s, err := graph.ParseSchema([]byte(graph.DefaultSchema().YAML()))
	if err != nil || fmt.Sprint(s.YAML()) != graph.DefaultSchema().YAML() {
		t.Errorf("the default schema does not round-trip: %v", err)
	}
}

func TestStoredSchemaWithUnknownOptionIsRejected(t *testing.T) {
	stored := string(graph.DefaultSchema().Encode())
	for _, field := range []string{`"vertices":`, `"metrics":`, `"sum":`, `"inverse":`} {
		_, err := graph.DecodeSchema([]byte(strings.Replace(stored, field, `"future":1,`+field, 1)))
		if !errors.Is(err, graph.ErrSchema) || !strings.Contains(err.Error(), `unknown field "future"`) {
			t.Errorf("unknown option next to %s got %v, want an error that names it", field, err)
		}
	}
}
