package node_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
)

// callForToken sends a request in JSON form to a unary or streaming method, and returns the token of
// the first response.
func callForToken(t *testing.T, conn *grpc.ClientConn, name, request string) (*graph.Token, error) {
	t.Helper()
	desc, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("liana.v1." + name))
	if err != nil {
		t.Fatal(name, err)
	}
	method := desc.(protoreflect.MethodDescriptor)
	req, resp := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
	if err := protojson.Unmarshal([]byte(request), req); err != nil {
		t.Fatal(name, err)
	}
	if err := conn.Invoke(testContext(t), "/liana.v1."+strings.ReplaceAll(name, ".", "/"), req, resp); err != nil {
		return nil, err
	}
	m := resp.ProtoReflect()
	if end := method.Output().Fields().ByName("end"); end != nil {
		m = m.Get(end).Message()
	}
	return graph.ParseToken(m.Get(m.Descriptor().Fields().ByName("token")).String())
}

func TestResponseTokensCoverRequestTokens(t *testing.T) {
	conn, err := grpc.NewClient(lianatest.Start(t).Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	call := func(name, format string, args ...any) *graph.Token {
		t.Helper()
		token, err := callForToken(t, conn, name, fmt.Sprintf(format, args...))
		if err != nil || token == nil {
			t.Fatalf("%s: got token %v, %v", name, token, err)
		}
		return token
	}
	const (
		user      = `{"type": "user", "id": "0"}`
		edge      = `"src": ` + user + `, "type": "follow", "dst": {"type": "user", "id": "1"}`
		mutations = `"mutations": [{"op": "ADD", "type": "follow", "src_id": "0", "dst_id": "2"}]`
		counter   = `"counter": {"key": "k"}`
	)
	previous := call("Counters.Set", `{"counter": {"key": "earlier"}, "value": 1}`)
	covers := func(a, b *graph.Token) bool { return a.Position(b.Seen[0].Slot) >= b.Seen[0].Position }
	obsolete := graph.Token{Cluster: previous.Cluster + 1, Seen: previous.Seen}
	for _, w := range [][2]string{
		{"Graph.AddEdge", `"edge": {` + edge + `}`},
		{"Graph.UpdateEdge", `"update_mask": ["TIME"], "edge": {` + edge + `}`},
		{"Graph.ToggleEdge", `"edge": {` + edge + `}`}, {"Graph.DeleteEdge", edge},
		{"Graph.MutateEdges", mutations}, {"Graph.MutateEdges", strings.ReplaceAll(mutations, "ADD", "DELETE")},
		{"Counters.IncrBy", `"increment": {"delta": 1, ` + counter + `}`},
		{"Counters.BatchIncrBy", `"increments": [{"delta": 1, ` + counter + `}]`},
		{"Counters.Set", counter}, {"Counters.Delete", counter},
	} {
		name, fields := w[0], w[1]
		state := func() *graph.Token {
			if strings.HasPrefix(name, "Graph") {
				return call("Graph.HasEdge", "{%s}", edge)
			}
			return call("Counters.BatchGet", `{"counters": [{"key": "k"}]}`)
		}
		before := state()
		_, err := callForToken(t, conn, name, `{"token": "bad", `+fields+`}`)
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "token") ||
			!covers(before, state()) {
			t.Errorf("%s with a malformed token: got %v, want an invalid token and no change", name, err)
		}
		if got := call(name, `{"token": %q, %s}`, previous.Encode(), fields); !covers(got, previous) ||
			!covers(got, state()) {
			t.Errorf("%s: token %+v does not cover both writes", name, got)
		}
		got := call(name, `{"token": %q, %s}`, obsolete.Encode(), fields)
		if got.Cluster != previous.Cluster || covers(got, previous) || !covers(got, state()) {
			t.Errorf("%s with a token of another cluster: got %+v, want only the new write", name, got)
		}
	}

	var vertices []string
	for id := range uint64(100) {
		vertices = append(vertices, `"`+pb.FormatID(id)+`"`)
	}
	feed := `"metrics": ["views"], "vertices": {"types": ["note"], "ids": [` + strings.Join(vertices, ",") + `]}`
	for _, r := range [][2]string{
		{"Graph.HasEdge", edge}, {"Graph.ListEdges", `"type": "like", "vertex": ` + user},
		{"Graph.Traverse", `"steps": [{"type": "follow"}], "start": ` + user},
		{"Graph.GetVertices", feed}, {"Graph.GetVertices", `"vertices": {}`},
		{"Counters.BatchGet", `"counters": [{"key": "k"}]`},
	} {
		got := call(r[0], `{"consistency": {"token": %q}, %s}`, previous.Encode(), r[1])
		if !covers(got, previous) || got.Overflow {
			t.Errorf("%s: got token %+v, want one that covers %+v without overflow", r[0], got, previous)
		}
	}
	if call("Graph.GetVertices", "{%s}", feed).Overflow {
		t.Error("a feed read started a session with an overflowed token")
	}
}

// Concurrent calls of one session rotate over three nodes. The session must see each of its likes,
// and end with a token that followers and caches can serve.
func TestConcurrentSessionOnThreeNodes(t *testing.T) {
	simtest.Run(t, testConcurrentSessionOnThreeNodes)
}

func testConcurrentSessionOnThreeNodes(t *testing.T, cluster *simtest.Cluster) {
	ctx := testContext(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := cluster.Client(cluster.Start(3, func(i int, cfg *node.Config) {
		if i == 0 {
			cfg.Shards = 3
		}
		cfg.Cluster.SpreadLeaders = true
		cfg.Host.Logger = node.NewLogger(*cfg, t.Output())
	})...)
	session, likes := c.Session(""), client.List{Type: "like", Incoming: true}
	notes := make([]client.Vertex, 120)
	var group errgroup.Group
	group.SetLimit(8)
	for i := range notes {
		notes[i] = client.V("note", fmt.Sprint(i))
		group.Go(func() error {
			_, likeErr := session.AddEdge(ctx, client.E(client.V("user", "0"), "like", notes[i]))
			_, viewErr := session.IncrBy(ctx, client.Counter{Key: notes[i].ID}, 1)
			counts, err := session.BatchCountEdges(ctx, likes, notes[i:i+1])
			if err == nil && counts[0] != 1 {
				err = fmt.Errorf("the session missed its like of note %d", i)
			}
			return errors.Join(likeErr, viewErr, err)
		})
	}
	must(group.Wait())
	for compact := false; !compact; {
		counts, err := session.BatchCountEdges(ctx, likes, notes)
		if err != nil || slices.Contains(counts, 0) {
			t.Fatalf("got counts %v, %v; want all 1", counts, err)
		}
		token, err := graph.ParseToken(session.Token())
		must(err)
		compact = !token.Overflow && len(token.Pending) == 0
	}
}
