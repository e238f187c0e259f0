package datafile

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// maxNameDepth limits how many levels of nested keys File.Names lists.
const maxNameDepth = 4

type jsonObject = map[string]jsontext.Value

// parseObject accepts half of a surrogate pair, which matters only in a value that is used.
func parseObject(text []byte, object *jsonObject) error {
	return json.Unmarshal(text, object, jsontext.AllowInvalidUTF8(true))
}

// DescribeJSONError returns the reason that package json has rejected a text, without the names of Go types.
func DescribeJSONError(err error) string {
	syntax, ok := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case !ok:
		return "a value has another type"
	case errors.Is(err, jsontext.ErrDuplicateName):
		return fmt.Sprintf("the key %.80q occurs twice", syntax.JSONPointer.LastToken())
	}
	return syntax.Err.Error() + "; correct the text, or export the original data again"
}

// walkKeys calls visit with the dotted name of each key in object, including nested keys.
func walkKeys(object jsonObject, prefix string, depth int, visit func(name string)) {
	for key, value := range object {
		visit(prefix + key)
		var nested jsonObject
		if depth+1 < maxNameDepth && hasPrefix(value, "{") && parseObject(value, &nested) == nil {
			walkKeys(nested, prefix+key+".", depth+1, visit)
		}
	}
}

// jsonNames returns the sorted keys of the objects in sample, including nested keys.
func jsonNames(sample io.Reader) []string {
	names := make(map[string]bool)
	for lines := newLineReader(sample, '\n', Bookmark{}); ; {
		next, err := lines.next()
		if err != nil {
			return slices.Sorted(maps.Keys(names))
		}
		var object jsonObject
		if parseObject(next.text, &object) == nil {
			walkKeys(object, "", 0, func(name string) { names[name] = true })
		}
	}
}

// jsonReader reads one JSON object per line. A missing key is NULL. Numbers keep their text, so
// large IDs are not rounded.
type jsonReader struct {
	lines     *lineReader
	selection Selection
	names     []string // File.Names, which is sorted
	text      textCheck
	// object holds the current line. Nested values are added under their dotted names on demand.
	object jsonObject
	fields [][]byte
}

func newJSONReader(lines *lineReader, s Selection, f *File) *jsonReader {
	return &jsonReader{
		lines:     lines,
		selection: s,
		names:     f.Names,
		text:      textCheck{in: f.in},
		object:    jsonObject{},
		fields:    make([][]byte, len(s.Columns)),
	}
}

func (r *jsonReader) Next(out *Record) error {
	for {
		next, err := r.lines.next()
		if err != nil {
			return err
		}

		*out = Record{Number: next.number, After: next.after, Text: bytes.TrimSpace(next.text)}
		switch {
		case next.tooLong:
			return Rejectf("the line is longer than %d bytes", MaxRecordBytes)
		case len(out.Text) == 0:
			continue
		case out.Text[0] != '{':
			return Rejectf("the line is not a JSON object")
		}

		if err := r.text.check(out.Number, out.Text, true); err != nil {
			return err
		}
		return r.parse(out)
	}
}

func (r *jsonReader) parse(out *Record) error {
	clear(r.object)
	if err := parseObject(out.Text, &r.object); err != nil {
		return Rejectf("invalid JSON: %s", DescribeJSONError(err))
	}
	if err := r.checkNewKeys(); err != nil {
		return err
	}

	for i, column := range r.selection.Columns {
		value := r.lookup(column.Name)
		switch {
		case value == nil || string(value) == "null":
			value = nil
		case value[0] == '"' && bytes.IndexByte(value, '\\') < 0:
			value = value[1 : len(value)-1]
		case value[0] == '"':
			text, err := jsontext.AppendUnquote([]byte{}, value)
			if err != nil && !column.Unchecked {
				return Rejectf("%s: %s", column.Name, DescribeJSONError(err))
			}
			value = text
		case column.Unchecked:
		case (value[0] == '{' || value[0] == '[') && !column.Nested:
			return Rejectf(
				"%[1]s: want a string or a number, got an object or array; select a nested value as %[1]s.KEY",
				column.Name)
		}
		r.fields[i] = value
	}

	out.Fields = r.fields
	return nil
}

// checkNewKeys calls Selection.CheckNewKey for the current line.
func (r *jsonReader) checkNewKeys() error {
	if r.selection.CheckNewKey == nil {
		return nil
	}
	var added []string
	walkKeys(r.object, "", 0, func(name string) {
		if _, known := slices.BinarySearch(r.names, name); !known {
			added = append(added, name)
		}
	})
	slices.Sort(added)
	for _, name := range added {
		if err := r.selection.CheckNewKey(name); err != nil {
			return err
		}
	}
	return nil
}

// lookup returns the value with a dotted name, or nil.
func (r *jsonReader) lookup(name string) []byte {
	if value, ok := r.object[name]; ok {
		return value
	}
	dot := strings.LastIndexByte(name, '.')
	if dot < 0 {
		return nil
	}
	var parent jsonObject
	if text := r.lookup(name[:dot]); !hasPrefix(text, "{") || parseObject(text, &parent) != nil {
		return nil
	}
	for key, value := range parent {
		r.object[name[:dot+1]+key] = value
	}
	return r.object[name]
}
