package main

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/CycloneDX/cyclonedx-go"
)

// checkSBOMs compares the bill of materials of the programs with the go command's list of their modules.
// It also requires the libraries that are relocated inside the Java client, where scanners cannot find them.
func checkSBOMs(t *testing.T, repo, dist string) {
	versions := readSBOM(t, filepath.Join(dist, hostPrefix+".cdx.json"))
	want := map[string]string{}
	list := []string{"go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}@{{.Version}}{{end}}"}
	env := platform{runtime.GOOS, runtime.GOARCH}.env()
	for module := range strings.FieldsSeq(mustRun(t, repo, env, append(list, programPackages...)...)) {
		name, version, _ := strings.Cut(module, "@")
		want[name] = version
	}
	want[serverModule] = testTag
	want[protoModule] = testTag
	want[clientModule] = testTag
	want["stdlib"] = strings.TrimPrefix(mustRun(t, repo, nil, "go", "env", "GOVERSION"), "go")
	for name, version := range want {
		if versions[name] != version {
			t.Errorf("the SBOM has version %q of %s, want %q", versions[name], name, version)
		}
		delete(versions, name)
	}
	if len(versions) != 1 || versions["uplot"] == "" {
		t.Errorf("besides the Go modules, the SBOM lists %v, want only uplot", versions)
	}

	versions = readSBOM(t, filepath.Join(dist, "liana-client-"+testVersion+".cdx.json"))
	for _, name := range []string{"liana-client", "grpc-netty-shaded", "protobuf-java", "guava"} {
		if versions[name] == "" {
			t.Errorf("the SBOM of the Java client does not list %s", name)
		}
	}
}

// readSBOM returns the version of each component, including the main one.
func readSBOM(t *testing.T, file string) map[string]string {
	var bom cyclonedx.BOM
	must(t, cyclonedx.NewBOMDecoder(strings.NewReader(readFile(t, file)), cyclonedx.BOMFileFormatJSON).Decode(&bom))
	versions := map[string]string{}
	for _, component := range append(*bom.Components, *bom.Metadata.Component) {
		requireText(t, "the package URL", component.PackageURL, "pkg:", "/"+component.Name+"@")
		versions[component.Name] = component.Version
	}
	return versions
}
