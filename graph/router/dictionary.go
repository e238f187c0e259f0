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
	return d.router.ServesShard(d.router.meta.ShardOf(slot))
}

func (d dictionaryStore) IsStandby() bool { return d.router.IsStandby() }

func (d dictionaryStore) LookupIDs(ctx context.Context, ro graph.ReadOptions, ids []graph.StringID) ([]uint64, error) {
	return readDictionary(ctx, d.router, ro, ids, graph.StringID.Slot, Service.LookupIDs)
}

func (d dictionaryStore) LookupStrings(
	ctx context.Context, ro graph.ReadOptions, vertices []graph.Vertex,
) ([]string, error) {
	return readDictionary(ctx, d.router, ro, vertices, graph.SlotOf, Service.LookupStrings)
}

func (d dictionaryStore) InternIDs(ctx context.Context, ids []graph.StringID) ([]uint64, error) {
	internal := make([]uint64, len(ids))
	slotAt := func(i int) graph.Slot { return ids[i].Slot() }
	_, _, err := d.router.routeBatch(ctx, len(ids), kindWrite, slotAt,
		func(ctx context.Context, s Service, indexes []int) (*graph.Token, []failedItem, error) {
			part := make([]uint64, len(indexes))
			err := s.InternIDs(ctx, selectItems(ids, indexes), part)
			if graph.IsOutcomeUnknown(err) {
				// Report a retryable error. Adding IDs to the dictionary is idempotent, and the write that
				// needs the IDs has not been sent yet.
				err = fmt.Errorf("adding string IDs to the dictionary: %v: %w", err, graph.ErrUnreachable)
			}
			if err != nil {
				return nil, nil, err
			}

			for j, i := range indexes {
				internal[i] = part[j]
			}
			return nil, nil, nil
		})

	return internal, err
}

// readDictionary routes a read of the dictionary of string IDs.
func readDictionary[I, R any](
	ctx context.Context, r *Router, ro graph.ReadOptions, items []I, slotOf func(I) graph.Slot,
	read func(Service, context.Context, graph.ReadOptions, []I, []R) error,
) ([]R, error) {
	call := readCall[I, R]{
		router:  r,
		opts:    ro,
		items:   items,
		results: make([]R, len(items)),
		slotOf:  func(item *I) graph.Slot { return slotOf(*item) },
		read: func(ctx context.Context, s Service, ro graph.ReadOptions, items []I, results []R) (*graph.Token, error) {
			return nil, read(s, ctx, ro, items, results)
		},
	}

	_, err := call.run(ctx)
	return call.results, err
}
