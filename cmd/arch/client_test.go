package arch

import (
	"slices"
	"strings"
	"testing"
)

// clientLibraries lists the third-party packages that the Go client may depend on.
var clientLibraries = []string{
	"github.com/planetscale/vtprotobuf/protohelpers",
	"google.golang.org/grpc/...", "google.golang.org/protobuf/...", "google.golang.org/genproto/...",
	"golang.org/x/net/...", "golang.org/x/sys/...", "golang.org/x/text/...", // dependencies of gRPC
}

// Applications import the client, so it must not make them build the server or its dependencies.
func TestClientLinksNoServerCode(t *testing.T) {
	allowed := slices.Concat(clientLibraries, []string{
		module + "/proto/liana/v1", module + "/graph/consistency", module + "/kv/wire", module + "/kv/wait",
		module + "/proto/callmux", module + "/proto/protocodec",
	})
	client, ok := listModule(t)["proto/clients/go/client"]
	if !ok {
		t.Fatal("package proto/clients/go/client does not exist")
	}
	for _, dep := range client.Deps {
		if !isStandard(dep) && !matches(allowed, dep) {
			t.Errorf("proto/clients/go/client depends on %s", dep)
		}
	}
}

// "go mod tidy" adds the test dependencies of every package that an application imports, directly or
// indirectly, to the application's go.sum.
func TestClientTestsNeedNoServerLibraries(t *testing.T) {
	allowed := slices.Concat(clientLibraries, []string{module + "/...", "go.uber.org/goleak"})
	forbidden := func(dep string) bool { return !isStandard(dep) && !matches(allowed, dep) }
	pkgs := listModule(t)
	find := func(path string) listedPackage { return pkgs[strings.TrimPrefix(path, module+"/")] }
	for _, path := range slices.Concat([]string{"proto/clients/go/client"}, pkgs["proto/clients/go/client"].Deps) {
		p := find(path)
		for _, imp := range slices.Concat(p.TestImports, p.XTestImports) {
			deps := slices.Concat([]string{imp}, find(imp).Deps)
			if i := slices.IndexFunc(deps, forbidden); i >= 0 {
				t.Errorf("a test of %s imports %s, which adds %s to the go.sum of applications; "+
					"move the test to cmd/conformance/goclient", p.name(), imp, deps[i])
			}
		}
	}
}
