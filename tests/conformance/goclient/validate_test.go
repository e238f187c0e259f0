package client_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/lianatest"
)

func TestUnsendableRequestsNameTheField(t *testing.T) {
	t.Parallel()
	c := newClient(t, client.Config{Addrs: []string{lianatest.Start(t).Addr}})
	ctx, s := t.Context(), c.Session("")
	wantField := func(field string, err error) {
		t.Helper()
		e, ok := errors.AsType[*client.Error](err)
		if !ok || !errors.Is(err, client.ErrInvalid) || e.Metadata["field"] != field {
			t.Errorf("got %v, want ErrInvalid for %s", err, field)
		}
	}
	valid := client.E(client.V("user", "1"), "like", client.V("note", "1"))
	for _, text := range []string{"\xff", strings.Repeat("x", 5<<20)} {
		badID, badProperty := valid, valid
		badID.Dst.ID, badProperty.Properties = text, map[string]string{"p": text}
		wantField("edge.dst.id", errorOf(s.AddEdge(ctx, badID)))
		wantField("edge.properties", errorOf(s.ToggleEdge(ctx, badProperty)))
		wantField("dst.id", errorOf(s.HasEdge(ctx, badID)))
		wantField("mutations[1].dst_id",
			errorOf(s.MutateEdges(ctx, []client.Mutation{
				{Op: client.Add, Edge: valid}, {Op: client.Add, Edge: badID},
			})))
		for _, err := range c.Watch(ctx, client.WatchQuery{EdgeTypes: []string{"like", text}}) {
			wantField("edge_types[1]", err)
		}
	}
	valid.Properties = map[string]string{"p": strings.Repeat("x", 1000)}
	wantField("request",
		errorOf(s.MutateEdges(ctx, slices.Repeat([]client.Mutation{{Op: client.Add, Edge: valid}}, 5000))))
}
