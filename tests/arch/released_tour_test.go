package arch

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv/releasetest"
)

// TestReleasedTours executes the commands in the guides of the released commit with today's programs. It finds
// those guides by their marks, because today's list of tours may have lost one.
func TestReleasedTours(t *testing.T) {
	if os.Getenv("LIANA_TOUR") == "" {
		t.Skip("`make test-released-guides` runs this test")
	}
	release := releasetest.Get(t)
	tree := release.Checkout(t)

	files := release.Files(t)
	guides, err := fs.Glob(files, "docs/*.md")
	if err != nil {
		t.Fatal(err)
	}

	for _, file := range append(guides, "README.md", "examples/http.sh") {
		text, err := fs.ReadFile(files, file)
		if err != nil {
			t.Fatal(err)
		}
		steps, err := readSteps(file, string(text))
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if len(steps) == 0 || strings.Contains(file, ".zh-CN.") {
			continue // A translation has the same commands as its original.
		}

		t.Run(path.Base(file), func(t *testing.T) {
			for line, err := range runTour(t, tree, file, false, steps) {
				release.Broken(t, fmt.Sprintf("%s:%d", file, line), err)
			}
		})
	}
}
