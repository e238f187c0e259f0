package admin_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// The new cluster has lower positions and an older schema than the tokens of the old one require.
func TestNewClusterAcceptsOnlyConsistencyTokensOfTheOldOne(t *testing.T) {
	t.Parallel()
	ctx, clip := t.Context(), client.V("clip", "intro")
	connect := func(n *clitest.Node) *client.Client {
		c, err := client.New(client.Config{Addrs: []string{n.Info().GRPCAddr}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	like := func(s *client.Session, user string) {
		t.Helper()
		r, err := s.AddEdge(ctx, client.E(client.V("user", user), "like", clip), client.ForwardOnly())
		if err != nil || !r.Created {
			t.Fatalf("like by user %s: got %+v, %v, want a new edge", user, r, err)
		}
	}
	wantLikes := func(c *client.Client, token string, want uint64) {
		t.Helper()
		resp, err := lianav1.NewGraphClient(c.Conn()).CountEdges(ctx, &lianav1.CountEdgesRequest{
			Vertex:      &lianav1.Vertex{Type: "clip", Id: "intro"},
			Type:        "like",
			Direction:   lianav1.Direction_IN,
			Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_AT_LEAST_AS_FRESH, Token: token},
		})
		if err != nil || resp.GetCount() != want {
			t.Fatalf("got %d likes, %v, want %d", resp.GetCount(), err, want)
		}
	}
	watch := func(c *client.Client, token string) (*lianav1.WatchResponse, error) {
		stream, err := lianav1.NewChangesClient(c.Conn()).Watch(ctx, &lianav1.WatchRequest{ResumeToken: token})
		if err != nil {
			return nil, err
		}
		return stream.Recv()
	}

	oldNode := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) })
	oldNode.Want("schema put "+clitest.ClipSchemaFile(t, ", {name: shares}", ""), "version 2")
	old := connect(oldNode)
	session := old.Session("")
	for _, user := range []string{"1", "2", "3", "4"} {
		like(session, user)
	}
	cookie := session.Token()
	first, err := watch(old, "")
	if err != nil {
		t.Fatal(err)
	}

	c := connect(clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) }))
	wantLikes(c, cookie, 0)
	session = c.Session(cookie)
	like(session, "1")
	wantLikes(c, session.Token(), 1)
	wantLikes(c, session.Token()+"."+cookie, 1)

	_, err = watch(c, first.GetResumeToken())
	if !errors.Is(err, client.ErrWrongCluster) || !strings.Contains(err.Error(), "discard the data") {
		t.Errorf("resuming the watch returned %v, want ErrWrongCluster and the advice to discard its data", err)
	}

	_, err = lianav1.NewGraphClient(c.Conn()).MutateEdges(ctx, &lianav1.MutateEdgesRequest{
		Mutations: []*lianav1.Mutation{
			{Op: lianav1.MutationOp_ADD, Type: "like", SrcId: "1", DstType: "note", DstId: "2"},
		},
		UnchangedSince: first.GetResumeToken(),
	})
	if !errors.Is(err, client.ErrWrongCluster) {
		t.Errorf("a write with unchanged_since returned %v, want ErrWrongCluster", err)
	}
}

// The gateway's caches and string IDs belong to the old cluster, so it must not continue with the new one.
func TestGatewayStopsIfNewClusterTakesOver(t *testing.T) {
	t.Parallel()
	old := clitest.StartNodeWith(t, func(c *node.Config) { c.PeerAddr = freeport.Addr() })
	gateway := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Shards, c.Cluster.Join, c.Cluster.Roles = 0, old.Info().PeerAddr, node.RoleGateway
	})
	gateway.Await("edge add user:1 like note:1", "")

	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.PeerAddr = old.Info().PeerAddr })
	gateway.Want("--timeout 1s edge add user:1 like note:2", "error:")
	n.Want("edge count user:1 like", `^0\n`)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := gateway.Wait(ctx); !errors.Is(err, catalog.ErrWrongCluster) {
		t.Errorf("the gateway ended with %v, want catalog.ErrWrongCluster", err)
	}
}
