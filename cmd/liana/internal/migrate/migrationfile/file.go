// Package migrationfile reads the YAML file that describes the sources of a migration.
//
//	urls: [mysql://liana@db1/shop]
//	sources:
//	  likes:
//	    table: likes
//	    edge_type: like
//
// A key outside "sources" applies to every source that does not have it. docs/import.md describes
// the keys.
package migrationfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// maxFileBytes is far more than the URLs of a thousand servers need.
const maxFileBytes = 1 << 20

// sourceName matches the names that are also valid in file names.
var sourceName = regexp.MustCompile(`^[a-z]([a-z0-9-]{0,28}[a-z0-9])?$`)

// Load returns the sources of a file in their order. There is at least one.
func Load(path string) ([]*Source, error) {
	root, err := readDocument(path)
	if err != nil {
		return nil, err
	}
	entries, err := entriesOf(root)
	if err != nil {
		return nil, err
	}

	i := indexOf(entries, "sources")
	if i < 0 || len(entries[i].value.Content) == 0 {
		return nil, errors.New(`the key "sources" must map at least one name, such as likes, to its settings`)
	}
	named, err := entriesOf(entries[i].value)
	if err != nil {
		return nil, err
	}
	shared := slices.Delete(entries, i, i+1)

	var sources []*Source
	for _, e := range named {
		if !sourceName.MatchString(e.key) {
			return nil, fmt.Errorf("line %d: the name of a source must have 1 to 30 lowercase letters, digits or "+
				"hyphens, start with a letter, and not end with a hyphen", e.line)
		}
		own, err := entriesOf(e.value)
		if err != nil {
			return nil, err
		}

		s, err := decodeSource(e.key, own, shared)
		if err != nil {
			return nil, err
		}
		sources = append(sources, s)
	}

	for _, e := range shared {
		if !slices.ContainsFunc(sources, func(s *Source) bool { return s.uses(e.key) }) {
			return nil, e.errorf("the key has no effect on any source; correct the sources, or remove the key")
		}
	}
	return sources, nil
}

// taggedNode matches the start of a node that has a YAML tag.
var taggedNode = regexp.MustCompile(`^(&\S+\s+)?!`)

// rejectTags returns an error if a node or one of its descendants has a tag. YAML would turn the SQL condition
// "!deleted" into the empty one, and "! deleted" into its opposite. The parser does not report the tag "!", so the
// check looks at the lines of the file.
func rejectTags(node *yaml.Node, lines []string) error {
	if node.Line <= len(lines) {
		line := []rune(lines[node.Line-1])
		if taggedNode.MatchString(string(line[min(node.Column-1, len(line)):])) {
			return fmt.Errorf("line %d: quote a value that starts with ! because YAML reads it as a tag", node.Line)
		}
	}

	for _, child := range node.Content {
		if err := rejectTags(child, lines); err != nil {
			return err
		}
	}
	return nil
}

func readDocument(path string) (*yaml.Node, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(cli.DecodeText(f), maxFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxFileBytes {
		return nil, errors.New("the file is larger than 1 MiB")
	}

	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return nil, errors.New("the file is empty")
	} else if err != nil {
		return nil, err
	}
	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.New(`the file has a second document; remove the line "---"`)
	}

	root := document.Content[0]
	return root, rejectTags(root, strings.Split(string(text), "\n"))
}

// entry is a key of a YAML mapping, and its value.
type entry struct {
	key   string
	line  int
	value *yaml.Node
}

func entriesOf(node *yaml.Node) ([]entry, error) {
	if node.Kind != yaml.MappingNode {
		return nil, fmt.Errorf(`line %d: want lines of the form "key: value"`, node.Line)
	}

	var entries []entry
	for pair := range slices.Chunk(node.Content, 2) {
		e := entry{
			key:   pair[0].Value,
			line:  pair[0].Line,
			value: pair[1],
		}
		if e.value.Alias != nil {
			e.value = e.value.Alias
		}

		if indexOf(entries, e.key) >= 0 {
			return nil, fmt.Errorf("line %d: %s is given twice", e.line, e.key)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func indexOf(entries []entry, key string) int {
	return slices.IndexFunc(entries, func(e entry) bool { return e.key == key })
}

// errorf returns an error that names the line and the key of the entry.
func (e entry) errorf(format string, args ...any) error {
	return fmt.Errorf("line %d: %s: %s", e.line, e.key, fmt.Sprintf(format, args...))
}

func (e entry) unknownKeyError() error {
	if key := strings.ReplaceAll(strings.TrimLeft(e.key, "-"), "-", "_"); IsKey(key) {
		return e.errorf("write %s", key)
	}
	return e.errorf("unknown key; the file describes the sources, and flags such as --addr, --mode and --repair " +
		"belong on the command line")
}

// decode stores the value in a field. A list may be written as its only element. The errors do not show the value,
// because a URL may contain a password.
func (e entry) decode(field any) error {
	nodes := []*yaml.Node{e.value}
	if e.value.Kind == yaml.SequenceNode && len(e.value.Content) > 0 {
		nodes = e.value.Content
	}

	var values []string
	for _, node := range nodes {
		if node.Kind != yaml.ScalarNode || node.Tag == "!!null" {
			return e.errorf("want a value or a list of values; quote a value that starts with { or [")
		}
		values = append(values, node.Value)
	}

	switch field := field.(type) {
	case *[]string:
		*field = values
	case *commaList:
		*field = nil
		for value := range strings.SplitSeq(strings.Join(values, ","), ",") {
			*field = append(*field, strings.TrimSpace(value))
		}
	case *string:
		if len(values) > 1 {
			return e.errorf("want one value, not a list; write several types as note,comment")
		}
		*field = values[0]
	case *bool:
		if e.value.Decode(field) != nil {
			return e.errorf("want true or false")
		}
	default:
		if e.value.Tag != "!!int" || e.value.Decode(field) != nil {
			return e.errorf("want a whole number")
		}
	}
	return nil
}
