package api

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/batching"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

func (s *counterService) IncrBy(ctx context.Context, req *pb.IncrByRequest) (*pb.IncrByResponse, error) {
	return responseAs[pb.IncrByResponse](s.writeAlone(ctx, req))
}

func (s *counterService) Set(ctx context.Context, req *pb.SetCounterRequest) (*pb.SetCounterResponse, error) {
	return responseAs[pb.SetCounterResponse](s.writeAlone(ctx, req))
}

func (s *counterService) Delete(ctx context.Context, req *pb.DeleteCounterRequest) (*pb.DeleteCounterResponse, error) {
	return responseAs[pb.DeleteCounterResponse](s.writeAlone(ctx, req))
}

func (s *counterService) writeAlone(ctx context.Context, req writeRequest) (proto.Message, error) {
	g := WriteGroup{counters: s}
	g.begin(ctx, s.ids, s.owners())
	return g.serveOne(ctx, req)
}

// counterBatch is a WriteBatch of counters. Its slices have one element for each write.
type counterBatch struct {
	batchState
	sessions []session
	edits    []graph.CounterEdit
	results  []graph.EditResult
	hint     *pb.WriteHint // for the vertex type of the first edit
}

// addCounter decodes a request that writes a single counter.
func (g *WriteGroup) addCounter(req writeRequest, alone bool) (batch int, err error) {
	current, err := g.counters.sessions.write(req.GetToken())
	if err != nil {
		return 0, err
	}

	var edit [1]graph.CounterEdit
	earlierIDs := g.countStringIDs()
	if err := g.codec.decodeCounterWrite(req, edit[:]); err != nil {
		return 0, err
	}

	// Resolving a string ID can add it to the dictionary. Validate first, so that an invalid request changes nothing.
	hasStringIDs := g.countStringIDs() > earlierIDs
	if hasStringIDs {
		if err := g.ids.dict.Meta().ValidateEdits([]graph.CounterEdit{edit[0]}); err != nil {
			return 0, editFields(edit[0].Kind).rename(err)
		}
	}

	// Only the edits of one shard share a batch, so that a slow shard delays no others.
	key := batchKey{
		shard:     g.owners.OfSlot(edit[0].Counter.Slot()).Shard,
		counter:   true,
		stringIDs: hasStringIDs,
		alone:     alone,
	}
	batch = g.findBatch(key, func(size int) WriteBatch {
		return &counterBatch{
			batchState: batchState{group: g},
			sessions:   make([]session, 0, size),
			edits:      make([]graph.CounterEdit, 0, size),
		}
	})

	b := g.batches[batch].(*counterBatch)
	i := len(b.edits)
	b.sessions = append(b.sessions, current)
	b.edits = append(b.edits, edit[0])
	if hasStringIDs {
		b.decoders = append(b.decoders, func(sc schemaCodec) error {
			return sc.decodeCounterWrite(req, b.edits[i:i+1])
		})
	}
	return batch, nil
}

// decodeCounterWrite sets the only element of es from req.
func (sc schemaCodec) decodeCounterWrite(req writeRequest, es []graph.CounterEdit) (err error) {
	e := &es[0]
	field := "counter"
	var ref *pb.CounterRef

	switch req := req.(type) {
	case *pb.IncrByRequest:
		*e = decodeIncrement(req.GetIncrement())
		ref = req.GetIncrement().GetCounter()
		field = "increment.counter"

	case *pb.SetCounterRequest:
		*e = graph.CounterEdit{
			Kind:             counter.Put,
			Value:            req.GetValue(),
			ExpireAt:         req.GetExpireAt(),
			RejectPastExpiry: true,
		}
		ref = req.GetCounter()

	case *pb.DeleteCounterRequest:
		*e = graph.CounterEdit{Kind: counter.Remove}
		ref = req.GetCounter()

	default:
		return errNoSingleWrite(req)
	}

	e.Single = true
	if err := decodeEditID(req, e); err != nil {
		return err
	}

	// A removal with a write ID assigns an internal ID even to an unknown string ID. A retry then
	// refers to the same internal ID and is recognized as a duplicate.
	creating := e.Kind != counter.Remove || e.ID.IsSet()
	if e.Counter, err = sc.creating(creating).decodeWritableCounter(field, ref); err != nil {
		return err
	}
	if e.Kind == counter.Put {
		return sc.CheckSettable(field, &e.Counter)
	}
	return nil
}

// editFields returns the field paths of the request that makes a single edit of the given kind.
func editFields(kind counter.EditKind) fieldMap {
	if kind == counter.Add {
		return incrementFields
	}
	return overwriteFields
}

func (b *counterBatch) Capacity() int { return cap(b.edits) }

func (b *counterBatch) Apply(ctx context.Context) {
	s := b.group.counters
	b.apply(ctx, func(ctx context.Context) (err error) {
		b.results, err = s.backend.EditCounters(ctx, b.edits)
		b.hint = s.hints.forCounter(&b.edits[0].Counter)
		return err
	})
}

func (b *counterBatch) Response(ctx context.Context, i int) (proto.Message, error) {
	if err := b.failure(i); err != nil {
		return nil, err
	}

	// An increment that its bounds reject is a normal result, with Changed unset. The response to a Set has no such
	// field, so it needs an error.
	e := &b.edits[i]
	r := &b.results[i]
	token := b.sessions[i].extend(ctx, graph.EditsToken(b.edits[i:i+1], b.results[i:i+1]))
	switch e.Kind {
	case counter.Put:
		if r.Outcome == counter.Capped {
			return nil, graph.Invalidf("value", "a value between the metric's min and max",
				"%d is out of range", e.Value)
		}
		return &pb.SetCounterResponse{Token: token}, nil

	case counter.Remove:
		return &pb.DeleteCounterResponse{Changed: r.Changed, Token: token}, nil
	}

	hint := b.hint
	if first := &b.edits[0].Counter; e.Counter.Vertex.Type != first.Vertex.Type || e.Counter.Key != first.Key {
		hint = b.group.counters.hints.forCounter(&e.Counter)
	}
	return &pb.IncrByResponse{
		Value:   r.Value,
		Changed: r.Changed,
		Quota:   encodeQuotaStatus(r.Quota),
		Token:   token,
		Hint:    hint,
	}, nil
}

// failure returns the error of edit i, or nil if it has a normal result.
func (b *counterBatch) failure(i int) error {
	kind := b.edits[i].Kind
	shared := len(b.edits) > 1
	if b.err != nil {
		if shared && batching.MayConcernOneWrite(b.err) {
			return ErrRepeatAlone
		}
		return editFields(kind).rename(b.err)
	}

	switch err := b.results[i].Err; {
	case err == nil:
		return nil
	case shared && batching.MayConcernAnotherWrite(err):
		return ErrRepeatAlone
	case kind == counter.Add && errors.Is(err, graph.ErrOverflow):
		return rpcerr.WithMetadata(err, "field", "increment.delta", "limit", "a sum that fits in 64 bits")
	default:
		return editFields(kind).rename(err)
	}
}
