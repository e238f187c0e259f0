package released

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/releasetest"
)

// metricNames is the only golden file that records no format. The changelog can announce a change to it.
const metricNames = "server/testdata/metrics.txt"

func TestProtocolStaysCompatible(t *testing.T) {
	release := releasetest.Get(t)
	buf := strings.Fields(os.Getenv("LIANA_BUF"))
	if len(buf) == 0 {
		t.Skip("the test needs buf: run make test-released-formats")
	}

	proto, err := fs.Sub(release.Files(t), "proto")
	must(t, err)
	released := t.TempDir()
	must(t, os.CopyFS(released, proto))

	// The rules come from the released commit too.
	args := append(buf, "breaking", "--against", released, "--config", filepath.Join(released, "buf.yaml"))
	if err := testenv.Run(filepath.Join(release.Root, "proto"), args...); err != nil {
		t.Errorf("the .proto files must stay compatible with those of the released commit: %v", err)
	}
}

func TestGoldenFilesAndFixturesStayIntact(t *testing.T) {
	release := releasetest.Get(t)
	files := release.Files(t)

	checked := 0
	must(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !isGolden(name) {
			return err
		}
		checked++

		released, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		current, err := os.ReadFile(filepath.Join(release.Root, name))
		if err == nil {
			err = checkIntact(released, current)
		}

		if err != nil && name == metricNames {
			release.Broken(t, name, err)
		} else if err != nil {
			t.Errorf("%s: %v; restore it, and see docs/development.md#change-a-format", name, err)
		}
		return nil
	}))

	if checked == 0 {
		t.Error("the released commit has no golden files")
	}
}

// isGolden reports whether a file records a format. The corpora of fuzzers and the files of the black-box tests are
// only inputs.
func isGolden(name string) bool {
	return strings.Contains(name, "/testdata/") && !strings.Contains(name, "/testdata/fuzz/") &&
		!strings.HasPrefix(name, "tests/")
}

// checkIntact returns an error unless current has everything that was released. A list of examples may gain lines.
// A binary file or a JSON document is a single example, so it must not change at all.
func checkIntact(released, current []byte) error {
	if bytes.Equal(released, current) {
		return nil
	}
	if !utf8.Valid(released) || bytes.IndexByte(released, 0) >= 0 || json.Valid(released) {
		return errors.New("the file has changed")
	}

	rest := strings.Split(string(current), "\n")
	for i, line := range strings.Split(strings.TrimSuffix(string(released), "\n"), "\n") {
		at := slices.Index(rest, line)
		if at < 0 {
			return fmt.Errorf("the released line %d has changed, moved or disappeared: %.100q", i+1, line)
		}
		rest = rest[at+1:]
	}
	return nil
}

func TestCheckIntact(t *testing.T) {
	for _, c := range []struct {
		name, released, current string
		intact                  bool
	}{
		{"added lines", "a 01\nb 02\n", "new 00\na 01\nnew 03\nb 02\nnew 04\n", true},
		{"longer line", "a 01\nb 02\n", "a 01\nb 0200\n", false},
		{"deleted line", "a 01\nb 02\n", "b 02\n", false},
		{"swapped results", "a\n01\nb\n02\n", "a\n02\nb\n01\n", false},
		{"deleted repetition", "01\n01\n", "01\n", false},
		{"same fixture", "PK\x00\n", "PK\x00\n", true},
		{"longer fixture", "PK\x00\n", "PK\x00\nmore\n", false},
		{"added JSON field", "{\n\"b\": 2\n}\n", "{\n\"a\": 1,\n\"b\": 2\n}\n", false},
	} {
		if err := checkIntact([]byte(c.released), []byte(c.current)); (err == nil) != c.intact {
			t.Errorf("%s: got %v, want intact=%v", c.name, err, c.intact)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
