package store

import (
	"context"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard"
)

// This file exports internals to package store_test. Most tests are there because storetest imports this package.

const EdgesPerCancelCheck = edgesPerCancelCheck

var (
	SlotView  = (*readTxn).slotView
	ShardView = (*readTxn).shardView
	Lookup    = (*readTxn).lookup
	ReadFills = (*readTxn).readFills
)

func (tx *readTxn) Close()                            { tx.close() }
func (r *Reader) SetTokenWaitTimeout(d time.Duration) { r.tokenWaitTimeout = d }
func (w *Writer) Barrier() *replica.Barrier           { return w.barrier }

func (r *Reader) NewReadTxn(opts graph.ReadOptions, firstPage *graph.Token) *readTxn {
	return r.newReadTxn(opts, firstPage)
}

// MutateWithoutAdmission applies forward edges even if the write barrier is held.
func (w *Writer) MutateWithoutAdmission(ctx context.Context, mutations []graph.Mutation) {
	c := w.newMutateCall(w.meta.Schema(), mutations, graph.WaitForward)
	c.propose(ctx)
	c.collectResults(ctx)
}

// StartMutate proposes forward edges and returns a function that waits for their results.
func (w *Writer) StartMutate(ctx context.Context, mutations []graph.Mutation) func() []graph.MutationResult {
	c := w.newMutateCall(w.meta.Schema(), mutations, graph.WaitForward)
	c.propose(ctx)
	return func() []graph.MutationResult {
		c.collectResults(ctx)
		return c.results
	}
}

// StartCommand proposes a client's command and returns a function that waits until it has been applied.
func (w *Writer) StartCommand(ctx context.Context, id uint32, cmd []byte) func() error {
	b := shardBatch{shard: id}
	b.propose(ctx, w.replicas, func() []byte { return cmd })
	return func() error {
		_, err := b.wait(ctx, w.replicas)
		return err
	}
}

// OpenWithoutRaft returns a store whose only replica, shard 0, is initialized but has no Raft group.
func OpenWithoutRaft(t *testing.T, shards uint32, transport outbox.Transport) *Store {
	db := kvtest.NewMem(graph.Merger())
	graphtest.OpenInitialized(t, db, 0, shards).Close()
	cfg, err := Config{
		Node: &shard.Node{}, Store: db, Shards: int(shards), PageKey: graphtest.PageKey,
	}.withDefaults()
	graphtest.Must(t, err)
	s := assemble(&cfg)
	t.Cleanup(s.Close)
	s.meta.ObserveSchema(cfg.Schema)
	graphtest.Must(t, s.Replicas.Load([]uint32{0}, transport))
	return s
}

// OpenUninitialized returns a store whose only replica has neither a schema nor a Raft group.
func OpenUninitialized(t *testing.T) *Store {
	cfg, err := Config{
		Node: &shard.Node{}, Store: kvtest.NewMem(graph.Merger()), Shards: 1, PageKey: graphtest.PageKey,
	}.withDefaults()
	graphtest.Must(t, err)
	s := assemble(&cfg)
	t.Cleanup(s.Close)
	s.meta.ObserveSchema(cfg.Schema)
	graphtest.Must(t, s.Replicas.Load([]uint32{0}, s.Transport))
	return s
}

// Step sends one step of an upload to one shard and returns the shard's phase.
func (u *Uploader) Step(t *testing.T, shard uint32, op codec.UploadOp, id graph.UploadID) graph.UploadPhase {
	t.Helper()
	s := graph.UploadShard{ShardDescriptor: graph.ShardDescriptor{Shard: shard}}
	graphtest.Must(t, u.step(t.Context(), &s, uploadCommand(op, id)))
	return s.Phase
}

// Misses returns the count of the node's cache misses.
func (s *Store) Misses() *pagecache.Misses { return s.Replicas.PageCache().Misses }
