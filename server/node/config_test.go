package node

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestDefaultsAreValid(t *testing.T) {
	if err := DefaultConfig().Validate(); err != nil {
		t.Fatal(err)
	}
}

func TestEmptyFileKeepsDefaults(t *testing.T) {
	c := DefaultConfig()
	if err := c.DecodeYAML([]byte("# nothing\n")); err != nil || !reflect.DeepEqual(c, DefaultConfig()) {
		t.Errorf("%+v, %v", c, err)
	}
}

// yamlKeys returns the dotted YAML keys of a struct's fields.
func yamlKeys(typ reflect.Type, prefix string) []string {
	var out []string
	for i := range typ.NumField() {
		f := typ.Field(i)
		name, opt, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		switch {
		case name == "-":
		case prefix+name == "sink.redis": // The docs refer to the redis section for these keys.
		case opt == "inline":
			out = append(out, yamlKeys(f.Type, prefix)...)
		case f.Type.Kind() == reflect.Struct:
			out = append(out, yamlKeys(f.Type, prefix+name+".")...)
		default:
			out = append(out, prefix+name)
		}
	}
	return out
}

func TestEveryKeyIsDocumented(t *testing.T) {
	b, err := os.ReadFile("../../docs/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	doc := string(b)
	all := yamlKeys(reflect.TypeFor[Config](), "")
	if len(all) < 20 {
		t.Fatalf("got keys %v, want at least 20", all)
	}
	for _, k := range all {
		if !strings.Contains(doc, "`"+k+"`") {
			t.Errorf("docs/configuration.md does not mention `%s`", k)
		}
	}
	example := between(t, doc, "```yaml\n", "```")
	c := DefaultConfig()
	if err := c.DecodeYAML([]byte(example)); err != nil {
		t.Errorf("the documented example is invalid: %v", err)
	}
	if err := c.Validate(); err != nil {
		t.Errorf("the documented example is invalid: %v", err)
	}
}

func TestDocumentedDefaultsMatchCode(t *testing.T) {
	b, err := os.ReadFile("../../docs/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	var tree map[string]any
	text, err := yaml.Marshal(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.Unmarshal(text, &tree); err != nil {
		t.Fatal(err)
	}
	rows := 0
	for line := range strings.Lines(string(b)) {
		cells := strings.Split(line, "|")
		if len(cells) < 5 || !strings.HasPrefix(strings.TrimSpace(cells[1]), "`") {
			continue
		}
		key, def := strings.Trim(cells[1], " `"), strings.Trim(cells[len(cells)-3], " `")
		value := any(tree)
		for part := range strings.SplitSeq(key, ".") {
			m, ok := value.(map[string]any)
			if !ok {
				t.Errorf("documented key %s does not exist", key)
				break
			}
			value = m[part]
		}
		want, err := yaml.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimSpace(string(want)); got != def && !(got == `""` && def == "empty") {
			t.Errorf("%s: documented default is %s, want %s", key, def, got)
		}
		rows++
	}
	if rows != len(yamlKeys(reflect.TypeFor[Config](), "")) {
		t.Errorf("got %d documented keys, want %d", rows, len(yamlKeys(reflect.TypeFor[Config](), "")))
	}
}

func between(t *testing.T, s, from, to string) string {
	t.Helper()
	_, rest, ok := strings.Cut(s, from)
	inside, _, end := strings.Cut(rest, to)
	if !ok || !end {
		t.Fatalf("no text between %q and %q", from, to)
	}
	return inside
}

func TestAddressListsMayContainSpaces(t *testing.T) {
	c := DefaultConfig()
	c.Redis.Addrs = "a:1, b:2"
	if got := splitAddrs(c.Redis.Addrs); !reflect.DeepEqual(got, []string{"a:1", "b:2"}) {
		t.Errorf("%q", got)
	}
}

func TestReadReplicasSetting(t *testing.T) {
	for text, want := range map[string]int{"auto": -1, "0": 0, "7": 7} {
		cfg := DefaultConfig()
		err := cfg.DecodeYAML([]byte("cluster: {read_replicas: " + text + "}"))
		if err != nil || int(cfg.Cluster.ReadReplicas) != want {
			t.Errorf("%s: got %d, %v; want %d", text, cfg.Cluster.ReadReplicas, err, want)
		}
	}
	for _, text := range []string{"-1", "all", "1.5", "4097"} {
		cfg := DefaultConfig()
		err := cfg.DecodeYAML([]byte("cluster: {read_replicas: " + text + "}"))
		if err == nil || !strings.Contains(err.Error(), "read_replicas") {
			t.Errorf("%s: got error %v, want one that names the setting", text, err)
		}
	}
}
