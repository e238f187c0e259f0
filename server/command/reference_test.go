package command

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

const repositoryRoot = "../.."

// The test generates docs/reference/settings.md from the fields of node.Config, and loads the page's example.
func TestSettingsReference(t *testing.T) {
	defaults := settingsOf("", reflect.ValueOf(node.DefaultConfig()))
	var page strings.Builder
	page.WriteString("\n## Top-level keys\n")
	writeSection(t, &page, defaults, flagsByKey(t))
	preamble := goldentest.CheckReference(t, repositoryRoot+"/docs/reference/settings.md", page.String())

	_, example, _ := strings.Cut(preamble, "```yaml\n")
	example, _, ok := strings.Cut(example, "```")
	if !ok {
		t.Fatal("the page has no example")
	}
	code, _, errs := runInProcess("config", "--config", testenv.WriteFile(t, "liana.yaml", example))
	if code != exitOK {
		t.Errorf("the example is invalid: %s", errs)
	}
}

// A setting is a field of the configuration that has a YAML key. If its value is a struct, it is a section.
type setting struct {
	key   string // the whole path, such as "cluster.tls.ca"
	owner reflect.Type
	field reflect.StructField
	value reflect.Value
}

func (s setting) isSection() bool { return s.value.Kind() == reflect.Struct }

// settingsOf returns the settings in a struct, without the contents of its sections.
func settingsOf(prefix string, v reflect.Value) []setting {
	var settings []setting
	for field, value := range v.Fields() {
		switch tag := field.Tag.Get("yaml"); tag {
		case "-":
		case ",inline":
			settings = append(settings, settingsOf(prefix, value)...)
		default:
			settings = append(settings, setting{prefix + tag, v.Type(), field, value})
		}
	}
	return settings
}

// writeSection writes a table of the plain settings, and then the sections.
func writeSection(t *testing.T, page *strings.Builder, settings []setting, flags map[string]string) {
	page.WriteString("\n| Key and flag | Default | Description |\n|---|---|---|\n")
	for _, s := range settings {
		if !s.isSection() {
			text := strings.TrimPrefix(s.predicate(t), "is ")
			description := strings.ToUpper(text[:1]) + text[1:]
			names := "`" + s.key + "`"
			if flag := flags[s.key]; flag != "" {
				names += "<br>`--" + flag + "`"
			}
			page.WriteString(goldentest.TableRow(names, s.formatValue(t), description))
		}
	}

	for _, s := range settings {
		if s.isSection() {
			level := strings.Repeat("#", 2+strings.Count(s.key, "."))
			fmt.Fprintf(page, "\n%s %s\n\nThis section %s\n", level, s.key, s.predicate(t))
			writeSection(t, page, settingsOf(s.key+".", s.value), flags)
		}
	}
}

// predicate returns the comment of the field without its first word, which is the field's Go name.
func (s setting) predicate(t *testing.T) string {
	dir := strings.Replace(s.owner.PkgPath(), "github.com/lianadb/liana", repositoryRoot, 1)
	files, err := filepath.Glob(dir + "/*.go")
	if err != nil {
		t.Fatal(err)
	}

	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		_, fields, ok := strings.Cut(string(source), "\ntype "+s.owner.Name()+" struct {")
		if !ok {
			continue
		}

		text, ok := strings.CutPrefix(goldentest.CommentAbove(t, fields, string(s.field.Tag)), s.field.Name+" ")
		if !ok {
			t.Fatalf("%s: the comment of %s must start with its name", file, s.field.Name)
		}
		return text
	}

	t.Fatalf("%s does not declare %s", dir, s.owner.Name())
	return ""
}

// formatValue returns the value as `lianad config` prints it. It adds a readable form to a number of bytes.
func (s setting) formatValue(t *testing.T) string {
	encoded, err := yaml.Marshal(s.value.Interface())
	if err != nil {
		t.Fatal(err)
	}

	switch text := strings.TrimSpace(string(encoded)); {
	case text == `""`:
		return "empty"
	case strings.HasSuffix(s.key, "_bytes"):
		return fmt.Sprintf("`%s` (%s)", text, humanize.IBytes(s.value.Convert(reflect.TypeFor[uint64]()).Uint()))
	default:
		return "`" + text + "`"
	}
}

// flagsByKey finds the key of each flag. It sets the flag in an empty configuration, and looks for the value.
func flagsByKey(t *testing.T) map[string]string {
	flags := map[string]string{}
	newStartCommand(node.Host{}).Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name == "config" {
			return // The preamble describes it.
		}

		var cfg node.Config
		set := pflag.NewFlagSet("", pflag.ContinueOnError)
		bindFlags(set, &cfg)
		if err := set.Set(f.Name, "1"); err != nil { // Strings, numbers, sizes and booleans all accept "1".
			t.Fatal(err)
		}

		key := firstNonZeroKey(settingsOf("", reflect.ValueOf(cfg)))
		if key == "" {
			t.Fatalf("--%s sets no key", f.Name)
		}
		flags[key] = f.Name
	})
	return flags
}

func firstNonZeroKey(settings []setting) string {
	for _, s := range settings {
		if s.value.IsZero() {
			continue
		}
		if s.isSection() {
			return firstNonZeroKey(settingsOf(s.key+".", s.value))
		}
		return s.key
	}
	return ""
}
