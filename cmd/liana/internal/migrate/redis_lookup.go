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

// key returns the Redis key and member that represent an edge.
func (k *keyMapping) key(e edgeID) (key, member string) {
	id := e.src
	other := e.dst
	if k.inbound {
		id, other = other, id
	}
	return k.Key(id, other), other
}

func (s *redisSource) lookup(ctx context.Context, t comparedType, edges []edgeLookup) (rowReader, error) {
	var queries []rediskeys.Item
	for i, key := range s.opts.keys {
		if !key.holds(t) {
			continue
		}
		for _, e := range edges {
			query := rediskeys.Item{Pattern: i}
			query.Key, query.Member = key.key(e.edgeID)
			queries = append(queries, query)
		}
	}
	items, err := s.client.Lookup(ctx, s.patterns(), queries)
	return &redisRows{opts: s.opts, reader: &items}, err
}

// listKey returns the Redis key of a vertex's edge list. ok is true only if a single key holds the
// whole list and that key is not a bitmap.
func (s *redisSource) listKey(
	t comparedType, d lianav1.Direction, id string,
) (kind rediskeys.Kind, name string, ok bool) {
	var keys []*keyMapping
	for _, key := range s.opts.keys {
		if key.holds(t) {
			keys = append(keys, key)
		}
	}
	if len(keys) != 1 || keys[0].inbound != (d == lianav1.Direction_IN) || keys[0].Kind == rediskeys.Bitmap {
		return kind, "", false
	}
	name, _ = keys[0].key(edgeID{src: id, dst: id})
	return keys[0].Kind, name, true
}

func (s *redisSource) count(ctx context.Context, t comparedType, d lianav1.Direction, id string) (uint64, bool, error) {
	kind, name, ok := s.listKey(t, d, id)
	if !ok {
		return 0, false, nil
	}
	n, err := s.client.Size(ctx, kind, name)
	return n, true, err
}

func (s *redisSource) neighbors(
	ctx context.Context, t comparedType, d lianav1.Direction, id string, limit int,
) ([]string, error) {
	kind, name, _ := s.listKey(t, d, id)
	return s.client.Scan(ctx, kind, name, limit)
}
