package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

func TestRankingThroughGateway(t *testing.T) {
	t.Parallel()
	cfg, ctx := testConfig(t), testContext(t)
	cfg.Shards, cfg.Schema = 2, filepath.Join(t.TempDir(), "schema.yaml")
	schema := strings.Replace(stringIDSchema, "comment]}", "comment], inverse: liked_by}", 1)
	checked(0, os.WriteFile(cfg.Schema, []byte(schema), 0o600))(t)
	storage, storageCfg := startNode(t, cfg), cfg
	checked(0, storage.WaitReady(ctx))(t)
	cfg = testConfig(t)
	cfg.Cluster.Join, cfg.Cluster.Roles = storage.Info().PeerAddr, node.RoleGateway
	gateway := startNode(t, cfg)
	checked(0, gateway.WaitReady(ctx))(t)
	conn := checked(client.Dial(client.Config{Addrs: []string{gateway.Info().GRPCAddr}, DisableRetries: true}))(t)
	defer conn.Close()
	g := pb.NewGraphClient(conn)

	for i, note := range []string{"a", "b", "c", "d"} {
		for user := range i + 1 {
			edge := &pb.Edge{Src: userOf(fmt.Sprint("u", user)), Type: "like", Dst: noteOf(note)}
			checked(g.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge}))(t)
		}
	}
	schema += "rankings: [{name: hot, count: liked_by, window: 1h}]"
	checked(pb.NewAdminClient(conn).PutSchema(ctx, &pb.PutSchemaRequest{Yaml: schema}))(t)
	for _, req := range []*pb.GetRankingRequest{{Name: "cold"}, {Name: "hot", Limit: 1001}} {
		if _, err := g.GetRanking(ctx, req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: got error %v, want InvalidArgument", req, err)
		}
	}
	await := func(want string) {
		t.Helper()
		for got := ""; got != want; time.Sleep(20 * time.Millisecond) {
			if ctx.Err() != nil {
				t.Fatalf("got %q, want %q", got, want)
			}
			resp, err := g.GetRanking(ctx, &pb.GetRankingRequest{Name: "hot", Limit: 3})
			got = ""
			if err != nil {
				got = status.Code(err).String()
			}
			for _, e := range resp.GetEntries() {
				got += fmt.Sprintf("%s:%s=%d ", e.GetVertex().GetType(), e.GetVertex().GetId(), e.GetCount())
			}
		}
	}
	await("note:d=4 note:c=3 note:b=2 ")
	closeNode(t, storage)
	await(codes.Unavailable.String())

	// The checkpoints share the store with the catalog and the shards, which must not mistake them for their own.
	restarted := startStringNode(t, storageCfg) // Reading IDs does not use its hash function.
	resp := checked(restarted.GetRanking(ctx, &pb.GetRankingRequest{Name: "hot"}))(t)
	if len(resp.GetEntries()) != 4 {
		t.Errorf("after a restart: got %v, want four notes", resp)
	}
}
