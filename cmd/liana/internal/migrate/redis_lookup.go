package migrate

import (
	"context"

	"github.com/lianadb/liana/cmd/liana/internal/rediskeys"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (s *redisSource) requirePrimary(ctx context.Context) error { return s.client.RequirePrimary(ctx) }

func (s *redisSource) sample(ctx context.Context, n int) (rowReader, error) {
	items, err := s.client.Sample(ctx, s.patterns(), n)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// holds reports whether the Redis keys that match k store edges of type t.
func (k *keyMapping) holds(t comparedType) bool {
	return k.edges != nil && k.edges.Type == t.name && k.edges.To == t.to.name
}

// queries returns each Redis key and member that may represent an edge. pattern is the index of k.
func (k *keyMapping) queries(pattern int, e edgeID) (items []rediskeys.Item) {
	id := e.src
	other := e.dst
	if k.inbound {
		id, other = other, id
	}

	for _, inKey := range k.ids.spellings(id) {
		for _, member := range k.ids.spellings(other) {
			items = append(items, rediskeys.Item{Pattern: pattern, Key: k.Key(inKey, other), Member: member})
		}
	}
	return items
}

func (s *redisSource) lookup(ctx context.Context, t comparedType, edges []edgeLookup) (rowReader, error) {
	var queries []rediskeys.Item
	for i, key := range s.opts.keys {
		if !key.holds(t) {
			continue
		}
		for _, e := range edges {
			queries = append(queries, key.queries(i, e.edgeID)...)
		}
	}
	items, err := s.client.Lookup(ctx, s.patterns(), queries)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// listKeys returns the Redis keys of a vertex's edge list, one for each spelling of its ID. It returns none
// unless a single pattern holds the whole list, and all members of its keys can be listed and are edges.
func (s *redisSource) listKeys(t comparedType, d lianav1.Direction, id string) (kind rediskeys.Kind, names []string) {
	var keys []*keyMapping
	for _, key := range s.opts.keys {
		if key.holds(t) {
			keys = append(keys, key)
		}
	}
	if len(keys) != 1 {
		return kind, nil
	}

	key := keys[0]
	if key.inbound != (d == lianav1.Direction_IN) || key.Kind == rediskeys.Bitmap || len(key.conditions) > 0 {
		return kind, nil
	}
	for _, text := range key.ids.spellings(id) {
		names = append(names, key.Key(text, ""))
	}
	return key.Kind, names
}

func (s *redisSource) count(
	ctx context.Context, t comparedType, d lianav1.Direction, id string,
) (total uint64, known bool, err error) {
	kind, names := s.listKeys(t, d, id)
	for _, name := range names {
		n, err := s.client.Size(ctx, kind, name)
		if err != nil {
			return 0, false, err
		}
		total += n
	}
	return total, len(names) > 0, nil
}

func (s *redisSource) neighbors(
	ctx context.Context, t comparedType, d lianav1.Direction, id string, limit int,
) (all []string, err error) {
	kind, names := s.listKeys(t, d, id)
	for _, name := range names {
		members, err := s.client.Scan(ctx, kind, name, limit)
		if err != nil {
			return nil, err
		}
		all = append(all, members...)
	}
	return all, nil
}
