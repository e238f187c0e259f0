package datasource

import (
	"context"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/rediskeys"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (s *redisSource) RequirePrimary(ctx context.Context) error { return s.client.RequirePrimary(ctx) }

func (s *redisSource) Sample(ctx context.Context, n int) (RowReader, error) {
	items, err := s.client.Sample(ctx, s.patterns(), n)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// holds reports whether the Redis keys that match k store edges of a variant.
func (k *keyMapping) holds(v Variant) bool {
	return k.edges != nil && k.edges.Type == v.EdgeType && k.edges.To == v.DstType
}

// queries returns each Redis key and member that may represent an edge. pattern is the index of k.
func (k *keyMapping) queries(pattern int, e EdgeLookup) (items []rediskeys.Item) {
	id := e.Src
	other := e.Dst
	if k.inbound {
		id, other = other, id
	}

	for _, inKey := range k.ids.encodings(id) {
		for _, member := range k.ids.encodings(other) {
			items = append(items, rediskeys.Item{Pattern: pattern, Key: k.Key(inKey, other), Member: member})
		}
	}
	return items
}

func (s *redisSource) Lookup(ctx context.Context, v Variant, edges []EdgeLookup) (RowReader, error) {
	var queries []rediskeys.Item
	for i, key := range s.opts.keys {
		if !key.holds(v) {
			continue
		}
		for _, e := range edges {
			queries = append(queries, key.queries(i, e)...)
		}
	}
	items, err := s.client.Lookup(ctx, s.patterns(), queries)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// listKeys returns the Redis keys of a vertex's edge list, one for each encoding of its ID. It returns none
// unless a single pattern holds the whole list, and all members of its keys can be listed and are edges.
func (s *redisSource) listKeys(v Variant, d lianav1.Direction, id string) (_ *keyMapping, names []string) {
	var keys []*keyMapping
	for _, key := range s.opts.keys {
		if key.holds(v) {
			keys = append(keys, key)
		}
	}
	if len(keys) != 1 {
		return nil, nil
	}

	key := keys[0]
	if key.inbound != (d == lianav1.Direction_IN) || key.Kind == rediskeys.Bitmap || len(key.conditions) > 0 {
		return nil, nil
	}
	for _, text := range key.ids.encodings(id) {
		names = append(names, key.Key(text, ""))
	}
	return key, names
}

func (s *redisSource) Count(
	ctx context.Context, v Variant, d lianav1.Direction, id string,
) (total uint64, known bool, err error) {
	key, names := s.listKeys(v, d, id)
	for _, name := range names {
		n, err := s.client.Size(ctx, key.Kind, name)
		if err != nil {
			return 0, false, err
		}
		total += n
	}
	return total, len(names) > 0, nil
}

func (s *redisSource) Neighbors(
	ctx context.Context, v Variant, d lianav1.Direction, id string, limit int,
) (all []string, err error) {
	key, names := s.listKeys(v, d, id)
	for _, name := range names {
		items, err := s.client.Scan(ctx, key.Kind, name, limit)
		if err != nil {
			return nil, err
		}

		var members []string
		for _, item := range items {
			if item.ExpireAt == 0 || s.opts.Expiring != "skip" {
				members = append(members, item.Member)
			}
		}
		all = append(all, key.edges.vertices.parseNeighbors(v, d, members)...)
	}
	return all, nil
}
