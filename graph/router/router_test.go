package router

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// Who does not know the leader of a shard asks any of its nodes: one of them may stand still, and
// hold up each call for as long as that has.
func TestNoNodeIsAlwaysAskedFirst(t *testing.T) {
	r := &Router{cfg: Config{Local: &store.Store{}, Replicas: func(uint32) []string { return []string{"a", "b"} }}}
	asked := map[string]bool{}
	for range 100 {
		asked[r.choose(7, 0, toWrite)] = true
	}
	if len(asked) != 2 {
		t.Errorf("asked were %v", asked)
	}
}

func TestRouterStopsRetryingWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &store.Store{Metadata: graph.NewMetadata(0, graph.InitialOwners(1), nil, time.Now)}
		g.ObserveSchema(graph.DefaultSchema())
		r := New(Config{
			Local: g, Self: "gateway",
			Replicas: func(uint32) []string { return []string{"dead"} },
			Service:  func(string) (Service, error) { return nil, graph.ErrUnreachable },
		})
		for name, call := range map[string]func(context.Context) error{
			"write": func(ctx context.Context) error {
				_, err := r.SetCounter(ctx, graph.CounterRef{Key: "k"}, 1, 0)
				return err
			},
			"batch read": func(ctx context.Context) error {
				_, err := r.HasEdges(ctx, graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, make([]bool, 1))
				return err
			},
			"cache validation": func(ctx context.Context) error { return r.LastChanges(ctx, []graph.Slot{0}, nil) },
			"changes": func(ctx context.Context) error {
				_, err := r.ChangeRows(ctx, graph.ChangesRequest{})
				return err
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			start := time.Now()
			err := call(ctx)
			cancel()
			if took := time.Since(start); !errors.Is(err, graph.ErrUnreachable) || took < 2*time.Second || took >= 3*time.Second {
				t.Errorf("%s: %v after %v, want ErrUnreachable after 2 to 3 s", name, err, took)
			}
		}
	})
}

// Only one writer at a time checks a remote shard for hidden vertices, and the result is cached.
func TestVertexStateChecksAreShared(t *testing.T) {
	r, note := newRouters(t, 2, nil)[0], graph.Vertex{Type: 2, ID: 1}
	for r.meta.ShardOf(graph.SlotOf(note))%2 != 1 {
		note.ID++
	}
	r.plain[r.meta.ShardOf(graph.SlotOf(note))].Store(1) // The cached result has expired.
	s, m := r.meta.Schema(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: note.ID}}
	if _, far := r.suspects(s, m); len(far) != 1 {
		t.Fatalf("the first writer checks %v, want %v", far, note)
	}
	if _, far := r.suspects(s, m); len(far) > 0 {
		t.Error("a second writer checks concurrently with the first")
	}
	states := map[graph.Vertex]graph.VertexState{}
	if r.look(t.Context(), []graph.Vertex{note}, states); len(states) > 0 {
		t.Errorf("got states %v, want none", states)
	}
	if _, far := r.suspects(s, m); len(far) > 0 {
		t.Error("the shard is checked again at once")
	}
}

// storeLink delivers to a store that may not be open yet.
type storeLink struct{ atomic.Pointer[store.Store] }

func (l *storeLink) Deliver(ctx context.Context, to uint32, cmd []byte) ([]byte, error) {
	if s := l.Load(); s != nil {
		return s.Deliver(ctx, to, cmd)
	}
	return nil, graph.ErrUnreachable
}

// newRouters returns the routers of one or two nodes. Shard i is stored on node i%n.
func newRouters(t *testing.T, n int, change func(node int, c *store.Config)) []*Router {
	links, ids, routers := make([]storeLink, n), make([]string, n), make([]*Router, n)
	for i := range n {
		state := kv.NewMem(graph.Merger())
		node, err := shard.OpenNode(shard.NodeConfig{
			State: state, Log: kv.NewMem(nil), StablePath: filepath.Join(t.TempDir(), "raft.db"), Heartbeat: 20 * time.Millisecond,
		})
		must(t, err)
		t.Cleanup(func() { must(t, node.Close()) })
		cfg := store.Config{Node: node, Store: state, Timeline: 77, PageKey: make([]byte, 32), Remote: &links[n-1-i]}
		for id := i; id < 4; id += n {
			cfg.Replicas = append(cfg.Replicas, uint32(id))
		}
		if change != nil {
			change(i, &cfg)
		}
		local, err := store.Open(cfg)
		must(t, err)
		t.Cleanup(local.Close)
		for local.Ready() != nil {
			time.Sleep(time.Millisecond)
		}
		links[i].Store(local)
		ids[i] = node.ID()
		routers[i] = New(Config{
			Local: links[i].Load(), Self: ids[i], Timeout: time.Minute,
			Replicas: func(id uint32) []string { return []string{ids[int(id)%n]} },
			Service:  func(id string) (Service, error) { return links[slices.Index(ids, id)].Load(), nil },
		})
	}
	return routers
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
