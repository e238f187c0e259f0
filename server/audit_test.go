package server

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/clocktest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// Every admin call is recorded regardless of its outcome, and no record contains a secret.
func TestAdminCallsAreAudited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	r := newTestEnv(t, func(c *Config) { c.AuditFile = path })
	k := newKeyring(t, r.Server)
	if _, err := r.admin.PutSchema(withKey(testCtx(t), k.read),
		&pb.PutSchemaRequest{Yaml: "x"}); status.Code(err) != codes.PermissionDenied {
		t.Fatal(err)
	}
	if _, err := r.admin.PutSchema(withKey(testCtx(t), k.admin),
		&pb.PutSchemaRequest{Yaml: strings.Repeat("x", 1000)}); err == nil {
		t.Fatal("PutSchema accepted an invalid schema")
	}
	if _, err := r.admin.GetSchema(withKey(testCtx(t), k.admin), &pb.GetSchemaRequest{}); err != nil {
		t.Fatal(err)
	}
	// A user may pass the whole secret instead of the key ID by mistake.
	keys := pb.NewAuthClient(r.conn)
	if _, err := keys.RevokeKey(withKey(testCtx(t), k.admin), &pb.RevokeKeyRequest{Id: k.read}); err == nil ||
		strings.Contains(err.Error(), k.read) {
		t.Fatalf("RevokeKey with a secret: got %v, want an error that hides the secret", err)
	}
	stream, err := r.admin.ExportEdges(withKey(testCtx(t), k.admin), &pb.ExportEdgesRequest{Type: "like"})
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = stream.Recv()
	}
	poll.Until(t, "the audit record of the export", func() bool {
		text, _ := os.ReadFile(path)
		return strings.Count(string(text), "\n") >= 4
	})
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := []map[string]string{
		{"method": "/liana.v1.Admin/PutSchema", "caller": "reader (", "code": "PermissionDenied", "peer": "127.0.0.1:"},
		{"method": "/liana.v1.Admin/PutSchema", "caller": "ops (", "code": "InvalidArgument", "request": `yaml="xxx`},
		{"method": "/liana.v1.Auth/RevokeKey", "request": `id="liana_`},
		{"method": "/liana.v1.Admin/ExportEdges", "caller": "ops (", "code": "OK", "request": `type="like"`},
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if len(lines) != len(want) {
		t.Fatalf("got %d records, want 4:\n%s", len(lines), text)
	}
	for i, line := range lines {
		var got map[string]string
		if err := json.Unmarshal([]byte(line), &got); err != nil || len(line) > 500 {
			t.Fatalf("%s: %v", line, err)
		}
		for key, begin := range want[i] {
			if !strings.HasPrefix(got[key], begin) {
				t.Errorf("line %d: %s is %q, want %q", i, key, got[key], begin)
			}
		}
	}
	for _, secret := range []string{k.read, k.admin} {
		if strings.Contains(string(text), secret) {
			t.Error("the audit log contains a secret")
		}
	}
}

// Profile requests are audited. Denied requests are rate limited so that they cannot fill the disk.
func TestProfilesAndDeniedCallsAreAudited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	r := newTestEnv(t, func(c *Config) { c.AuditFile = path })
	k := newKeyring(t, r.Server)
	const requested = 100
	start := time.Now()
	for range requested {
		got := doHTTP(t, r.Server, "GET", "/debug/pprof/cmdline", "", "Authorization", "Bearer "+k.read)
		if got.code != 403 {
			t.Fatal(got.code)
		}
	}
	seconds := int(time.Since(start)/time.Second) + 2
	got := doHTTP(t, r.Server, "GET", "/debug/pprof/cmdline?x=1", "", "Authorization", "Bearer "+k.admin)
	if got.code != 200 {
		t.Fatal(got.code)
	}
	var text string
	poll.Until(t, "the audit record of the profile", func() bool {
		b, _ := os.ReadFile(path)
		text = string(b)
		return strings.Contains(text, `"caller":"ops (`)
	})
	if !strings.Contains(text, `"method":"GET /debug/pprof/cmdline"`) ||
		!strings.Contains(text, `"request":"x=1","code":"OK"`) {
		t.Error(text)
	}
	if n := strings.Count(text, "PermissionDenied"); n == 0 || n > maxDenialsPerSecond*seconds {
		t.Errorf("got %d records for %d denials in %d s, want some but within the rate limit", n, requested, seconds)
	}
}

func TestAuditLogCountsSuppressedDenials(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var out strings.Builder
		audit := newAuditLog(slog.New(slog.NewTextHandler(&out, nil)), nil)
		caller, err := auth.NewAuthenticator(true).Authenticate("", func() bool { return true })
		if err != nil {
			t.Fatal(err)
		}
		deny := func() {
			audit.write(adminCallMessage, "method", caller, "peer",
				func() string { return "" }, time.Now(), codes.PermissionDenied)
		}
		for range 1000 {
			deny()
		}
		if n := strings.Count(out.String(), "\n"); n != maxDenialsPerSecond {
			t.Errorf("got %d records, want %d", n, maxDenialsPerSecond)
		}
		time.Sleep(time.Second)
		deny()
		if want := "suppressed=990\n"; !strings.HasSuffix(out.String(), want) {
			t.Errorf("log = %s, want suffix %q", &out, want)
		}
	})
}

// String IDs may be personal data, and the audit log is never erased.
func TestAuditOmitsStringIDs(t *testing.T) {
	got := summarizeRequest(nil, &toolsv1.InternLoadIdsRequest{VertexType: "user", Ids: []string{"alice@example.com"}})
	if want := `vertex_type="user" ids=(secret)`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAuditNamesVertices(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user, ids: string}, {name: note}]
edges: [{name: like, from: user, to: note}]`))
	if err != nil {
		t.Fatal(err)
	}
	for want, v := range map[string]*pb.Vertex{
		"note:123":                               {Type: "note", Id: "123"},
		"user:sha256:a665a45920422f9d":           {Type: "user", Id: "123"},
		"note:sha256:ba7816bf8f01cfea":           {Type: "note", Id: "abc"},
		"(unknown type):sha256:a665a45920422f9d": {Type: "usr", Id: "123"},
	} {
		got := summarizeRequest(schema, &pb.ClearEdgesRequest{Vertex: v, Type: "like", Direction: pb.Direction_IN})
		if want := "vertex=" + want + ` type="like" direction=IN`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAuditListsAllVerticesOfAJob(t *testing.T) {
	schema := graph.DefaultSchema()
	req := &pb.HideVertexRequest{Vertices: pb.NewVertexBatch(user(1), note(7), user(2), &pb.Vertex{Type: "x", Id: "a"})}
	got := summarizeRequest(schema, req) + listVertices(schema, req, codes.Unknown)
	if want := "vertices=4 (unknown type):[sha256:ca978112ca1bbdca] note:[7] user:[1 2]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := listVertices(schema, req, codes.PermissionDenied); got != "" {
		t.Errorf("got %q for a denied call, want nothing", got)
	}

	for _, malformed := range []*pb.VertexBatch{
		{Ids: []string{"1"}},
		{Types: []string{"user"}, Ids: []string{"1", "2"}, PackedIds: []uint64{1}},
		{Types: []string{"user"}, PackedIds: make([]uint64, graph.MaxBatch+1)},
	} {
		if got := listVertices(schema, &pb.HideVertexRequest{Vertices: malformed}, codes.Unavailable); got != "" {
			t.Errorf("got %d bytes for a malformed batch, want nothing", len(got))
		}
	}
}
