package arch

import (
	"regexp"
	"strings"
	"testing"
)

// The official image does not download a newer compiler.
func TestDockerfileHasTheModulesGoVersion(t *testing.T) {
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(readGuide(t, "go.mod"))[1]
	if want := "ARG GO_IMAGE=golang:" + version + "\n"; !strings.Contains(readGuide(t, "Dockerfile"), want) {
		t.Errorf("the Dockerfile lacks the line %q", want)
	}
}

func TestDockerContextHasAllSources(t *testing.T) {
	var included []string
	for line := range strings.Lines(readGuide(t, ".dockerignore")) {
		if dir, ok := strings.CutPrefix(strings.TrimSpace(line), "!"); ok {
			included = append(included, dir+"/...")
		}
	}

	for _, program := range []string{"cmd/lianad", "cmd/liana"} {
		for _, dep := range listModule(t)[program].Deps {
			if name, ok := strings.CutPrefix(dep, module+"/"); ok && !matches(included, name) {
				t.Errorf("%s needs %s, which .dockerignore excludes", program, name)
			}
		}
	}
}
