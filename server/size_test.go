package server

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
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

func TestLargestPagesFitDefaultClientLimit(t *testing.T) {
	testscale.SkipRace(t, "the responses must reach the message limit")
	many := map[string]string{} // Many small pairs have the highest encoding overhead.
	for i := range 200 {
		many[fmt.Sprintf("%c%c", 'a'+i/26, 'a'+i%26)] = ""
	}
	labels := strings.Split("abcdefghijklmnop", "")
	large := map[string]string{"k": strings.Repeat("v", graph.MaxProps-8)}
	for _, c := range []struct {
		name       string
		attributes graph.Attributes
		edges      uint64
	}{
		{"no properties", graph.Attributes{}, graph.MaxPageSize + 10},
		{"one large pair", graph.Attributes{Properties: large}, 1300},
		{"many pairs", graph.Attributes{Properties: many}, 1300},
		{"many labels", graph.Attributes{Labels: labels, ExpireAt: 1 << 57}, graph.MaxPageSize},
	} {
		t.Run(c.name, func(t *testing.T) {
			fake := newFakeBackend()
			fake.schema = longNameSchema(t)
			r, ctx := serveBackend(t, fake, nil), testCtx(t)
			encoded, err := c.attributes.Encode()
			if err != nil {
				t.Fatal(err)
			}
			for i := range c.edges {
				fake.seed(graph.Mutation{
					Op: graph.OpAdd, Type: 1, Src: graph.MaxID, Dst: graph.MaxID - i, Time: 1 << 62, Props: encoded,
				})
			}
			req := &pb.ListEdgesRequest{
				Vertex: &pb.Vertex{Type: strings.Repeat("u", 63), Id: pb.FormatID(graph.MaxID)},
				Type:   strings.Repeat("l", 63), PageSize: graph.MaxPageSize,
			}
			seen, largest := map[uint64]bool{}, 0
			for {
				page, err := r.graph.ListEdges(ctx, req)
				if err != nil {
					t.Fatal(err)
				}
				largest = max(largest, proto.Size(page))
				for _, e := range page.Edges {
					seen[pb.IntID(e.Dst.Id)] = true
				}
				if page.NextPageToken == "" {
					break
				}
				req.PageToken = page.NextPageToken
			}
			if uint64(len(seen)) != c.edges {
				t.Errorf("unexpected number of edges: %d", len(seen))
			}
			if largest > clientLimit {
				t.Errorf("a page of %d bytes exceeds the client limit", largest)
			}
			t.Logf("largest page: %d bytes", largest)
		})
	}
}

func TestLargestBatchResponsesFitDefaultClientLimit(t *testing.T) {
	testscale.SkipRace(t, "the responses must reach the message limit")
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxMessageBytes = 16 << 20 }), testCtx(t)
	key := strings.Repeat("k", 500)
	refs := make([]*pb.CounterRef, graph.MaxBatch)
	incs := make([]*pb.Increment, graph.MaxBatch)
	for i := range refs {
		refs[i] = &pb.CounterRef{Key: key}
		incs[i] = &pb.Increment{Counter: refs[i], Delta: 1}
	}
	_, err := r.counters.BatchGet(ctx, &pb.BatchGetCountersRequest{Counters: refs})
	wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "counters")
	resp, err := r.counters.BatchGet(ctx, &pb.BatchGetCountersRequest{Counters: refs[:maxKeyBytes/len(key)]})
	if err != nil || proto.Size(resp) > clientLimit {
		t.Errorf("BatchGet returned %d bytes, %v; want at most the client limit", proto.Size(resp), err)
	}
	worst := &pb.MutateEdgesResponse{}
	for i := range graph.MaxBatch {
		v := rpcerr.Classify(&graph.InvalidError{Field: "f", Limit: "", Msg: strings.Repeat("x", 4096)})
		worst.Outcomes = append(worst.Outcomes, pb.Outcome_FAILED)
		worst.Errors = append(worst.Errors,
			&pb.ItemError{Index: uint32(i), Reason: "COMMAND_TOO_LARGE", Message: v.Message})
	}
	if n := proto.Size(worst); n > clientLimit {
		t.Errorf("the response to a completely failed batch has %d bytes, which exceeds the client limit", n)
	}
	if _, err := r.counters.BatchIncrBy(ctx, &pb.BatchIncrByRequest{Increments: incs}); err != nil {
		t.Errorf("increments: %v", err)
	}
}

func TestLargestIntersectManyResponseFitsDefaultClientLimit(t *testing.T) {
	testscale.SkipRace(t, "the responses must reach the message limit")
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	ms := make([]*pb.Mutation, 0, 2*query.MaxManyMembers)
	for i := range uint64(query.MaxManyMembers) {
		at := int64(1<<50 + i) // has the encoded length of a real timestamp
		ms = append(ms, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "follow", SrcId: "1", DstId: pb.FormatID(graph.MaxID - i), Time: at,
		},
			&pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(graph.MaxID - i), DstId: "7", Time: at,
			})
	}
	if resp, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: ms}); err != nil ||
		len(resp.Errors) > 0 {
		t.Fatal(err, resp.GetErrors())
	}
	req := &pb.IntersectManyRequest{
		A: edgeList(user(1), "follow", pb.Direction_OUT), Type: "like", Direction: pb.Direction_IN,
		Limit: query.MaxManyMembers, MaxEdges: query.MaxSetEdges,
	}
	for range query.MaxManyLists {
		req.Vertices = req.Vertices.Append(note(7))
	}
	resp, err := r.graph.IntersectMany(ctx, req)
	if err != nil {
		t.Fatal(err)
	}
	for _, res := range resp.Results {
		if len(res.Members) == 0 || !res.More {
			t.Fatalf("got %d members and more=%v, want a truncated, nonempty result", len(res.Members), res.More)
		}
	}
	if n := proto.Size(resp); n > clientLimit || n < clientLimit/2 {
		t.Errorf("%d bytes", n)
	}
}
