package graph

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

func schemaWithOptions(options string) (*Schema, error) {
	return ParseSchema([]byte("{vertices: [{name: user}, {name: note}], edges: [" +
		"{name: e, from: user, to: note, " + options + "}, {name: follow, from: user, to: user}]}"))
}

func mustSchemaWithOptions(t *testing.T, options string) *Schema {
	t.Helper()
	s, err := schemaWithOptions(options)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestEdgeOptionsSurviveEncoding(t *testing.T) {
	s := mustSchemaWithOptions(t, "labels: one, allowed_labels: [1, up], ttl: 90m, conflicts: {by_time: 168h}")
	stored, storedErr := DecodeSchema(s.Encode())
	shown, shownErr := ParseSchema([]byte(s.YAML()))
	if err := errors.Join(storedErr, shownErr); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Schema{stored, shown} {
		if e, _ := s.EdgeType("e"); e.Labels != OneLabel || !slices.Equal(e.AllowedLabels, []string{"1", "up"}) ||
			e.TTL != 90*time.Minute || e.ConflictWindow != 7*day {
			t.Errorf("options = %+v", e.EdgeOptions)
		}
	}
}

func TestInvalidEdgeOptions(t *testing.T) {
	for options, want := range map[string]string{
		"labels: some":                                "edges[e].labels",
		"labels: one, allowed_labels: [a, b, a]":      "edges[e].allowed_labels",
		"allowed_labels: [a]":                         "edges[e].allowed_labels",
		`labels: one, allowed_labels: [""]`:           "edges[e].allowed_labels",
		"ttl: 5":                                      "edges[e].ttl",
		"ttl: 0s":                                     "edges[e].ttl",
		"ttl: 4000000000d":                            "edges[e].ttl",
		"conflicts: {}":                               "edges[e].conflicts.by_time",
		"conflicts: {by_time: 59s}":                   "edges[e].conflicts.by_time",
		"conflicts: {by_time: 1h}, labels: many":      "edges[e].conflicts",
		"conflicts: {by_time: 1h}, max_out_degree: 5": "edges[e].conflicts",
	} {
		if _, err := schemaWithOptions(options); !errors.Is(err, ErrSchema) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want one about %s", options, err, want)
		}
	}
}

func TestLabelModeOnlyWidens(t *testing.T) {
	modes := []string{"inverse: back", "labels: one", "labels: many"}
	for i, from := range modes {
		for j, to := range modes {
			_, err := mustSchemaWithOptions(t, from).Successor(mustSchemaWithOptions(t, to))
			if err == nil != (j >= i) {
				t.Errorf("change from %q to %q: error = %v", from, to, err)
			}
		}
	}
}

func TestMutationsAreCheckedAgainstEdgeOptions(t *testing.T) {
	const byTime = "labels: one, conflicts: {by_time: 1h}"
	labels := func(labels ...string) Attributes { return Attributes{Labels: labels} }
	for _, c := range []struct {
		options string
		m       Mutation
		a       Attributes
		field   string // of the error, or "" if the mutation is valid
	}{
		{"ttl: 1h", Mutation{Op: OpAdd}, labels("a"), "labels"},
		{"labels: one", Mutation{Op: OpAdd}, labels("a", "a"), ""},
		{"labels: one", Mutation{Op: OpAdd}, labels("a", "b"), "labels"},
		{"labels: one", Mutation{Op: OpAdd}, labels(strings.Repeat("a", MaxLabelBytes+1)), "labels"},
		{"labels: one", Mutation{Op: OpAdd}, labels("\xff"), "labels"},
		{"labels: many", Mutation{Op: OpAdd}, labels(strings.Split("abcdefghijklmnopq", "")...), "labels"},
		{"labels: many", Mutation{Op: OpToggle}, labels("a", "b"), "labels"},
		{"labels: many, allowed_labels: a", Mutation{Op: OpAdd}, labels("a", "b"), "labels"},
		{"labels: many, allowed_labels: a", Mutation{Op: OpDelete}, labels("b"), ""},
		{"labels: one", Mutation{Op: OpAdd}, Attributes{
			Labels: []string{"abcde"}, Properties: map[string]string{"k": strings.Repeat("v", MaxProps-5)},
		}, "properties"},
		{"ttl: 1h", Mutation{Op: OpAdd}, Attributes{ExpireAt: 1_700_000_000}, "expire_at"},
		{"ttl: 1h", Mutation{Op: OpAdd, Time: StartOf1971}, Attributes{ExpireAt: StartOf1971}, "expire_at"},
		{"ttl: 1h", Mutation{Op: OpAdd, Conditions: []Condition{{Type: 1}}}, labels(), ""},
		{"ttl: 1h", Mutation{Op: OpAdd, Conditions: []Condition{{Type: 1, Reverse: true}}}, labels(), "conditions"},
		{"ttl: 1h", Mutation{Op: OpAdd, Conditions: []Condition{{Type: 2}}}, labels(), "conditions"},
		{byTime, Mutation{Op: OpToggle}, labels(), "type"},
		{byTime, Mutation{Op: OpDelete}, labels("a"), "labels"},
		{byTime, Mutation{Op: OpDelete, Time: -1}, labels(), "time"},
		{byTime, Mutation{Op: OpAdd, Conditions: []Condition{{Type: 1}}}, labels(), "conditions"},
		{byTime, Mutation{Op: OpUpdate}, labels(), "type"},
		{byTime, Mutation{Op: OpUpdate, Keep: FieldTime}, labels(), "type"},
		{byTime, Mutation{Op: OpAdd, Quota: &Quota{Name: "q", Limit: 1, PeriodSeconds: 1}}, labels(), "quota"},
	} {
		var err error
		if c.m.Props, err = c.a.Encode(); err == nil {
			c.m.Type = 1
			validator := WriteValidator{schema: mustSchemaWithOptions(t, c.options), now: 2 * StartOf1971}
			err = validator.ValidateMutation(c.m)
		}
		invalid, ok := errors.AsType[*InvalidError](err)
		wrongField := ok && invalid.Field != c.field
		if ok != (c.field != "") || wrongField {
			t.Errorf("%s: operation %d with %+v: error = %v, want field %q", c.options, c.m.Op, c.a, err, c.field)
		}
	}
}
