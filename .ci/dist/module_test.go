package main

import (
	"io"
	"path/filepath"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

// checkModule checks that a module proxy accepts both modules, and that the programs report the version of
// the tag after "go install" in a clone.
func checkModule(t *testing.T, repo string) {
	for _, dir := range []string{"", "proto"} {
		path := modfile.ModulePath([]byte(readFile(t, filepath.Join(repo, dir), "go.mod")))
		// This fails for names that are invalid or differ only in case, and if the module is too large.
		must(t, zip.CreateFromVCS(io.Discard, module.Version{Path: path, Version: testTag}, repo, "HEAD", dir))
	}
	bin := t.TempDir()
	env := []string{"GOBIN=" + bin, "CGO_ENABLED=0", "GOFLAGS=-trimpath -ldflags=-s"}
	mustRun(t, repo, env, "go", "install", "./cmd/lianad", "./cmd/liana")
	for _, name := range []string{"lianad", "liana"} {
		requireText(t, name+" version", mustRun(t, bin, nil, filepath.Join(bin, name), "version"), name+" "+testTag+" ")
	}
}
