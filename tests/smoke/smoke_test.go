package smoke

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

func TestLikesSurviveTheLossOfTheLeader(t *testing.T) {
	// The cluster has one data shard, which is the default.
	cluster := clustertest.Start(t, clustertest.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	note := client.V("note", "7")
	session := cluster.Client.Session("")
	like := func(user string) {
		t.Helper()
		if _, err := session.AddEdge(ctx, client.E(client.V("user", user), "like", note)); err != nil {
			t.Fatal(err)
		}
	}
	wantLikes := func(want int64) {
		t.Helper()
		got, err := session.CountEdges(ctx, client.List{Vertex: note, Type: "like", Incoming: true})
		if err != nil || got != want {
			t.Fatalf("the client counts %d likes, with error %v; want %d", got, err, want)
		}
	}

	cluster.CLI(t, "edge", "add", "user:42", "like", "note:7")
	like("43")
	wantLikes(2)

	// The next like needs a new leader, which must have both earlier likes.
	cluster.LeaderOf(t, 0).Kill()
	like("44")
	wantLikes(3)

	out := cluster.CLI(t, "edge", "list", "note:7", "like", "--in", "--token", session.Token())
	for _, user := range []string{"user:42", "user:43", "user:44"} {
		if !strings.Contains(out, user) {
			t.Errorf("liana edge list omits %s:\n%s", user, out)
		}
	}
}
