package rediskeys

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"

	"github.com/redis/go-redis/v9"
)

// Items are items at hand, read as from a Reader.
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

// Members finds which of some members there are, by their keys and patterns, and returns
// those with their values.
func (s *Source) Members(ctx context.Context, patterns []Pattern, questions []Item) (Items, error) {
	answers := make([]redis.Cmder, len(questions))
	err := s.pipeline(ctx, s.client, func(pipe redis.Pipeliner) {
		for i, q := range questions {
			switch patterns[q.Pattern].Kind {
			case Set:
				answers[i] = pipe.SIsMember(ctx, q.Key, q.Member)
			case SortedSet:
				answers[i] = pipe.ZScore(ctx, q.Key, q.Member)
			case Hash:
				answers[i] = pipe.HGet(ctx, q.Key, q.Member)
			default:
				bit, _ := strconv.ParseInt(q.Member, 10, 64)
				answers[i] = pipe.GetBit(ctx, q.Key, min(max(bit, 0), maxBit))
			}
		}
	})
	if err != nil {
		return nil, err
	}
	var out Items
	for i, q := range questions {
		err := answers[i].Err()
		if err != nil && !errors.Is(err, redis.Nil) { // it may be there
			return nil, fmt.Errorf("looking for %s in %s: %w", q.Member, q.Key, err)
		}
		there := err == nil
		switch a := answers[i].(type) {
		case *redis.BoolCmd:
			there = there && a.Val()
		case *redis.IntCmd:
			there = there && a.Val() == 1
		case *redis.FloatCmd:
			q.Value = strconv.FormatFloat(a.Val(), 'f', -1, 64)
		case *redis.StringCmd:
			q.Value = a.Val()
		}
		if there {
			q.ID, _ = patterns[q.Pattern].id(q.Key)
			out = append(out, q)
		}
	}
	return out, nil
}

// maxBit is the place of the last bit that a string can have.
const maxBit = 1<<32 - 1

// Size is how many members a value has.
func (s *Source) Size(ctx context.Context, kind Kind, key string) (uint64, error) {
	var n *redis.IntCmd
	err := s.pipeline(ctx, s.client, func(pipe redis.Pipeliner) {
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

// Scan returns the members of one key. It reads in small steps, and stops once it has at least
// limit members. As with SSCAN, a member can appear more than once.
func (s *Source) Scan(ctx context.Context, kind Kind, key string, limit int) ([]string, error) {
	var names []string
	for v := (&value{key: key}); ; {
		err := s.read(ctx, []Pattern{{Kind: kind}}, []*value{v})
		if err = errors.Join(err, v.err); err != nil {
			return nil, fmt.Errorf("reading the members of %s: %w", key, err)
		}
		for _, m := range v.members {
			names = append(names, m.name)
		}
		if v.cursor == 0 || len(names) >= limit {
			return names, nil
		}
	}
}

// Sample returns about n members of random keys. Where few keys fit a pattern, it finds fewer.
func (s *Source) Sample(ctx context.Context, patterns []Pattern, n int) (Items, error) {
	const ofEach = 3 // members of one key at most
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	r := s.Read(patterns, nil)
	var values []*value
	for _, node := range nodes {
		keys := make([]*redis.StringCmd, n)
		err := s.pipeline(ctx, node, func(pipe redis.Pipeliner) {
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
	if err := s.read(ctx, patterns, values); err != nil {
		return nil, err
	}
	var out Items
	for _, v := range values {
		rand.Shuffle(len(v.members), func(i, j int) { v.members[i], v.members[j] = v.members[j], v.members[i] })
		v.members = v.members[:min(len(v.members), ofEach)]
		r.take(v, nil, nil)
		out = append(out, r.items...)
	}
	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out[:min(len(out), n)], nil
}
