package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/testenv"
)

const (
	moduleRoot = "../.."
	nextLevel  = graph.CurrentFeatureLevel + 1
	// stampProperty is the property in which the next release returns its new attribute.
	stampProperty = "stamp"
)

// nextRelease changes the source into an imaginary next release, by the rules of docs/development.md.
// At nextLevel, the state machine gives each added edge a new attribute, which this release cannot read.
// Each edit inserts text after an anchor that must occur once in its file.
var nextRelease = []struct{ file, anchor, insert string }{
	{"graph/feature_level.go", "\tCurrentFeatureLevel = ", "1 + "},
	{"edgelist/attributes.go", "type Attributes struct {\n", "Stamp uint64\n"},
	{"edgelist/attributes.go", "type propsParts struct {\n", "stamp uint64\n"},
	{"edgelist/attributes.go", "\tattributeLabels\n", "attributeStamp\n"},
	{"edgelist/attributes.go", "flags() (flags uint64) {\n", `
		if a.Stamp != 0 {
			flags |= attributeStamp
		}
	`},
	{"edgelist/attributes.go", "b = append(b, label...)\n\t\t}\n\t}\n", `
		if flags&attributeStamp != 0 {
			b = binary.AppendUvarint(b, a.Stamp)
		}
	`},
	{"edgelist/attributes.go", "parts.data = rest\n", `
		if flags&attributeStamp != 0 {
			parts.stamp, parts.data = cutUvarint(rest)
		}
	`},
	{"edgelist/attributes.go", "\tvar a Attributes\n", `
		parts, _ := splitProps(props)
		a.Stamp = parts.stamp
	`},
	{"graph/props.go", "properties, err := DecodeProps(a.Data)\n", `
		if a.Stamp != 0 {
			if properties == nil {
				properties = map[string]string{}
			}
			properties["` + stampProperty + `"] = fmt.Sprint(a.Stamp)
		}
	`},
	{"graph/internal/state/mutations.go", "\tf := d.forwardEdge\n", `
		if ew.meta.featureLevel >= graph.CurrentFeatureLevel {
			a := edgelist.ParseAttributes(d.edge.Props)
			a.Stamp = f.dst
			d.edge.Props = a.Encode()
		}
	`},
}

// nextReleaseSources returns the contents of the files that nextRelease changes.
func nextReleaseSources(t *testing.T) map[string]string {
	t.Helper()
	sources := map[string]string{}
	for _, edit := range nextRelease {
		if sources[edit.file] == "" {
			text, err := os.ReadFile(filepath.Join(moduleRoot, edit.file))
			if err != nil {
				t.Fatal(err)
			}
			sources[edit.file] = string(text)
		}
		if n := strings.Count(sources[edit.file], edit.anchor); n != 1 {
			t.Fatalf("%s contains %q %d times, want once; update nextRelease", edit.file, edit.anchor, n)
		}
		sources[edit.file] = strings.Replace(sources[edit.file], edit.anchor, edit.anchor+edit.insert, 1)
	}
	return sources
}

// This test reports an outdated anchor in `.ci/run`, which does not build the next release.
func TestNextReleaseAppliesToSource(t *testing.T) { nextReleaseSources(t) }

// release holds the programs of one version of Liana.
type release struct {
	lianad, liana string
	level         uint32
}

func buildThisRelease(t *testing.T) release {
	t.Helper()
	return release{buildProgram(t, "lianad"), buildProgram(t, "liana"), graph.CurrentFeatureLevel}
}

// buildNextRelease builds with an overlay, so the source tree stays unchanged.
func buildNextRelease(t *testing.T) release {
	t.Helper()
	replace := map[string]string{}
	for file, text := range nextReleaseSources(t) {
		replace[file] = testenv.WriteFile(t, filepath.Base(file), text)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	overlayFile := testenv.WriteFile(t, "overlay.json", string(overlay))
	cmd := testenv.GoBuild("-o", dir, "-overlay", overlayFile, "./cmd/lianad", "./cmd/liana")
	cmd.Dir = moduleRoot
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building the next release: %v\n%s", err, out)
	}
	return release{filepath.Join(dir, "lianad"), filepath.Join(dir, "liana"), nextLevel}
}

// launch starts the release's lianad.
func (r release) launch(t *testing.T, args ...string) *process {
	t.Helper()
	return launchCommand(t, nil, exec.Command(r.lianad, args...))
}

// run runs the release's CLI against d. An error includes the output.
func (r release) run(d *daemon, args ...string) error {
	out, err := exec.Command(r.liana, append([]string{"--addr", d.info["grpc"]}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("liana %v: %w: %s", args, err, out)
	}
	return nil
}

func (r release) mustRun(d *daemon, args ...string) {
	d.t.Helper()
	if err := r.run(d, args...); err != nil {
		d.t.Fatal(err)
	}
}
