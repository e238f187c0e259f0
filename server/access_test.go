package server

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// keyring holds the secrets of one key per role, and of a write key restricted to likes.
type keyring struct {
	metrics, read, write, admin, likes string
	keys                               []auth.Key
	version                            uint64
}

func newKeyring(t *testing.T, s *Server) *keyring {
	t.Helper()
	k := &keyring{}
	add := func(key auth.Key) string {
		generated, secret := auth.GenerateKey(key)
		k.keys = append(k.keys, generated)
		return secret
	}
	k.read, k.write = add(auth.Key{Name: "reader", Role: auth.Read}), add(auth.Key{Name: "writer", Role: auth.Write})
	k.metrics = add(auth.Key{Name: "prometheus", Role: auth.Metrics})
	like, _ := graph.DefaultSchema().EdgeType("like")
	k.admin = add(auth.Key{Name: "ops", Role: auth.Admin})
	k.likes = add(auth.Key{
		Name: "likes", Role: auth.Write, Grants: []auth.Grant{{Identity: like.Identity(), Name: like.Name}},
	})
	k.install(t, s)
	return k
}

func (k *keyring) install(t *testing.T, s *Server) {
	t.Helper()
	text, err := auth.Encode(k.keys)
	if err != nil {
		t.Fatal(err)
	}
	k.version++
	if err := s.Authenticator().UpdateKeys(k.version, text); err != nil {
		t.Fatal(err)
	}
}

// revoke removes the key with the given name.
func (k *keyring) revoke(t *testing.T, s *Server, name string) {
	t.Helper()
	k.keys = slices.DeleteFunc(k.keys, func(key auth.Key) bool { return key.Name == name })
	k.install(t, s)
}

func withKey(ctx context.Context, secret string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+secret)
}

// Edge type restrictions rely on field names. If this test fails for a new field with "type" in its
// name, update isEdgeType or the exceptions below.
func TestEdgeTypeFieldsAreRecognized(t *testing.T) {
	got := map[string]bool{}
	seen := map[protoreflect.FullName]bool{}
	var walk func(m protoreflect.MessageDescriptor)
	walk = func(m protoreflect.MessageDescriptor) {
		if seen[m.FullName()] {
			return
		}
		seen[m.FullName()] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			switch {
			case f.Message() != nil:
				walk(f.Message())
			case f.Kind() == protoreflect.StringKind && strings.Contains(string(f.Name()), "type"):
				got[string(m.Name()+"."+f.Name())] = isEdgeType(f)
			}
		}
	}
	addFile := func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			for j := range f.Services().Get(i).Methods().Len() {
				walk(f.Services().Get(i).Methods().Get(j).Input())
			}
		}
		return true
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("liana.v1", addFile)
	protoregistry.GlobalFiles.RangeFilesByPackage("liana.tools.v1", addFile)
	for name, edge := range got {
		want := name != "Vertex.type" && !strings.HasSuffix(name, ".vertex_types") && name != "VertexBatch.types" &&
			!strings.HasSuffix(name, ".vertex_type") &&
			!strings.HasSuffix(name, ".neighbor_type") && !strings.HasSuffix(name, ".dst_type") &&
			!strings.HasSuffix(name, ".src_type") && !strings.HasSuffix(name, ".dst_types")
		if edge != want {
			t.Errorf("isEdgeType(%s) = %v, want the opposite", name, edge)
		}
	}
	for _, name := range []string{"Condition.type", "ListKind.type", "ClearEdgesRequest.type"} {
		if !got[name] {
			t.Errorf("%s is not recognized", name)
		}
	}
	if len(got) < 12 {
		t.Errorf("found %d fields, want at least 12", len(got))
	}
}

// A condition reveals whether an edge exists, so the key must cover its type too.
func TestRestrictedKeyCoversNestedEdgeTypes(t *testing.T) {
	r := newTestEnv(t, nil)
	ctx := withKey(testCtx(t), newKeyring(t, r.Server).likes)
	for name, allowed := range map[string]bool{"like": true, "favorite": false} {
		like, conditions := &pb.Edge{Src: user(1), Type: "like", Dst: note(2)}, []*pb.Condition{{Type: name}}
		mutations := []*pb.Mutation{{Op: pb.MutationOp_ADD, Type: "like", Conditions: conditions}}
		tops := []*pb.ListTop{{List: &pb.ListKind{Type: name}, Limit: 1}}
		extra := &pb.Via{Type: "like", ExtraTypes: []string{name}}
		for req, method := range map[proto.Message]string{
			&pb.AddEdgeRequest{Edge: like, Conditions: conditions}:                       "AddEdge",
			&pb.UpdateEdgeRequest{Edge: like, Conditions: conditions}:                    "UpdateEdge",
			&pb.ToggleEdgeRequest{Edge: like, Conditions: conditions}:                    "ToggleEdge",
			&pb.DeleteEdgeRequest{Type: "like", Conditions: conditions}:                  "DeleteEdge",
			&pb.ListEdgesRequest{Type: name, Via: &pb.Via{Type: "like"}}:                 "ListEdges",
			&pb.ListEdgesRequest{Type: "like", Via: &pb.Via{Type: name}}:                 "ListEdges",
			&pb.ListEdgesRequest{Type: "like", Via: extra}:                               "ListEdges",
			&pb.MutateEdgesRequest{Mutations: mutations}:                                 "MutateEdges",
			&pb.ClearEdgesRequest{Type: name}:                                            "ClearEdges",
			&pb.GetVerticesRequest{ViewerEdges: []string{"like"}, TopLabels: tops}:       "GetVertices",
			&pb.GetVerticesRequest{ViewerEdges: []string{"like"}, NewestNeighbors: tops}: "GetVertices",
		} {
			err := r.conn.Invoke(ctx, "/liana.v1.Graph/"+method, req, &emptypb.Empty{})
			if denied := status.Code(err) == codes.PermissionDenied; denied == allowed {
				t.Errorf("%s(%v): got %v, want allowed=%t", method, req, err, allowed)
			}
		}
	}
}

func TestRestrictedKeyCanSendEmptyBatch(t *testing.T) {
	r := newTestEnv(t, nil)
	ctx := withKey(testCtx(t), newKeyring(t, r.Server).likes)
	if _, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{}); err != nil {
		t.Error(err)
	}
}

func TestGRPCEnforcesRoles(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	edge := &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: "like", Dst: &pb.Vertex{Type: "note", Id: "2"}}
	follow := &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: "follow", Dst: &pb.Vertex{Type: "user", Id: "2"}}
	add := func(e *pb.Edge) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
			return err
		}
	}
	has := func(ctx context.Context) error {
		_, err := r.graph.HasEdge(ctx, &pb.HasEdgeRequest{Src: edge.Src, Type: "like", Dst: edge.Dst})
		return err
	}
	export := func(ctx context.Context) error {
		s, err := r.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{})
		if err == nil {
			_, err = s.Recv()
		}
		if err == io.EOF {
			return nil
		}
		return err
	}
	const ok, denied, anonymous = codes.OK, codes.PermissionDenied, codes.Unauthenticated
	for _, c := range []struct {
		what                                 string
		call                                 func(context.Context) error
		read, write, admin, likes, none, bad codes.Code
	}{
		{"read", has, ok, ok, ok, ok, anonymous, anonymous},
		{"write", add(edge), denied, ok, ok, ok, anonymous, anonymous},
		{"write another type", add(follow), denied, ok, ok, denied, anonymous, anonymous},
		{"export", export, denied, denied, ok, denied, anonymous, anonymous},
	} {
		for secret, want := range map[string]codes.Code{
			k.read: c.read, k.write: c.write, k.admin: c.admin, k.likes: c.likes, "": c.none, k.read + "x": c.bad,
			k.metrics: denied,
		} {
			ctx := testCtx(t)
			if secret != "" {
				ctx = withKey(ctx, secret)
			}
			err := c.call(ctx)
			if status.Code(err) != want {
				t.Errorf("%s with %q: %v, want %v", c.what, secret, err, want)
			}
			if err != nil && secret != "" && strings.Contains(err.Error(), secret) {
				t.Errorf("the error leaks the key: %v", err)
			}
		}
	}
}

func TestHTTPEnforcesRoles(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	get := func(path, secret string) int {
		req, err := http.NewRequestWithContext(testCtx(t), http.MethodGet, "http://"+r.HTTPAddr()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if secret != "" {
			req.Header.Set("Authorization", "Bearer "+secret)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		_, _ = io.Copy(io.Discard, res.Body)
		return res.StatusCode
	}
	for _, c := range []struct {
		path                                     string
		none, metrics, read, admin, likes, wrong int
	}{
		{"/healthz", 200, 200, 200, 200, 200, 200},
		{"/readyz", 200, 200, 200, 200, 200, 200},
		{"/docs", 200, 200, 200, 200, 200, 200},
		{"/metrics", 401, 200, 200, 200, 403, 401},
		{"/console/", 401, 403, 200, 200, 403, 401},
		{"/console/explore?key=a", 401, 403, 200, 200, 403, 401},
		{"/debug/pprof/", 401, 403, 403, 200, 403, 401},
		{"/debug/pprof/cmdline", 401, 403, 403, 200, 403, 401},
		{"/v1/vertices/note/7/edges/like?direction=IN", 401, 403, 200, 200, 200, 401},
		{"/v1/schema", 401, 403, 200, 200, 403, 401},
	} {
		for secret, want := range map[string]int{
			"": c.none, k.metrics: c.metrics, k.read: c.read, k.admin: c.admin, k.likes: c.likes, "wrong": c.wrong,
		} {
			if got := get(c.path, secret); got != want {
				t.Errorf("%s with %q: %d, want %d", c.path, secret, got, want)
			}
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

func TestRevokingKeyEndsItsStreams(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	heartbeats := make(chan struct{}, 1)
	r.fake.hook(func(f *fakeBackend) { f.heartbeats = heartbeats })
	stream := openWatch(withKey(testCtx(t), k.write), t, r.conn)
	receive := func() error {
		heartbeats <- struct{}{}
		_, err := stream.Recv()
		return err
	}

	k.revoke(t, r.Server, "reader")
	if err := receive(); err != nil {
		t.Errorf("after revoking an unrelated key: %v", err)
	}
	k.revoke(t, r.Server, "writer")
	if err := receive(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("with a revoked key: got %v, want Unauthenticated", err)
	}
}

// Local clients have full access until a key exists. A local proxy must not extend that access to
// remote clients.
func TestProxiedRequestsAreNotLocal(t *testing.T) {
	r := newTestEnv(t, nil)
	for _, name := range []string{
		"X-Forwarded-For", "Forwarded", "Via", "X-Real-Ip", "X-Forwarded-Host", "X-Forwarded-Proto",
	} {
		for _, path := range []string{"/v1/schema", "/metrics", "/console/"} {
			if got := doHTTP(t, r.Server, "GET", path, "", name, "for=10.0.0.1"); got.code != 401 {
				t.Errorf("%s with header %s: got status %d, want 401", path, name, got.code)
			}
		}
		ctx := metadata.AppendToOutgoingContext(testCtx(t), name, "10.0.0.1")
		if _, err := r.admin.GetSchema(ctx, &pb.GetSchemaRequest{}); status.Code(err) != codes.Unauthenticated {
			t.Errorf("gRPC with header %s: got %v, want Unauthenticated", name, err)
		}
	}
}

func TestRestrictedKeyReadsOnlyRankingsOfItsEdgeTypes(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(graph.DefaultSchema().YAML() +
		"rankings: [{name: liked, count: liked_by}, {name: followed, count: followed_by}, " +
		"{name: seen, metric: views}]"))
	if err != nil {
		t.Fatal(err)
	}
	r := newTestEnv(t, nil)
	caller, err := r.Server.Authenticator().Authenticate(newKeyring(t, r.Server).likes, func() bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	for name, allowed := range map[string]bool{"liked": true, "followed": false, "seen": false, "like": false} {
		if err := checkEdgeTypes(caller, schema, &pb.GetRankingRequest{Name: name}); (err == nil) != allowed {
			t.Errorf("ranking %s: got error %v, want allowed=%t", name, err, allowed)
		}
	}
}
