// Package releasetest provides the released commit to the tests that compare this tree with it.
//
// The file .ci/released-commit names that commit. A guard takes its expectations from Git, because a commit
// that breaks a promise could also rewrite any file of its own tree.
package releasetest

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

var fullHash = regexp.MustCompile(`^[0-9a-f]{40}$`)

// Release is the released commit.
type Release struct {
	// Commit is its full hash.
	Commit string
	// Root is the absolute path of the tree under test.
	Root string
}

// Get returns the released commit. In the gate, it skips the test if the checkout lacks that commit, as a
// shallow clone or a source archive does. Elsewhere that is a failure.
func Get(t testing.TB) Release {
	t.Helper()
	testenv.Integration(t)

	root, err := testenv.ModuleDir()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(root, ".ci", "released-commit"))
	if err != nil {
		t.Fatal(err)
	}

	// A branch or a tag could move to the commit under test.
	r := Release{Commit: strings.TrimSpace(string(text)), Root: root}
	if !fullHash.MatchString(r.Commit) {
		t.Fatalf(".ci/released-commit has %q, want the full hash of a commit", r.Commit)
	}

	if _, err := r.git("cat-file", "-e", r.Commit); err != nil {
		const remedy = "the checkout lacks the released commit; clone the whole history, or run git fetch --unshallow"
		testenv.SkipInGate(t, remedy)
		t.Fatalf("%s: %v", remedy, err)
	}
	return r
}

// Files returns the files of the released commit.
func (r Release) Files(t testing.TB) fs.FS {
	t.Helper()
	archive, err := r.git("archive", "--format=zip", "-0", r.Commit)
	if err != nil {
		t.Fatal(err)
	}

	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// Checkout returns a cached directory with the files of the released commit. A test may build in it, and must
// change nothing else.
func (r Release) Checkout(t testing.TB) string {
	t.Helper()
	testenv.SkipInGate(t, "the test builds released code")

	dir, err := testenv.Cached("source-"+r.Commit, func(dir string) error {
		// os.CopyFS cannot copy the symbolic links of a zip archive.
		return testenv.Run(r.Root, "bash", "-o", "pipefail", "-c", `git archive "$0" | tar -x -C "$1"`, r.Commit, dir)
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// Programs returns a cached directory with the released lianad and liana.
func (r Release) Programs(t testing.TB) string {
	t.Helper()
	source := r.Checkout(t)

	dir, err := testenv.Cached("programs-"+r.Commit, func(dir string) error {
		build := testenv.GoBuild("-o", dir, "./cmd/lianad", "./cmd/liana")
		build.Dir = source
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build the released programs: %w\n%s", err, out)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func (r Release) git(args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stderr = r.Root, &stderr

	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w: %s", args[0], err, &stderr)
	}
	return out, nil
}
