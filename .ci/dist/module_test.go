package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/mod/zip"
)

// checkModule checks that "go install PACKAGE@VERSION" accepts a release's modules, and that the programs
// report that version. The go command compiles each version of a module again, which is slow. Without
// LIANA_LONG, the test therefore runs "go install" in the repository, where the tag gives the version.
func checkModule(t *testing.T, repo string) {
	released, proxy := t.TempDir(), t.TempDir()
	mustRun(t, repo, nil, "git", "clone", "-q", ".", released)

	// docs/development.md lists these steps of a release.
	client := filepath.Join(released, "clients/go")
	requireRelease := func(dir, path string) {
		mustRun(t, dir, nil, "go", "mod", "edit", "-dropreplace", path, "-require", path+"@"+testTag)
	}
	requireRelease(client, protoModule)
	requireRelease(released, protoModule)
	requireRelease(released, clientModule)

	for _, dir := range []string{filepath.Join(released, "proto"), client, released} {
		publishModule(t, proxy, dir)
	}

	bin := t.TempDir()
	env := []string{
		"GOBIN=" + bin, "CGO_ENABLED=0", "GOFLAGS=-trimpath -modcacherw -gcflags=all=-dwarf=false -ldflags=-s",
	}
	if isLong() {
		// The user's module cache serves the dependencies, but it must not receive the test's version.
		mustRun(t, repo, nil, "go", "mod", "download")
		cache := filepath.Join(mustRun(t, repo, nil, "go", "env", "GOMODCACHE"), "cache", "download")
		env = append(env, "GOPROXY=file://"+proxy+",file://"+cache, "GOSUMDB=off", "GONOPROXY=none",
			"GOMODCACHE="+t.TempDir())
		mustRun(t, bin, env, "go", "install", serverModule+"/cmd/lianad@"+testTag, serverModule+"/cmd/liana@"+testTag)
	} else {
		mustRun(t, repo, env, "go", "install", "./cmd/lianad", "./cmd/liana")
	}
	for _, name := range []string{"lianad", "liana"} {
		requireText(t, name+" version", mustRun(t, bin, nil, filepath.Join(bin, name), "version"), name+" "+testTag+" ")
	}
}

// publishModule adds the module in src to the directory of a module proxy.
func publishModule(t *testing.T, proxy, src string) {
	goMod := []byte(readFile(t, src, "go.mod"))
	file, err := modfile.Parse("go.mod", goMod, nil)
	must(t, err)
	if len(file.Replace)+len(file.Exclude) > 0 {
		t.Error("go.mod has replace or exclude directives, which go install rejects")
	}
	// This fails for names that are invalid or differ only in case, and if the module is too large.
	path := file.Module.Mod.Path
	var archive bytes.Buffer
	must(t, zip.CreateFromDir(&archive, module.Version{Path: path, Version: testTag}, src))
	dir := filepath.Join(proxy, path, "@v")
	must(t, errors.Join(os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "list"), []byte(testTag+"\n"), 0o644),
		os.WriteFile(filepath.Join(dir, testTag+".info"), []byte(`{"Version":"`+testTag+`"}`), 0o644),
		os.WriteFile(filepath.Join(dir, testTag+".mod"), goMod, 0o644),
		os.WriteFile(filepath.Join(dir, testTag+".zip"), archive.Bytes(), 0o644)))
}

func TestReleaseWorkflowUsesNewestGoPatch(t *testing.T) {
	goMod, err := modfile.Parse("go.mod", []byte(readFile(t, "../../go.mod")), nil)
	must(t, err)
	minor := strings.TrimPrefix(semver.MajorMinor("v"+goMod.Go.Version), "v")
	requireText(t, "release.yml", readFile(t, "../../.github/workflows/release.yml"),
		"go-version: "+minor+".x\n", "check-latest: true\n")
}
