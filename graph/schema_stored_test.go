package graph

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// storedSchemas returns the examples in testdata/schemas.txt by name. Releases have stored them, so none may change.
func storedSchemas(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile("testdata/schemas.txt")
	if err != nil {
		t.Fatal(err)
	}

	examples := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, stored, _ := strings.Cut(strings.TrimSpace(line), " ")
		examples[name] = stored
	}
	return examples
}

func mustDecodeSchema(t *testing.T, stored string) *Schema {
	t.Helper()
	s, err := DecodeSchema([]byte(stored))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// putEdited applies the YAML form of s to s, after replacing some of its text.
func putEdited(s *Schema, oldNew ...string) (*Schema, error) {
	file, err := ReadSchema([]byte(strings.NewReplacer(oldNew...).Replace(s.YAML())))
	if err != nil {
		return nil, err
	}
	return s.Successor(file)
}

func wantSchemaError(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, ErrSchema) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a schema error with %q", err, text)
	}
}

const (
	edgesKey    = "\nedges:\n"
	withNewEdge = edgesKey + "    - {name: block, from: user, to: user}\n"
)

func TestStoredSchemasKeepTheirBytes(t *testing.T) {
	for name, stored := range storedSchemas(t) {
		t.Run(name, func(t *testing.T) {
			s := mustDecodeSchema(t, stored)
			if got := string(s.Encode()); got != stored {
				t.Errorf("got  %s\nwant %s", got, stored)
			}

			restored := RestorePlaceholder().ForCluster("new").Restored(s, 1)
			if diff := restored.DiffByName(s); len(diff) > 0 {
				t.Errorf("a restore changes the schema: %q", diff)
			}
			if _, err := putEdited(s, edgesKey, withNewEdge); err != nil {
				t.Errorf("cannot add an edge type: %v", err)
			}
		})
	}
}

// firstLevelFields lists the stored fields that release 0.1 can decode. It never changes.
const firstLevelFields = `
	version names_since cluster awaits_restore restored_from restored_at retired vertices rankings edges
	retired.kind retired.vertex retired.id retired.name retired.to retired.version retired.dropped retired.became
	vertices.name vertices.id vertices.ids vertices.metrics
	metrics.name metrics.id metrics.min metrics.max metrics.derived metrics.periods
	derived.sum derived.over derived.weights
	periods.step periods.keep periods.utc_offset periods.since periods.pending_keep
	rankings.name rankings.count rankings.metric rankings.vertex rankings.window rankings.weights
	edges.name edges.id edges.from edges.to edges.inverse edges.symmetric edges.max_out_degree edges.labels
	edges.allowed_labels edges.ttl edges.conflicts edges.identity conflicts.by_time`

// visitStoredFields calls visit for each stored field of v and of its parts, also of those that v lacks.
func visitStoredFields(v reflect.Value, prefix string, visit func(string, reflect.StructField, reflect.Value)) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Slice:
		visitStoredFields(reflect.Zero(v.Type().Elem()), prefix, visit)
		if v.Kind() == reflect.Pointer {
			visitStoredFields(v.Elem(), prefix, visit)
			return
		}
		for _, element := range v.Seq2() {
			visitStoredFields(element, prefix, visit)
		}

	case reflect.Struct:
		for field, value := range v.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.Anonymous {
				visitStoredFields(value, prefix, visit)
			} else if name != "-" {
				visit(prefix+name, field, value)
				visitStoredFields(value, name+".", visit)
			}
		}
	}
}

func TestEverySchemaOptionHasItsLevelAndAnExample(t *testing.T) {
	released := strings.Fields(firstLevelFields)
	visitStoredFields(reflect.ValueOf(schemaDoc{}), "", func(name string, field reflect.StructField, _ reflect.Value) {
		level := levelOfField(field)
		if slices.Contains(released, name) != (level == FirstFeatureLevel) || level > CurrentFeatureLevel {
			t.Errorf("%s has level %d; a new field needs the tag `level:\"%d\"`", name, level, CurrentFeatureLevel)
		}
		if level > FirstFeatureLevel && !strings.HasSuffix(field.Tag.Get("json"), ",omitempty") {
			t.Errorf("%s needs omitempty, or it is stored below its level", name)
		}
	})

	isUsed := map[string]bool{}
	for _, stored := range storedSchemas(t) {
		doc := reflect.ValueOf(mustDecodeSchema(t, stored).source)
		visitStoredFields(doc, "", func(name string, _ reflect.StructField, value reflect.Value) {
			isUsed[name] = isUsed[name] || !value.IsZero()
		})
	}
	for name, used := range isUsed {
		if !used {
			t.Errorf("add a line that uses %s to testdata/schemas.txt", name)
		}
	}
}

func TestSchemaOfLaterLevelNamesIt(t *testing.T) {
	stored := fmt.Sprintf(`{"future":1,"format":%d,`, CurrentFeatureLevel+1) + string(DefaultSchema().Encode()[1:])
	_, err := DecodeSchema([]byte(stored))
	wantSchemaError(t, err, fmt.Sprintf("needs feature level %d", CurrentFeatureLevel+1))
}

func TestRulesApplyOnlyToNewDefinitions(t *testing.T) {
	examples := storedSchemas(t)
	for _, c := range []struct {
		example, fault string
		change, repair []string
	}{
		{"weights-in-window", "cannot be combined with weights", []string{"1d", "2d"}, []string{"window: 1d", ""}},
		{
			"ambiguous-sum", "rename one of them",
			[]string{"name: total", "name: sum"}, []string{"        - name: like", "        - name: old_likes"},
		},
	} {
		t.Run(c.example, func(t *testing.T) {
			s := mustDecodeSchema(t, examples[c.example])
			_, err := ParseSchema([]byte(s.YAML()))
			wantSchemaError(t, err, c.fault)
			_, err = putEdited(s, c.change...)
			wantSchemaError(t, err, c.fault)

			if same, err := putEdited(s); same != s {
				t.Errorf("the unchanged file changes the schema, with error %v", err)
			}

			repaired, err := putEdited(s, c.repair...)
			if err != nil {
				t.Fatal(err)
			}
			if err := repaired.CheckRules(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMeaningOfDefinitionsThatBreakRules(t *testing.T) {
	examples := storedSchemas(t)
	if d := mustDecodeSchema(t, examples["ambiguous-sum"]).DerivedCounters()[0]; d.Sum != 1 || d.SumMetric != 0 {
		t.Errorf("got %+v, want a sum of edges", d)
	}

	ranking := mustDecodeSchema(t, examples["weights-in-window"]).Rankings()[0]
	if err := ranking.CheckReadable(0); !errors.Is(err, ErrInvalid) {
		t.Errorf("got %v, want the ranking to refuse reads", err)
	}
}

// TestNoRuleReachesStoredSchemas stands for later releases, whose rules today's schemas may break.
func TestNoRuleReachesStoredSchemas(t *testing.T) {
	for _, oldNew := range [][2]string{
		{`"friend"`, `"Friend"`}, {`"ttl":"30d"`, `"ttl":"9999d"`}, {`"by_time":"7d"`, `"by_time":"1s"`},
		{`"keep":"90d"`, `"keep":"3000d"`}, {`"min":-5`, `"min":1`}, {`"up":2`, `"up":2000000`},
		{`["up","down"]`, `["up","down","up"]`}, {`"window":"7d"`, `"window":"36h"`},
	} {
		s := mustDecodeSchema(t, strings.Replace(storedSchemas(t)["every-option"], oldNew[0], oldNew[1], 1))
		if s.CheckRules() == nil {
			t.Errorf("%s breaks no rule", oldNew[1])
		}
		if _, err := putEdited(s, edgesKey, withNewEdge); err != nil {
			t.Errorf("with %s, cannot add an edge type: %v", oldNew[1], err)
		}
	}
}

func TestOutdatedFileChangesNothing(t *testing.T) {
	first := DefaultSchema()
	current, err := putEdited(first, "inverse: followed_by", "inverse: followed_by\n      ttl: 30d")
	if err != nil {
		t.Fatal(err)
	}

	saved := strings.Replace(first.YAML(), edgesKey, withNewEdge, 1)
	outdated, err := ReadSchema([]byte(saved))
	if err != nil {
		t.Fatal(err)
	}
	_, err = current.Successor(outdated)
	wantSchemaError(t, err, "the file is based on version 1, but the cluster has version 2")

	unversioned, err := ReadSchema([]byte(strings.TrimPrefix(saved, "version: 1\n")))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := current.Successor(unversioned); err != nil {
		t.Errorf("the remedy fails: %v", err)
	}
}

func TestLimitsOfSchemaFiles(t *testing.T) {
	var weights strings.Builder
	for i := range 30_000 {
		fmt.Fprintf(&weights, "l%d: 1, ", i)
	}
	bomb := "a0: &a0 [x, x]\n"
	for i := range 40 {
		bomb += fmt.Sprintf("a%d: &a%d [*a%d, *a%d]\n", i+1, i+1, i, i)
	}

	for text, want := range map[string]string{
		strings.Repeat("#", maxSchemaFileBytes+1):                "bytes (allowed: at most 1048576)",
		strings.Repeat("edges: []\n", 3000):                      "the mapping has 3000 keys",
		strings.Repeat("edges: []\n", 3):                         `line 2: mapping key "edges" already defined`,
		"rankings: [{weights: {" + weights.String() + "}}]":      "the mapping has 30000 keys",
		"edges: [" + strings.Repeat("{},", maxYAMLNodes) + "{}]": "too many keys and values",
		"edges: &self [*self]":                                   "too many keys and values",
		bomb:                                                     "too many keys and values",
	} {
		_, err := ReadSchema([]byte(text))
		wantSchemaError(t, err, want)
	}
}

func TestLargestStoredSchemaFitsInAFile(t *testing.T) {
	const storedLimit = 512 << 10

	// Short metrics grow the most in YAML, and have the most nodes.
	doc := schemaDoc{Edges: []edgeDoc{{Name: "e", ID: []uint32{1}, From: "v1", To: []string{"v1"}}}}
	for id := range uint32(370) {
		v := vertexDoc{Name: fmt.Sprint("v", id+1), ID: id + 1}
		for m := range uint32(maxMetrics) {
			v.Metrics = append(v.Metrics, metricDoc{Name: fmt.Sprintf("%c%d", 'a'+m/10, m%10), ID: m + 1})
		}
		doc.Vertices = append(doc.Vertices, v)
	}

	s := doc.mustBuild()
	if n := len(s.Encode()); n < storedLimit {
		t.Fatalf("the schema has only %d bytes", n)
	}
	if _, err := ReadSchema([]byte(s.YAML())); err != nil {
		t.Error(err)
	}
}
