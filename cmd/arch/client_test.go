package arch

import "testing"

// Applications import the client, so it must not make them build the server or its dependencies.
func TestClientLinksNoServerCode(t *testing.T) {
	allowed := []string{
		module + "/proto/liana/v1", module + "/graph/consistency", module + "/kv/wire", module + "/kv/wait",
		module + "/graph/callmux", module + "/graph/protocodec", "github.com/planetscale/vtprotobuf/protohelpers",
		"google.golang.org/grpc/...", "google.golang.org/protobuf/...", "google.golang.org/genproto/...",
		"golang.org/x/net/...", "golang.org/x/sys/...", "golang.org/x/text/...", // dependencies of gRPC
	}
	client, ok := listModule(t)["graph/client"]
	if !ok {
		t.Fatal("package graph/client does not exist")
	}
	for _, dep := range client.Deps {
		if !isStandard(dep) && !matches(allowed, dep) {
			t.Errorf("graph/client depends on %s", dep)
		}
	}
}
