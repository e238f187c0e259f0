// Package migrationfile reads the YAML file that describes the sources of a migration.
//
//	urls: [mysql://liana@db1/shop]
//	sources:
//	  likes:
//	    table: likes
//	    edge_type: like
//
// Except for "sources" and "urls", each key is the name of a flag, with underscores instead of hyphens. A key
// outside "sources" applies to every source that does not have it. The flags define all defaults and checks, so a
// file and a command line cannot disagree about them.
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

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// maxFileBytes is far more than the URLs of a thousand servers need.
const maxFileBytes = 1 << 20

// Source is one entry of "sources", with the settings that it inherits.
type Source struct {
	Name string
	// URLs is not empty.
	URLs     []string
	Settings []Setting
}

// Setting is the value of one flag.
type Setting struct {
	// Flag is the name of the flag, with hyphens.
	Flag string
	// Inherited is true if the setting comes from the top level of the file.
	Inherited bool

	key    string
	line   int
	values []string
}

// Errorf returns an error that names the line and the key of the setting.
func (s Setting) Errorf(format string, args ...any) error {
	return fmt.Errorf("line %d: %s: %s", s.line, s.key, fmt.Sprintf(format, args...))
}

// sourceName matches the names that are also valid in file names, systemd units and Kubernetes objects.
var sourceName = regexp.MustCompile(`^[a-z]([a-z0-9-]{0,28}[a-z0-9])?$`)

// Load returns the sources of a file in their order. There is at least one.
func Load(path string) ([]Source, error) {
	root, err := readDocument(path)
	if err != nil {
		return nil, err
	}
	entries, err := entriesOf(root)
	if err != nil {
		return nil, err
	}

	i := slices.IndexFunc(entries, func(e entry) bool { return e.key == "sources" })
	if i < 0 || len(entries[i].value.Content) == 0 {
		return nil, errors.New(`the key "sources" must map at least one name, such as likes, to its settings`)
	}
	named, err := entriesOf(entries[i].value)
	if err != nil {
		return nil, err
	}
	shared, err := settingsOf(slices.Delete(entries, i, i+1))
	if err != nil {
		return nil, err
	}

	var sources []Source
	for _, e := range named {
		s, err := newSource(e, shared)
		if err != nil {
			return nil, err
		}
		sources = append(sources, s)
	}
	return sources, nil
}

// taggedValue matches the start of a line up to a value that has a YAML tag. The parser does not report the tag "!".
var taggedValue = regexp.MustCompile(`(?m)^[^#"'\n]*:\s+!`)

func readDocument(path string) (*yaml.Node, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxFileBytes {
		return nil, errors.New("the file is larger than 1 MiB")
	}

	// YAML would turn the SQL condition "!deleted" into the empty one, and "! deleted" into its opposite.
	if at := taggedValue.FindIndex(text); at != nil {
		line := 1 + bytes.Count(text[:at[0]], []byte("\n"))
		return nil, fmt.Errorf("line %d: quote a value that starts with ! because YAML reads it as a tag", line)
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
	return document.Content[0], nil
}

func newSource(e entry, shared []Setting) (Source, error) {
	if !sourceName.MatchString(e.key) {
		return Source{}, fmt.Errorf("line %d: the name of a source must have 1 to 30 lowercase letters, digits or "+
			"hyphens, start with a letter, and not end with a hyphen", e.line)
	}
	entries, err := entriesOf(e.value)
	if err != nil {
		return Source{}, err
	}

	s := Source{Name: e.key}
	if s.Settings, err = settingsOf(entries); err != nil {
		return Source{}, err
	}
	for _, setting := range shared {
		if !s.Has(setting.Flag) {
			setting.Inherited = true
			s.Settings = append(s.Settings, setting)
		}
	}

	i := s.index("urls")
	if i < 0 {
		return Source{}, fmt.Errorf("line %d: source %s needs urls, such as [mysql://liana@db1/shop]", e.line, s.Name)
	}
	s.URLs = s.Settings[i].values
	s.Settings = slices.Delete(s.Settings, i, i+1)
	return s, nil
}

// Has reports whether the source has a setting for a flag.
func (s Source) Has(flag string) bool { return s.index(flag) >= 0 }

func (s Source) index(flag string) int {
	return slices.IndexFunc(s.Settings, func(setting Setting) bool { return setting.Flag == flag })
}

// Apply sets the flags that have not been set yet. It ignores a setting whose flag is not in the set, because
// that setting is for another step of the migration.
func (s Source) Apply(flags *pflag.FlagSet) error {
	for _, setting := range s.Settings {
		f := flags.Lookup(setting.Flag)
		if f == nil || f.Changed {
			continue
		}

		if _, isList := f.Value.(pflag.SliceValue); !isList && len(setting.values) > 1 {
			return setting.Errorf("want one value, not a list; write several types as note,comment")
		}
		for _, value := range setting.values {
			if err := flags.Set(setting.Flag, value); err != nil {
				return setting.Errorf("%v", err)
			}
		}
	}
	return nil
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

		if slices.ContainsFunc(entries, func(other entry) bool { return other.key == e.key }) {
			return nil, fmt.Errorf("line %d: %s is given twice", e.line, e.key)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func settingsOf(entries []entry) ([]Setting, error) {
	var settings []Setting
	for _, e := range entries {
		s := Setting{
			Flag: strings.ReplaceAll(e.key, "_", "-"),
			key:  e.key,
			line: e.line,
		}
		if strings.Contains(e.key, "-") {
			return nil, s.Errorf("write %s", strings.ReplaceAll(strings.TrimLeft(e.key, "-"), "-", "_"))
		}

		nodes := []*yaml.Node{e.value}
		if e.value.Kind == yaml.SequenceNode && len(e.value.Content) > 0 {
			nodes = e.value.Content
		}
		for _, node := range nodes {
			if node.Kind != yaml.ScalarNode || node.Tag == "!!null" {
				return nil, s.Errorf("want a value or a list of values; quote a value that starts with { or [")
			}
			s.values = append(s.values, node.Value)
		}
		settings = append(settings, s)
	}
	return settings, nil
}
