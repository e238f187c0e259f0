package router

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
)

// Dictionary returns the dictionary that maps string vertex IDs to internal integer IDs.
func (r *Router) Dictionary() *dictionary.Dictionary { return r.dictionary }

// dictionaryStore implements dictionary.Store.
type dictionaryStore struct{ router *Router }

func (d dictionaryStore) IsLocal(slot graph.Slot) bool {
	local, shard := d.router.cfg.Local, d.router.meta.ShardOf(slot)
	return local.IsLeader(shard) || local.CanServeStale(shard)
}

func (d dictionaryStore) LookupIDs(ctx context.Context, level graph.ReadLevel, ids []graph.StringID) ([]uint64, error) {
	return routeDictionary(ctx, d.router, readKind(graph.ReadOptions{Level: level}), ids, graph.StringID.Slot,
		func(ctx context.Context, s Service, ids []graph.StringID, internal []uint64) (graph.Timeline, error) {
			return s.LookupIDs(ctx, level, ids, internal)
		})
}

func (d dictionaryStore) LookupStrings(
	ctx context.Context, level graph.ReadLevel, vertices []graph.Vertex,
) ([]string, error) {
	return routeDictionary(ctx, d.router, readKind(graph.ReadOptions{Level: level}), vertices, graph.SlotOf,
		func(ctx context.Context, s Service, vertices []graph.Vertex, texts []string) (graph.Timeline, error) {
			return s.LookupStrings(ctx, level, vertices, texts)
		})
}

func (d dictionaryStore) InternIDs(ctx context.Context, ids []graph.StringID) ([]uint64, error) {
	return routeDictionary(ctx, d.router, kindWrite, ids, graph.StringID.Slot,
		func(ctx context.Context, s Service, ids []graph.StringID, internal []uint64) (graph.Timeline, error) {
			timeline, err := s.InternIDs(ctx, ids, internal)
			if graph.IsOutcomeUnknown(err) {
				// Report a retryable error. Adding IDs to the dictionary is idempotent, and the write that
				// needs the IDs has not been sent yet.
				err = fmt.Errorf("adding string IDs to the dictionary: %v: %w", err, graph.ErrUnreachable)
			}
			return timeline, err
		})
}

// routeDictionary is like routeBatch, but for requests to the dictionary of string IDs. call must
// return the timeline that it read from, which is an ID that changes when a backup is restored.
func routeDictionary[I, R any](ctx context.Context, r *Router, kind requestKind, items []I, slotOf func(I) graph.Slot,
	call func(context.Context, Service, []I, []R) (graph.Timeline, error),
) ([]R, error) {
	results := make([]R, len(items))
	slotAt := func(i int) graph.Slot { return slotOf(items[i]) }
	_, _, err := r.routeBatch(ctx, len(items), kind, slotAt,
		func(ctx context.Context, s Service, indexes []int) (*graph.Token, []int, error) {
			part := make([]R, len(indexes))
			timeline, err := call(ctx, s, selectItems(items, indexes), part)
			if err != nil {
				return nil, nil, err
			}
			for j, i := range indexes {
				results[i] = part[j]
			}
			r.meta.ObserveTimeline(timeline)
			return nil, nil, r.meta.RequireTimeline(timeline)
		})
	return results, err
}
