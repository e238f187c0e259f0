package storetest

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// CounterEditor is a store, a router or a peer client.
type CounterEditor interface {
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
}

// IncrBy applies a copy of es as the increments of one request, and returns a token that covers them.
func IncrBy(
	ctx context.Context, to CounterEditor, es []graph.CounterEdit, requestID string,
) ([]graph.EditResult, *graph.Token, error) {
	es = slices.Clone(es)
	for i := range es {
		es[i].Kind = counter.Add
		es[i].ID.Request = requestID
		es[i].ID.Ordinal = uint32(i)
	}
	results, err := to.EditCounters(ctx, es)
	return results, graph.EditsToken(es, results), err
}

// SetCounter sets a counter and its expiry time.
func SetCounter(
	ctx context.Context, to CounterEditor, c graph.CounterRef, value, expireAt int64,
) (*graph.Token, error) {
	return editOne(ctx, to, graph.CounterEdit{
		Counter:          c,
		Kind:             counter.Put,
		Value:            value,
		ExpireAt:         expireAt,
		RejectPastExpiry: true,
	})
}

// DeleteCounter deletes a counter.
func DeleteCounter(ctx context.Context, to CounterEditor, c graph.CounterRef) (*graph.Token, error) {
	return editOne(ctx, to, graph.CounterEdit{Counter: c, Kind: counter.Remove})
}

func editOne(ctx context.Context, to CounterEditor, e graph.CounterEdit) (*graph.Token, error) {
	es := []graph.CounterEdit{e}
	results, err := to.EditCounters(ctx, es)
	if err != nil {
		return nil, err
	}
	return graph.EditsToken(es, results), results[0].Err
}
