package redissink

import (
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/lianadb/liana/server/sink"
)

// Package sink checks that its golden events contain every field of a change in the API.
func TestEntriesHaveAllFieldsOfEvents(t *testing.T) {
	golden, err := os.ReadFile("../testdata/formats.txt")
	if err != nil {
		t.Fatal(err)
	}
	events := regexp.MustCompile(`\{"id":.*`).FindAll(golden, -1)
	if len(events) == 0 {
		t.Fatal("the golden file has no events")
	}
	for _, text := range events {
		var event sink.Event
		var fields map[string]any
		for _, into := range []any{&event, &fields} {
			if err := json.Unmarshal(text, into); err != nil {
				t.Fatal(err)
			}
		}
		if key, ok := fields["binary_key"]; ok { // Redis strings are binary.
			delete(fields, "binary_key")
			fields["key"] = key
		}
		var got []string
		for pair := range slices.Chunk(entryFields(&event), 2) {
			got = append(got, pair[0].(string))
		}
		slices.Sort(got)
		if want := slices.Sorted(maps.Keys(fields)); !slices.Equal(got, want) {
			t.Errorf("%s:\n got the fields %v\nwant %v", text, got, want)
		}
	}
}
