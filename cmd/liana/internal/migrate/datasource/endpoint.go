package datasource

import (
	"fmt"
	"strings"
)

// endpoint describes the vertex type at one end of the imported edges.
type endpoint struct {
	name string
	// typeCode is the value that selects this type in a dst_type column, such as 1 for --to note=1.
	// It defaults to the name.
	typeCode string
	// stringIDs is true if the vertex type has string IDs instead of integers. bindSchema sets it.
	stringIDs bool
	ids       idFormat
}

// parseID returns the canonical form of an ID, without its "type:" prefix. The prefix is optional
// for integer IDs. A string ID could itself begin with "type:", so its prefix is removed only if
// prefixed is true.
func (e endpoint) parseID(text string, prefixed bool) (string, error) {
	id, found := e.cutPrefix(text, prefixed)
	id = e.ids.unwrap(id)
	if !found { // The prefix may be inside a wrapper.
		id, found = e.cutPrefix(id, prefixed)
	}

	if !found && prefixed && e.stringIDs {
		return "", fmt.Errorf("want %s:ID, got %q (if IDs have no type prefix, replace type with - in --columns)",
			e.name, text)
	}
	return e.ids.parseUnwrapped(id, e.name, e.stringIDs)
}

func (e endpoint) cutPrefix(text string, prefixed bool) (id string, found bool) {
	if name, id, found := strings.Cut(text, ":"); found && name == e.name && (prefixed || !e.stringIDs) {
		return id, true
	}
	return text, false
}

// looksPrefixed reports whether an ID begins with "type:".
func (e endpoint) looksPrefixed(id string) bool {
	return e.stringIDs && strings.HasPrefix(id, e.name+":")
}
