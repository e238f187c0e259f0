package api

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// clientLimit is the default maximum message size of a gRPC client.
const clientLimit = 4 << 20

// longNameSchema returns a schema whose names have the maximum length.
func longNameSchema(t *testing.T) *graph.Schema {
	t.Helper()
	name := func(c string) string { return strings.Repeat(c, 63) }
	s, err := graph.ParseSchema(fmt.Appendf(nil, `
vertices:
  - {name: %s, id: 1, metrics: [{name: %s, id: 1}]}
  - {name: %s, id: 2}
edges:
  - {name: %s, id: 1, from: %s, to: %s}
`, name("u"), name("m"), name("n"), name("l"), name("u"), name("n")))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestPageSizeIsReducedOnlyForLongNames(t *testing.T) {
	short, long := schemaCodec{Schema: graph.DefaultSchema()}, schemaCodec{Schema: longNameSchema(t)}
	def, _ := short.EdgeType("like")
	if n, err := pageSize(graph.MaxPageSize, short.edgeOverhead(def)); err != nil || n != graph.MaxPageSize {
		t.Errorf("default schema: %d, %v", n, err)
	}
	if n, err := pageSize(0, short.edgeOverhead(def)); err != nil || n != graph.DefaultPageSize {
		t.Errorf("no size given: %d, %v", n, err)
	}
	longDef, _ := long.EdgeType(strings.Repeat("l", 63))
	n, err := pageSize(graph.MaxPageSize, long.edgeOverhead(longDef))
	if worst := n*long.edgeOverhead(longDef) + 3*graph.MaxPageBytes; err != nil || worst > clientLimit || n < 1000 {
		t.Errorf("longest names: %d edges, up to %d bytes, %v", n, worst, err)
	}
	edges, err := idCodec{}.encoder(long, 1).encodePage(&pb.Vertex{
		Type: strings.Repeat("u", 63), Id: pb.FormatID(graph.MaxID),
	}, longDef, graph.Out,
		graph.ListPage{Edges: []edgelist.Edge{{Neighbor: graph.MaxID, Time: -1}}})
	if err != nil {
		t.Fatal(err)
	}
	emit := proto.Size(&pb.ListEdgesResponse{Edges: edges})
	if over := long.edgeOverhead(longDef); over < emit {
		t.Errorf("an encoded edge takes %d bytes, want at most the estimate of %d", emit, over)
	}
}

// Redis clients can create keys that are not valid UTF-8. Such keys must not break watches.
func TestEncodeCounterSanitizesInvalidUTF8(t *testing.T) {
	for _, key := range []string{"\xff\x00", "plain", "\u00e9"} {
		ref := schemaCodec{Schema: graph.DefaultSchema()}.encodeCounter(graph.CounterRef{Key: key}, "")
		if _, err := proto.Marshal(ref); err != nil {
			t.Errorf("key %q: %v", key, err)
		}
		if utf8.ValidString(key) != (ref.Key == key) {
			t.Errorf("key %q became %q, want a change only for invalid UTF-8", key, ref.Key)
		}
	}
}

func TestSetMembersFitClientLimit(t *testing.T) {
	sc := schemaCodec{Schema: longNameSchema(t)}
	members := make([]query.SetMember, 100_000)
	for i := range members {
		members[i] = query.SetMember{Type: 1, ID: graph.MaxID, InA: true, InB: true, TimeA: -1, TimeB: -1}
	}
	n := sc.fittingMembers(members, maxMemberBytes)
	size := proto.Size(&pb.IntersectManyResult{Members: new(idCodec).encoder(sc, n).encodeMembers(members[:n])})
	if size > maxMemberBytes || size < clientLimit*9/10 {
		t.Errorf("%d members take %d bytes, want slightly less than %d", n, size, maxMemberBytes)
	}
}
