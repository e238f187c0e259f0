package main

import (
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

// checkModules checks that the released modules require each other by version. TestRehearsal installs them.
func checkModules(t *testing.T, dist string) {
	root := unpack(t, filepath.Join(dist, "liana-"+testVersion+"-modules.tar"))
	for dir, required := range map[string][]string{".": {protoModule, clientModule}, "clients/go": {protoModule}} {
		goMod := readFile(t, root, dir, "go.mod")
		file, err := modfile.Parse("go.mod", []byte(goMod), nil)
		must(t, err)
		if len(file.Replace)+len(file.Exclude) > 0 {
			t.Errorf("%s/go.mod has replace or exclude directives, which go install rejects", dir)
		}

		for _, path := range required {
			requireText(t, dir+"/go.mod", goMod, path+" "+testTag)
			requireText(t, dir+"/go.sum", readFile(t, root, dir, "go.sum"), path+" "+testTag+" h1:")
		}
	}
}

func TestReleaseWorkflowUsesNewestGoPatch(t *testing.T) {
	goMod, err := modfile.Parse("go.mod", []byte(readFile(t, "../../go.mod")), nil)
	must(t, err)
	minor := strings.TrimPrefix(semver.MajorMinor("v"+goMod.Go.Version), "v")
	requireText(t, "release.yml", readFile(t, "../../.github/workflows/release.yml"), "image: golang:"+minor+"-")
}
