package commands

import (
	"testing"

	"github.com/lianadb/liana/proto/clients/go/client"
	"github.com/lianadb/liana/server/node"
)

func TestClientSessionContinuesAfterRestore(t *testing.T) {
	t.Parallel()
	ctx, clip := t.Context(), client.V("clip", "intro")
	storage := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) })
	gateway := func() *schemaNode {
		return startSchemaNode(t, func(c *node.Config) {
			c.Shards, c.Cluster.Join, c.Cluster.Roles = 0, storage.Info().PeerAddr, node.RoleGateway
		})
	}
	like := func(s *client.Session, user string) {
		t.Helper()
		r, err := s.AddEdge(ctx, client.E(client.V("user", user), "like", clip), client.ForwardOnly())
		if err != nil || !r.Created {
			t.Fatalf("like by user %s: got %+v, %v, want a new edge", user, r, err)
		}
	}
	wantLikes := func(s *client.Session, want int) {
		t.Helper()
		if got, err := s.CountEdges(ctx, clip.In("like")); err != nil || int(got) != want {
			t.Fatalf("got %d likes, %v, want %d", got, err, want)
		}
	}
	backup := t.TempDir()
	storage.want("backup create "+backup, "")
	users := []string{"0", "1", "2", "3"}
	var sessions []*client.Session
	for i, n := range []*schemaNode{gateway(), gateway(), storage, storage} {
		c, err := client.New(client.Config{Addrs: []string{n.Info().GRPCAddr}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		sessions = append(sessions, c.Session(""))
		like(sessions[i], users[i])
		wantLikes(sessions[i], i+1)
	}
	storage.want("restore --yes "+backup, "")
	// On each kind of node, one session starts with a read and the other with a write.
	for i, s := range sessions {
		cookie := s.Token()
		if i%2 == 0 {
			wantLikes(s, i)
		}
		like(s, users[i])
		wantLikes(s, i+1)
		wantLikes(s.Session(cookie), i+1)
	}
}
