package graph

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// oneOrMore is a list that is serialized as a scalar if it has exactly one element.
type oneOrMore[T any] []T

func (m oneOrMore[T]) plain() any {
	if len(m) == 1 {
		return m[0]
	}
	return []T(m)
}

func (m oneOrMore[T]) MarshalYAML() (any, error) { return m.plain(), nil }

func (m oneOrMore[T]) MarshalJSON() ([]byte, error) { return json.Marshal(m.plain()) }

func (m *oneOrMore[T]) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.SequenceNode {
		return n.Decode((*[]T)(m))
	}
	*m = make([]T, 1)
	return n.Decode(&(*m)[0])
}

func (m *oneOrMore[T]) UnmarshalJSON(b []byte) error {
	if bytes.HasPrefix(b, []byte("[")) {
		return json.Unmarshal(b, (*[]T)(m))
	}
	*m = make([]T, 1)
	return json.Unmarshal(b, &(*m)[0])
}

// Limits of a schema file. They bound the work of decoding it, and admit the YAML form of a stored schema of 512 KiB.
const (
	maxSchemaFileBytes = 1 << 20
	maxYAMLNodes       = 200_000
	maxYAMLKeys        = 100 // in one mapping; the decoder compares each key with all others
)

func decodeYAML(text []byte) (doc schemaDoc, err error) {
	if len(text) > maxSchemaFileBytes {
		return doc, schemaErrorf("the file has %d bytes (allowed: at most %d)", len(text), maxSchemaFileBytes)
	}

	var root yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(text))
	if err := dec.Decode(&root); errors.Is(err, io.EOF) {
		return doc, schemaErrorf("the file is empty")
	} else if err != nil {
		return doc, schemaErrorf("%v", err)
	}

	// Reject a second YAML document. If it were ignored, the types that it declares would be dropped
	// from the schema.
	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return doc, schemaErrorf("the file must contain exactly one YAML document")
	}

	if err := new(sizeChecker).check(&root); err != nil {
		return doc, err
	}
	if err := (shapeChecker{}).check(root.Content[0], reflect.TypeOf(doc), ""); err != nil {
		return doc, err
	}
	if err := root.Decode(&doc); err != nil {
		return doc, schemaErrorf("%v", err)
	}
	return doc, nil
}

// sizeChecker verifies that a YAML document is cheap to decode.
type sizeChecker struct{ nodes int }

// check counts an alias as often as it is used, so it also ends for one that contains itself.
func (c *sizeChecker) check(n *yaml.Node) error {
	n = cmp.Or(n.Alias, n)
	if c.nodes += len(n.Content); c.nodes > maxYAMLNodes {
		return schemaErrorf("the file has too many keys and values (allowed: at most %d, with aliases expanded)",
			maxYAMLNodes)
	}

	if n.Kind == yaml.MappingNode {
		if err := checkKeys(n); err != nil {
			return err
		}
	}

	for _, child := range n.Content {
		if err := c.check(child); err != nil {
			return err
		}
	}
	return nil
}

// checkKeys reports the first repeated key of a mapping. The decoder would build an error for each pair of equal keys.
func checkKeys(mapping *yaml.Node) error {
	if n := len(mapping.Content) / 2; n > maxYAMLKeys {
		return schemaErrorf("line %d: the mapping has %d keys (allowed: at most %d, and %d as weights)",
			mapping.Line, n, maxYAMLKeys, maxWeights)
	}

	lines := map[string]int{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		key := pair[0]
		if line, ok := lines[key.Value]; ok {
			return schemaErrorf("line %d: mapping key %.64q already defined at line %d", key.Line, key.Value, line)
		}
		lines[key.Value] = key.Line
	}
	return nil
}

// shapeChecker verifies that a YAML node can be decoded into a Go type. Unlike the YAML decoder's
// errors, its errors mention YAML keys instead of Go types. The map records visited nodes, so that
// YAML aliases are not checked repeatedly.
type shapeChecker map[typedNode]bool

type typedNode struct {
	node *yaml.Node
	want reflect.Type
}

func shapeError(n *yaml.Node, path, problem string) error {
	return schemaErrorf("line %d: %s: %s", n.Line, cmp.Or(strings.TrimPrefix(path, "."), "top level"), problem)
}

func (c shapeChecker) check(n *yaml.Node, t reflect.Type, path string) error {
	n = cmp.Or(n.Alias, n)
	if c[typedNode{n, t}] || n.ShortTag() == "!!null" {
		return nil
	}
	c[typedNode{n, t}] = true

	switch t.Kind() {
	case reflect.Pointer:
		return c.check(n, t.Elem(), path)
	case reflect.Struct:
		return c.checkMapping(n, t, path)
	case reflect.Slice:
		return c.checkList(n, t.Elem(), path)
	case reflect.Map:
		return c.checkWeights(n, path)
	}

	v := reflect.New(t).Elem()
	wouldTruncate := n.ShortTag() == "!!float" && t.Kind() != reflect.String
	ok := n.Kind == yaml.ScalarNode && !wouldTruncate && n.Decode(v.Addr().Interface()) == nil
	switch {
	case v.CanUint() && (!ok || v.IsZero()):
		return shapeError(n, path, fmt.Sprintf("must be a positive %d-bit integer, or be omitted", t.Bits()))
	case ok:
		return nil
	case v.CanInt():
		return shapeError(n, path, "must be a 64-bit integer")
	case t.Kind() == reflect.Bool:
		return shapeError(n, path, "must be true or false")
	}
	return shapeError(n, path, "must be a single name, not a list or mapping")
}

func (c shapeChecker) checkList(n *yaml.Node, element reflect.Type, path string) error {
	if n.Kind != yaml.SequenceNode {
		if element.Kind() == reflect.Struct {
			return shapeError(n, path, "must be a list")
		}
		if n.Kind == yaml.MappingNode {
			return shapeError(n, path, "must be a single value or a list, not a mapping")
		}
		return c.check(n, element, path) // Lists of plain values have the type oneOrMore.
	}
	for i, item := range n.Content {
		if err := c.check(item, element, fmt.Sprintf("%s[%d]", path, i)); err != nil {
			return err
		}
	}
	return nil
}

// checkWeights rejects null keys and values, which the decoder would skip or turn into 0.
func (c shapeChecker) checkWeights(n *yaml.Node, path string) error {
	const want = "must map labels to integers, such as {up: 1, down: -1}"
	if n.Kind != yaml.MappingNode {
		return shapeError(n, path, want)
	}

	for _, item := range n.Content {
		if item = cmp.Or(item.Alias, item); item.Kind != yaml.ScalarNode || item.ShortTag() == "!!null" {
			return shapeError(item, path, want)
		}
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if err := c.check(pair[1], reflect.TypeFor[int64](), fmt.Sprintf("%s.%.64s", path, pair[0].Value)); err != nil {
			return err
		}
	}
	return nil
}

func (c shapeChecker) checkMapping(n *yaml.Node, t reflect.Type, path string) error {
	var keys []string
	var types []reflect.Type
	for _, f := range reflect.VisibleFields(t) {
		if key, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); key != "-" {
			keys = append(keys, key)
			types = append(types, f.Type)
		}
	}

	allowed := strings.Join(keys, ", ")
	if n.Kind != yaml.MappingNode {
		return shapeError(n, path, "must be a mapping (allowed keys: "+allowed+")")
	}

	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		want := t
		if i := slices.Index(keys, key.Value); i >= 0 {
			want = types[i]
		} else if key.ShortTag() != "!!merge" {
			return shapeError(key, path, fmt.Sprintf("unknown key %.64q (allowed: %s)", key.Value, allowed))
		}
		if err := c.check(pair[1], want, path+"."+key.Value); err != nil {
			return err
		}
	}

	return nil
}
