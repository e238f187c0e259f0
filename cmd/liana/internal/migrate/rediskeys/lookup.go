package rediskeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/redis/go-redis/v9"
)

// Items is a list of items with the same Next method as Reader.
type Items []Item

// Next returns the next item, or io.EOF.
func (i *Items) Next(context.Context) (*Item, error) {
	if len(*i) == 0 {
		return nil, io.EOF
	}
	item := &(*i)[0]
	*i = (*i)[1:]
	return item, nil
}

// Lookup checks whether the Member of each item in queries exists in the Redis collection at its Key.
// It returns the items that exist, with Value and ID filled in.
func (c *Client) Lookup(ctx context.Context, patterns []Pattern, queries []Item) (Items, error) {
	replies := make([]redis.Cmder, len(queries))
	err := c.pipeline(ctx, c.client, func(pipe redis.Pipeliner) {
		for i, q := range queries {
			switch patterns[q.Pattern].Kind {
			case Set:
				replies[i] = pipe.SIsMember(ctx, q.Key, q.Member)
			case SortedSet:
				replies[i] = pipe.ZScore(ctx, q.Key, q.Member)
			case Hash:
				replies[i] = pipe.HGet(ctx, q.Key, q.Member)
			default:
				bit, _ := patterns[q.Pattern].bitOffset(q.Member)
				replies[i] = pipe.GetBit(ctx, q.Key, bit)
			}
		}
	})
	if err != nil {
		return nil, err
	}

	var out Items
	for i, q := range queries {
		err := replies[i].Err()
		if err != nil && !errors.Is(err, redis.Nil) { // Only redis.Nil means that the member is absent.
			return nil, fmt.Errorf("looking up %s in %s: %w", q.Member, q.Key, err)
		}

		exists := err == nil
		switch a := replies[i].(type) {
		case *redis.BoolCmd:
			exists = exists && a.Val()
		case *redis.IntCmd:
			_, valid := patterns[q.Pattern].bitOffset(q.Member)
			exists = exists && valid && a.Val() == 1
		case *redis.FloatCmd:
			q.Value = strconv.FormatFloat(a.Val(), 'f', -1, 64)
		case *redis.StringCmd:
			q.Value = a.Val()
		}

		if exists {
			q.ID, _ = patterns[q.Pattern].id(q.Key)
			out = append(out, q)
		}
	}
	return out, nil
}

// MaxBits is the size of the largest Redis bitmap.
const MaxBits = 1 << 32

// bitOffset returns the offset of a member in a bitmap, and whether a bitmap can hold that member.
func (p *Pattern) bitOffset(member string) (int64, bool) {
	n, _ := strconv.ParseUint(member, 10, 64)
	bit := n % cmp.Or(p.ChunkSize, MaxBits)
	return int64(bit), strconv.FormatUint(n, 10) == member && (p.ChunkSize > 0 || bit == n)
}

// Size returns the number of members of a set, sorted set or hash.
func (c *Client) Size(ctx context.Context, kind Kind, key string) (uint64, error) {
	var n *redis.IntCmd
	err := c.pipeline(ctx, c.client, func(pipe redis.Pipeliner) {
		switch kind {
		case Set:
			n = pipe.SCard(ctx, key)
		case SortedSet:
			n = pipe.ZCard(ctx, key)
		default:
			n = pipe.HLen(ctx, key)
		}
	})

	if err == nil {
		err = n.Err()
	}
	if err != nil {
		return 0, fmt.Errorf("counting the members of %s: %w", key, err)
	}
	return uint64(n.Val()), nil
}

// Scan returns the members of one Redis key. It reads in small steps, and stops once the number of
// members reaches limit. As with SSCAN, a member can appear more than once.
func (c *Client) Scan(ctx context.Context, kind Kind, key string, limit int) (Items, error) {
	var items Items
	for v := (&keyScan{key: key}); ; {
		err := c.readChunks(ctx, []Pattern{{Kind: kind}}, []*keyScan{v})
		if err = errors.Join(err, v.err); err != nil {
			return nil, fmt.Errorf("reading the members of %s: %w", key, err)
		}
		for _, m := range v.allMembers() {
			items = append(items, Item{Key: key, Member: m.name, ExpireAt: cmp.Or(m.expireAt, v.expireAt)})
		}
		if v.cursor == 0 || len(items) >= limit {
			return items, nil
		}
	}
}

// Sample returns up to n members of random keys. It returns fewer if few keys match the patterns.
func (c *Client) Sample(ctx context.Context, patterns []Pattern, n int) (Items, error) {
	const maxPerKey = 3
	nodes, err := c.nodes(ctx)
	if err != nil {
		return nil, err
	}

	r := c.Read(patterns, nil)
	var values []*keyScan
	for _, node := range nodes {
		keys := make([]*redis.StringCmd, n)
		err := c.pipeline(ctx, node, func(pipe redis.Pipeliner) {
			for i := range keys {
				keys[i] = pipe.RandomKey(ctx)
			}
		})
		if err != nil {
			return nil, err
		}

		for _, key := range keys {
			if v := r.match(key.Val()); v != nil && patterns[v.pattern].Kind != Counter {
				values = append(values, v)
			}
		}
	}
	if err := c.readChunks(ctx, patterns, values); err != nil {
		return nil, err
	}

	var out Items
	for _, v := range values {
		all := v.allMembers()
		rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		v.members = slices.Clone(all[:min(len(all), maxPerKey)])
		v.bitmap = ""
		r.emit(v, nil, nil)
		out = append(out, r.items...)
	}

	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out[:min(len(out), n)], nil
}
