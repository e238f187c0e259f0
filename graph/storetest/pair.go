package storetest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
)

// Pair is a cluster of two in-memory nodes with four shards. Node i%2 has the only replica of shard i.
type Pair struct {
	Nodes   [2]*Node
	Routers [2]*router.Router
	Configs [2]router.Config
	// Fail, if set, injects errors into Mutate, EditCounters, LastChanges and Deliver between the nodes.
	Fail atomic.Pointer[func() error]

	// open holds each node's store. The pointers are atomic, because one node may send updates while
	// the other opens or closes.
	open [2]atomic.Pointer[store.Store]
}

// NewPair opens two connected nodes and closes them when the test ends.
func NewPair(t testing.TB, configure ...func(node int, c *store.Config)) *Pair {
	pair := &Pair{}
	for i := range pair.Nodes {
		pair.Nodes[i] = NewNode(t, true, func(c *store.Config) {
			c.Replicas = []uint32{uint32(i), uint32(i + 2)}
			c.Remote = link{pair: pair, to: 1 - i}
			for _, f := range configure {
				f(i, c)
			}
		})
	}

	for i := range pair.Routers {
		pair.open[i].Store(pair.Nodes[i].Store)
		other := pair.Nodes[1-i]
		pair.Configs[i] = router.Config{
			Local:    pair.Nodes[i].Store,
			Self:     pair.Nodes[i].Raft.ID(),
			Timeout:  time.Minute,
			Replicas: func(id uint32) []string { return []string{pair.Nodes[id%2].Raft.ID()} },
			Service: func(node string) (router.Service, error) {
				if node != other.Raft.ID() {
					return nil, fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
				}
				return link{Service: other.Store, pair: pair, to: 1 - i}, nil
			},
		}
		pair.Routers[i] = router.New(pair.Configs[i])
	}

	return pair
}

// UserOn returns the ID of a user whose edges are stored on the given node.
func (pair *Pair) UserOn(node int) uint64 {
	for id := uint64(1); ; id++ {
		if int(pair.Nodes[0].Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 1, ID: id})))%2 == node {
			return id
		}
	}
}

func (pair *Pair) failure() error {
	if f := pair.Fail.Load(); f != nil {
		return (*f)()
	}
	return nil
}

// link connects one node to the other.
type link struct {
	router.Service
	pair *Pair
	to   int
}

func (l link) Mutate(
	ctx context.Context, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	err := l.pair.failure()
	if errors.Is(err, graph.ErrUnreachable) {
		return nil, nil, err
	}
	res, token, callErr := l.Service.Mutate(ctx, ms, wait)
	if err != nil {
		return nil, nil, err // The response is lost.
	}
	return res, token, callErr
}

func (l link) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	res, callErr := l.Service.EditCounters(ctx, es)
	if err := l.pair.failure(); err != nil {
		return nil, err
	}
	return res, callErr
}

func (l link) LastChanges(
	ctx context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []graph.Position,
) (graph.ShardHead, error) {
	if err := l.pair.failure(); err != nil {
		return graph.ShardHead{}, err
	}
	return l.Service.LastChanges(ctx, ro, shard, slots, at)
}

// Deliver implements Remote.
func (l link) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	if err := l.pair.failure(); err != nil {
		return nil, err
	}
	g := l.pair.open[l.to].Load()
	if g == nil {
		return nil, fmt.Errorf("node is not open yet: %w", graph.ErrUnreachable)
	}
	return g.Transport.Deliver(ctx, to, delivery)
}
