package graph_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

const (
	followLine = "- {name: follow, from: user, to: user}\n"
	baseSchema = `vertices:
- {name: user, metrics: [{name: total, derived: {sum: like, over: wrote}}]}
- {name: note, metrics: [{name: views}]}
- {name: clip}
edges:
- {name: like, from: user, to: [note, clip], inverse: liked_by}
- {name: wrote, from: user, to: [clip, note]}
` + followLine
)

func editedSchema(oldNew ...string) (*graph.Schema, error) {
	return graph.ParseSchema([]byte(strings.NewReplacer(oldNew...).Replace(baseSchema)))
}

func schemaFile(t *testing.T, oldNew ...string) *graph.Schema {
	t.Helper()
	s, err := editedSchema(oldNew...)
	graphtest.Must(t, err)
	return s
}

// applyFile returns the successor of s after a trip through its stored form.
func applyFile(t *testing.T, s *graph.Schema, oldNew ...string) *graph.Schema {
	t.Helper()
	next, err := s.Successor(schemaFile(t, oldNew...))
	graphtest.Must(t, err)
	next, err = graph.DecodeSchema(next.Encode())
	graphtest.Must(t, err)
	return next
}

func TestSchemaDiffAndRoundTrip(t *testing.T) {
	for want, edits := range map[string][]string{
		"":                                  {followLine, "", "edges:\n", "edges:\n" + followLine},
		"+ add vertex type tag: ids string": {"vertices:", "vertices:\n- {name: tag, ids: string}"},
		"+ add edge type follow (to note): from user": {"to: user", "to: [user, note]"},
		"~ rename edge type follow (to user) -> fan":  {"follow", "fan, renamed_from: follow"},
		"~ rename edge type follow (to user) -> sub":  {"follow", "sub, id: 3"},
		"~ rename vertex type user -> member": {
			"name: user", "name: member, renamed_from: user", "user", "member",
		},
		"~ rename metric note.views -> seen":                             {"views", "seen, renamed_from: views"},
		"~ change metric note.views: max unset -> 9":                     {"views", "views, max: 9"},
		"+ add metric note.seen; - drop metric note.views":               {"views", "seen"},
		"~ recompute metric user.total; - drop edge type like (to clip)": {"[note, clip]", "note"},
	} {
		base := schemaFile(t)
		next := applyFile(t, base, edits...)
		if got := strings.Join(next.Diff(base), "; "); got != want {
			t.Errorf("got diff %q, want %q", got, want)
		}
		shown, err := graph.ParseSchema([]byte(next.YAML()))
		graphtest.Must(t, err)
		for _, file := range []*graph.Schema{shown, schemaFile(t, edits...)} {
			if again, err := next.Successor(file); again != next {
				t.Errorf("%s: applying the schema again changed it (error %v)", want, err)
			}
		}
	}
}

func TestSchemaErrorsNameTheProblem(t *testing.T) {
	for want, edits := range map[string][]string{
		`line 4: vertices[2]: unknown key "color" (allowed: name, renamed_from, id, ids, metrics)`: {
			"name: clip", "name: clip, color: red",
		},
		"to: must be a single value or a list": {"to: user",
			"to: {a: b}"},
		"metrics: must be a list": {"[{name: views}]",
			"views"},
		"must be a mapping (allowed keys: sum, over, weights)": {
			"{sum: like, over: wrote}", "true",
		},
		"max_out_degree: must be a positive": {
			"follow", "follow, max_out_degree: 1.5",
		},
		"symmetric edge type cannot have a limit": {
			"follow", "pal, symmetric: true, max_out_degree: 5",
		},
		"note must stay first": {
			"[note, clip]", "[clip, note]",
		},
		"listed twice": {
			"[note, clip]", "[note, note]",
		},
		`has no type or metric named "folow"`: {
			"follow", "fan, renamed_from: folow",
		},
		`the name "wrote" is in use`: {
			followLine, "", "name: wrote", "name: wrote, renamed_from: follow",
		},
		"two declarations": {
			"{name: views}", "{name: views}, {name: seen, renamed_from: views}",
		},
		"cannot change from 3 to 9": {"follow",
			"follow, id: 9"},
		"edges[like].inverse": {"liked_by",
			"follow"},
		`must keep its "sum" and "over"`: {
			"sum: like, over: wrote", "sum: wrote, over: like",
		},
		"based on version 7": {followLine,
			"version: 7"},
		"exactly one YAML document": {
			followLine, "---\n" + followLine,
		},
	} {
		file, err := editedSchema(edits...)
		if err == nil {
			_, err = schemaFile(t).Successor(file)
		}
		if !errors.Is(err, graph.ErrSchema) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestDroppedIDsAreNotReused(t *testing.T) {
	dropped := applyFile(t, schemaFile(t), followLine, "", "[note, clip]", "clip")
	like, _ := dropped.EdgeType("like")
	if !like.HasVariant(1) || like.HasVariant(3) || !dropped.ChangesDefaultDestination(schemaFile(t)) {
		t.Error("like does not remember its dropped first variant")
	}
	for _, name := range []string{"follow", "follow, id: 3"} {
		s := applyFile(t, dropped, "follow", name, "[note, clip]", "clip")
		def, _ := s.EdgeType("follow")
		if def.ID != 6 || s.EdgeNameByIdentity(identity(schemaFile(t), "follow")) != "" ||
			s.EdgeNameByIdentity(identity(schemaFile(t), "like")) != "like" {
			t.Errorf("the new follow type continues the dropped one: %s", s.Encode())
		}
	}
}

func TestSwitchOfIDsRecreatesTypes(t *testing.T) {
	base := schemaFile(t)
	for _, name := range []string{"user", "note", "clip"} {
		edit := []string{"name: " + name, "name: " + name + ", ids: string"}
		next := applyFile(t, base, edit...)
		old, _ := base.VertexType(name)
		now, _ := next.VertexType(name)
		if !next.VertexTypeDropped(old) || !next.StringIDs(now) || next.ChangesDefaultDestination(base) {
			t.Errorf("%s was not recreated in place: %s", name, next.Encode())
		}
		for _, e := range base.EdgeTypes() {
			if want := e.From == old || e.To == old; next.EdgeTypeDropped(e.ID) != want {
				t.Errorf("%s: variant %d of %s: want dropped = %v", name, e.ID, e.Name, want)
			}
		}
		if again, err := next.Successor(schemaFile(t, edit...)); again != next {
			t.Errorf("%s: applying the schema again changed it (error %v)", name, err)
		}
	}
}

func TestRecomputedMetricIsNotReportedAsDropped(t *testing.T) {
	base := schemaFile(t)
	got := strings.Join(applyFile(t, base, "[note, clip]", "note").DroppedSince(base.Version), "; ")
	if want := "the old values of metric user.total; edge type like (to clip)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
