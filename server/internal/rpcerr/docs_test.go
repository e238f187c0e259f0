package rpcerr

import (
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/web"
)

func TestEveryCallAndReasonIsDocumented(t *testing.T) {
	b, err := os.ReadFile("../../../docs/api.md")
	if err != nil {
		t.Fatal(err)
	}
	doc := string(b)
	for _, desc := range []grpc.ServiceDesc{pb.Graph_ServiceDesc, pb.Counters_ServiceDesc, pb.Changes_ServiceDesc, pb.Admin_ServiceDesc, pb.Cache_ServiceDesc, pb.Activity_ServiceDesc, pb.Sink_ServiceDesc} {
		for _, m := range desc.Methods {
			if !strings.Contains(doc, "`"+m.MethodName+"`") {
				t.Errorf("docs/api.md does not mention %s", m.MethodName)
			}
		}
		for _, s := range desc.Streams {
			if !strings.Contains(doc, "`"+s.StreamName+"`") {
				t.Errorf("docs/api.md does not mention %s", s.StreamName)
			}
		}
	}
	rows := append(slices.Clone(rules), rule{Reason: reasonInvalid}, rule{Reason: reasonInternal})
	known := map[string]bool{}
	for _, r := range rows {
		known[r.Reason] = true
		if !strings.Contains(doc, "| `"+r.Reason+"` |") {
			t.Errorf("docs/api.md does not explain %s", r.Reason)
		}
	}
	for _, reason := range web.Reasons() {
		known[reason] = true
		if !strings.Contains(doc, "| `"+reason+"` |") {
			t.Errorf("docs/api.md does not explain %s", reason)
		}
	}
	for line := range strings.Lines(doc[strings.Index(doc, "| Reason |"):]) {
		cells := strings.Split(line, "`")
		if strings.HasPrefix(line, "| `") && !known[cells[1]] {
			t.Errorf("docs/api.md documents %s, which the server never returns", cells[1])
		}
	}
}
