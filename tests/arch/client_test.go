package arch

import (
	"slices"
	"testing"
)

// clientLibraries lists the third-party packages that the Go client may depend on.
var clientLibraries = []string{
	"google.golang.org/grpc/...", "google.golang.org/protobuf/...", "google.golang.org/genproto/...",
}

// Applications inherit every requirement of the client's module, including those of its tests.
func TestClientModuleNeedsNoOtherLibraries(t *testing.T) {
	allowed := slices.Concat(clientLibraries, []string{module + "/proto/...", module + "/clients/go/..."})
	for name, p := range listModule(t) {
		if !within(name, "proto") && !within(name, "clients/go") {
			continue
		}
		for _, imp := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			if !isStandard(imp) && !matches(allowed, imp) {
				t.Errorf("%s imports %s; a test that needs it belongs in tests/conformance/goclient", name, imp)
			}
		}
	}
}
