package client_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

const timesSchema = `
vertices: [{name: user}, {name: note}]
edges:
  - {name: like, from: user, to: note}
  - {name: vote, from: user, to: note, conflicts: {by_time: 1h}}`

// An edge from a read has a time, which can be much older than the conflict window of its type.
func TestDeleteOfAStoredEdge(t *testing.T) {
	t.Parallel()
	srv := lianatest.Start(t, lianatest.WithSchema(timesSchema))
	ctx, s := t.Context(), newClient(t, client.Config{Addrs: []string{srv.Addr}}).Session("")

	deletes := map[string]func(client.Edge) bool{
		"single": func(e client.Edge) bool { return must(s.DeleteEdge(ctx, e)).Changed },
		"batch": func(e client.Edge) bool {
			return must(s.MutateEdges(ctx, []client.Mutation{{Op: client.Delete, Edge: e}}))[0].Changed
		},
	}
	note := 0
	for name, remove := range deletes {
		for _, edgeType := range []string{"like", "vote"} {
			for _, at := range []time.Time{{}, time.Now().AddDate(-1, 0, 0), time.Unix(5, 0)} {
				note++
				e := client.E(client.V("user", "1"), edgeType, client.V("note", strconv.Itoa(note)))
				e.Time, e.Properties, e.ExpireAt = at, map[string]string{"k": "v"}, time.Now().Add(time.Hour)
				must(s.AddEdge(ctx, e, client.AllowOld(), client.Allow1970()))

				if !remove(must(s.GetEdge(ctx, e))) || must(s.HasEdge(ctx, e)) {
					t.Errorf("the %s delete left the %s with the time %v", name, edgeType, at)
				}
			}
		}
	}

	// A time that the caller has chosen for the delete is still checked.
	like := client.E(client.V("user", "1"), "like", client.V("note", "1"))
	wantError(t, errorOf(s.DeleteEdge(ctx, like, client.DeleteAt(time.Now()))), client.ErrInvalid)

	// Only a delete has the field that carries the time of its edge.
	add := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "vote", SrcId: "1", DstId: "1", EdgeTime: time.Now().UnixMicro()}
	_, err := pb.NewGraphClient(s.Conn()).MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: []*pb.Mutation{add}})
	wantError(t, err, client.ErrInvalid)
}

func TestTimesThatARequestWouldLoseAreRejected(t *testing.T) {
	t.Parallel()
	srv := lianatest.Start(t, lianatest.WithSchema(timesSchema))
	ctx, c := t.Context(), newClient(t, client.Config{Addrs: []string{srv.Addr}})

	epoch, key := time.Unix(0, 0), client.Counter{Key: "k"}
	plain := client.E(client.V("user", "1"), "vote", client.V("note", "1"))
	early, expired := plain, plain
	early.Time, expired.ExpireAt = epoch, epoch

	for i, err := range []error{
		errorOf(c.AddEdge(ctx, early, client.Allow1970())),
		errorOf(c.AddEdge(ctx, expired)),
		errorOf(c.DeleteEdge(ctx, plain, client.DeleteAt(epoch))),
		errorOf(c.MutateEdges(ctx, []client.Mutation{{Op: client.Add, Edge: expired}})),
		errorOf(c.MutateEdges(ctx, []client.Mutation{{Op: client.Add, Edge: plain, DeleteAt: time.Now()}})),
		errorOf(c.IncrBy(ctx, key, 1, client.ExpireAt(epoch))),
		errorOf(c.BatchIncrBy(ctx, []client.Increment{{Counter: key, Delta: 1, Time: epoch}})),
		c.SetCounter(ctx, key, 1, epoch),
	} {
		wantError(t, fmt.Errorf("case %d: %w", i, err), client.ErrInvalid)
	}
}
