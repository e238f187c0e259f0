package api

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// SingleWrites returns the methods that write one edge and those that write one counter, each with a function that
// returns an empty request. A WriteGroup accepts these requests.
func SingleWrites() (edges, counters map[string]func() proto.Message) {
	edges = map[string]func() proto.Message{
		pb.Graph_AddEdge_FullMethodName:    func() proto.Message { return new(pb.AddEdgeRequest) },
		pb.Graph_UpdateEdge_FullMethodName: func() proto.Message { return new(pb.UpdateEdgeRequest) },
		pb.Graph_DeleteEdge_FullMethodName: func() proto.Message { return new(pb.DeleteEdgeRequest) },
		pb.Graph_ToggleEdge_FullMethodName: func() proto.Message { return new(pb.ToggleEdgeRequest) },
	}
	counters = map[string]func() proto.Message{
		pb.Counters_IncrBy_FullMethodName: func() proto.Message { return new(pb.IncrByRequest) },
		pb.Counters_Set_FullMethodName:    func() proto.Message { return new(pb.SetCounterRequest) },
		pb.Counters_Delete_FullMethodName: func() proto.Message { return new(pb.DeleteCounterRequest) },
	}
	return edges, counters
}

// A WriteGroup decodes requests that each write one edge or counter, and divides them into batches. It is the only
// way to serve such a request: the gRPC handlers use a group of one.
//
// A caller cannot tell whether its write has shared a batch. Each write keeps its own result and token. Only writes
// to the same shards are combined, so an unavailable shard delays no other write.
type WriteGroup struct {
	edges    *graphService
	counters *counterService

	ids    idCodec
	codec  schemaCodec // gives string IDs only provisional numbers, which have the slots of the final ones
	owners graph.Owners
	// version is that of the schema that gave the names their meaning. A shard rejects an outdated one.
	version uint64
	err     error // if non-nil, it rejects all writes

	expected int // the number of writes that have yet to be added
	keys     []batchKey
	batches  []WriteBatch // one for each key
}

// A WriteBatch is the writes of a group that share an admission permit, a lookup of their string IDs, a forwarded
// request and a command.
type WriteBatch interface {
	// Capacity returns the number of writes for which the batch has memory.
	Capacity() int
	// Apply sends the writes to the backend.
	Apply(ctx context.Context)
	// Response returns the result of a write after Apply. The writes are numbered in the order of their addition.
	// It may wait, and may run concurrently for different writes.
	Response(ctx context.Context, i int) (proto.Message, error)
}

// ErrRepeatAlone is the result of a write that has had no effect, and that may have failed because of another write
// in its batch. The caller must pass the request to [Services.WriteAlone].
var ErrRepeatAlone = errors.New("the write must be repeated without its batch")

// batchKey decides which writes may share a batch: those with equal keys that are not alone.
type batchKey struct {
	shard        uint32
	inverseShard uint32
	wait         graph.Wait
	counter      bool
	stringIDs    bool // the dictionary may have to read from disk or to write, which other writes need not wait for
	alone        bool
}

// NewWriteGroup returns a group with room for n writes. It takes only the schema version from ctx.
func (s *Services) NewWriteGroup(ctx context.Context, n int) *WriteGroup {
	g := &WriteGroup{edges: &s.graph, counters: &s.counters, expected: n}
	g.begin(ctx, s.graph.ids, s.graph.owners())
	return g
}

func (g *WriteGroup) begin(ctx context.Context, ids idCodec, owners graph.Owners) {
	ctx, g.codec, g.err = ids.beginWrite(ctx)
	g.version = graph.SchemaVersionFrom(ctx)
	g.ids = ids
	g.owners = owners
}

// Add decodes a request without waiting, and returns the index of its batch. New batches get consecutive indexes.
// If alone is true, the write gets a batch of its own.
func (g *WriteGroup) Add(req any, alone bool) (batch int, err error) {
	if g.err != nil {
		return 0, g.err
	}

	g.expected--
	switch req := req.(type) {
	case edgeWriteRequest:
		return g.addEdge(req, alone)
	case writeRequest:
		return g.addCounter(req, alone)
	}
	return 0, errNoSingleWrite(req)
}

func errNoSingleWrite(req any) error { return fmt.Errorf("bug: a %T is not a single write", req) }

// Batch returns the batch with an index that Add has returned. No write may be added once a batch is applied.
func (g *WriteGroup) Batch(index int) WriteBatch { return g.batches[index] }

// findBatch returns the index of the batch for key. It calls create if there is none, with the likely number of writes.
func (g *WriteGroup) findBatch(key batchKey, create func(size int) WriteBatch) int {
	size := 1
	if !key.alone {
		if i := slices.Index(g.keys, key); i >= 0 {
			return i
		}
		size += max(g.expected, 0) / len(g.owners)
	}

	g.keys = append(g.keys, key)
	g.batches = append(g.batches, create(size))
	return len(g.batches) - 1
}

// countStringIDs returns the number of string IDs that the group's codec has decoded.
func (g *WriteGroup) countStringIDs() int {
	if g.codec.stringIDs == nil {
		return 0
	}
	return len(g.codec.stringIDs.IDs())
}

// WriteAlone serves a request of one of SingleWrites in a group of its own. It is a grpc.UnaryHandler.
func (s *Services) WriteAlone(ctx context.Context, req any) (any, error) {
	return s.NewWriteGroup(ctx, 1).serveOne(ctx, req)
}

// responseAs converts the results of serveOne to those of a generated handler.
func responseAs[Response any](response any, err error) (*Response, error) {
	if err != nil {
		return nil, err
	}
	return response.(*Response), nil
}

// serveOne serves the only request of a group.
func (g *WriteGroup) serveOne(ctx context.Context, req any) (proto.Message, error) {
	index, err := g.Add(req, true)
	if err != nil {
		return nil, err
	}

	batch := g.Batch(index)
	batch.Apply(ctx)
	return batch.Response(ctx, 0)
}

// batchState is the part of a WriteBatch that does not depend on what it writes.
type batchState struct {
	group *WriteGroup
	// decoders has a function for each write with string IDs, which decodes them again and updates the write.
	decoders []func(schemaCodec) error
	err      error // the error of the whole batch
}

// apply resolves the string IDs of the batch and calls send, whose error means that the whole batch has failed.
func (b *batchState) apply(ctx context.Context, send func(context.Context) error) {
	ctx = graph.WithSchemaVersion(ctx, b.group.version)
	if b.err = b.resolveStringIDs(ctx); b.err != nil {
		return
	}

	b.err = kv.ErrOutcomeUnknown // The error remains if the backend panics.
	b.err = send(ctx)
}

func (b *batchState) resolveStringIDs(ctx context.Context) error {
	if len(b.decoders) == 0 {
		return nil
	}

	decodeAll := func(sc schemaCodec) error {
		for _, decode := range b.decoders {
			if err := decode(sc); err != nil {
				return err
			}
		}
		return nil
	}

	b.err = errIDsUnresolved // The error remains if the dictionary panics.
	sc := b.group.codec
	sc.stringIDs = &requestIDs{Batch: b.group.ids.dict.NewBatch()}
	if err := decodeAll(sc); err != nil {
		return err
	}
	return sc.resolve(ctx, graph.ReadOptions{Level: graph.Linearizable}, decodeAll)
}

var errIDsUnresolved = errors.New("bug: the string IDs of a write were not resolved")
