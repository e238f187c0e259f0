package store_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// A leader that begins with a backlog knows its size, as one that has seen it grow, and
// so does the sender of a stream that a split has touched: admission does not forget what
// is owed (RULES B2).
func TestRuleB2_ABacklogIsKnownToWhoTakesOver(t *testing.T) {
	pair := storetest.NewPair(t, func(_ int, c *store.Config) { c.MaxBacklogBytes, c.MaxBacklogAge = 2000, time.Hour })
	ctx, g := context.Background(), pair.Nodes[0].Store
	cut := func() error { return fmt.Errorf("cut off: %w", graph.ErrUnreachable) }
	pair.Fail.Store(&cut)
	like, src, n := pair.Nodes[0].EdgeType("like"), pair.UserOn(0), uint64(0)
	from := g.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 1, ID: src}))
	add := func() error {
		n++
		for g.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: n})) != 1 {
			n++
		}
		_, _, err := g.Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: n}}, graph.WaitForward)
		return err
	}
	owed := func() int {
		snd := g.Replicas.Get(from).Outbox.Sender(1)
		if snd == nil {
			return 0
		}
		bytes, _ := snd.Backlog()
		return bytes
	}
	var err error
	for i := 0; err == nil && i < 1000; i++ {
		err = add()
	}
	if !errors.Is(err, graph.ErrBacklogged) {
		t.Fatalf("with %d bytes owed: %v", owed(), err)
	}
	want, rows := owed(), g.Replicas.Status()[0].OutboxPending
	m := g.Replicas.Get(from)
	streams, err := codec.ReadStreams(pair.Nodes[0].State, from)
	graphtest.Must(t, err)
	for what, do := range map[string]func(){
		"a new leader": func() {
			m.Outbox.Stop()
			m.Outbox.Start(0, []*codec.Stream{streams[1]})
		},
		"a stream that a split has touched": func() { m.Outbox.Reroute(streams[1], m.Views.Routes().Version) },
	} {
		do()
		storetest.Eventually(t, what+" knows what is owed", func() bool { return owed() == want && g.Replicas.Status()[0].OutboxPending == rows })
		if err := add(); !errors.Is(err, graph.ErrBacklogged) {
			t.Errorf("%s admits writes: %v", what, err)
		}
	}
	pair.Fail.Store(nil)
	storetest.Eventually(t, "nothing is owed", func() bool { return owed() == 0 && g.Replicas.Status()[0].OutboxPending == 0 })
	graphtest.Must(t, add())
}
