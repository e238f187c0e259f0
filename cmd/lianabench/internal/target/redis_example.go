package target

import (
	"bytes"
	"context"
	"encoding/binary"
	"strconv"

	"github.com/redis/rueidis"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// These are the scripts of the "example" workload. They use the sorted sets of redisMode.scripts, and these keys:
//
//	c:NOTE  the counts of countsOf as big-endian 64-bit integers
//	v:USER  hash from a note to the bit mask of the user's edges
//	a:NOTE  the note's author
//	t:USER  the author's total
//	hot     sorted set of notes by their likes in the last 24 hours
//
// The scripts for likes have the arguments and results of redisMode.scripts. In luaReact, KEYS is c, v, and ARGV is
// the note, the label's bit and the offset of its count.
const (
	luaLike = `
if redis.call('ZADD', KEYS[2], 'NX', ARGV[3], ARGV[2]) == 0 then
	return 2 * redis.call('BITFIELD_RO', KEYS[1], 'GET', 'i64', '0')[1]
end
redis.call('ZADD', KEYS[3], ARGV[3], ARGV[1])
redis.call('HINCRBY', 'v:' .. ARGV[1], ARGV[2], '32')
redis.call('INCR', 't:' .. redis.call('GET', 'a:' .. ARGV[2]))
redis.call('ZINCRBY', 'hot', '1', ARGV[2])
return 2 * redis.call('BITFIELD', KEYS[1], 'INCRBY', 'i64', '0', '1')[1] + 1`

	luaUnlike = `
local time = redis.call('ZSCORE', KEYS[2], ARGV[2])
if not time then
	return 2 * redis.call('BITFIELD_RO', KEYS[1], 'GET', 'i64', '0')[1]
end
redis.call('ZREM', KEYS[2], ARGV[2])
redis.call('ZREM', KEYS[3], ARGV[1])
redis.call('HINCRBY', 'v:' .. ARGV[1], ARGV[2], '-32')
redis.call('DECR', 't:' .. redis.call('GET', 'a:' .. ARGV[2]))
if ARGV[3] - time < 24 * 3600e6 and redis.call('ZINCRBY', 'hot', '-1', ARGV[2]) == '0' then
	redis.call('ZREM', 'hot', ARGV[2])
end
return 2 * redis.call('BITFIELD', KEYS[1], 'INCRBY', 'i64', '0', '-1')[1] + 1`

	luaReact = `
local mask = bit.bxor(redis.call('HGET', KEYS[2], ARGV[1]) or 0, ARGV[2])
local delta = bit.band(mask, ARGV[2]) == 0 and -1 or 1
redis.call('HSET', KEYS[2], ARGV[1], mask)
redis.call('BITFIELD', KEYS[1], 'INCRBY', 'i64', ARGV[3], delta)
return delta`
)

// loadRedisExample loads the data of the "example" workload other than the sorted sets.
func loadRedisExample(ctx context.Context, c *respConn, m *workload.Mix) error {
	notes := m.InitialNotes()
	decimal := func(n uint64) string { return strconv.FormatUint(n, 10) }
	err := m.Authors(func(e workload.Edge) error {
		note := notes[e.Dst]
		if err := c.queue(ctx, "INCRBY", redisKey("t:", e.Src), decimal(uint64(note.Likes))); err != nil {
			return err
		}

		// BITFIELD extends a string when it needs to, so trailing zeros would only lengthen the replies.
		packed, _ := binary.Append(nil, binary.BigEndian, countsOf(note))
		packed = bytes.TrimRight(packed, "\x00")
		return c.queue(ctx, "MSET", redisKey("c:", e.Dst), string(packed), redisKey("a:", e.Dst), decimal(e.Src))
	})
	if err != nil {
		return err
	}

	setBit := func(e workload.Edge, bit uint64) error {
		return c.queue(ctx, "HINCRBY", redisKey("v:", e.Src), decimal(e.Dst), decimal(bit))
	}
	if err := m.Likes(func(e workload.Edge) error { return setBit(e, likedBit) }); err != nil {
		return err
	}
	if err := m.Favorites(func(e workload.Edge) error { return setBit(e, favoritedBit) }); err != nil {
		return err
	}
	err = m.Reactions(func(e workload.Edge) error { return setBit(e, 1<<workload.InitialLabel(e)) })
	if err != nil {
		return err
	}
	return c.flush(ctx)
}

// redisExample implements ExampleSession.
type redisExample struct{ redisSession }

// Feed sends one pipeline of MGET and HMGET.
func (s redisExample) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	keys := s.texts.format("c:", idFormat{}, notes)
	mget := s.client.B().Mget().Key(keys...)
	hmget := s.client.B().Hmget().Key(redisKey("v:", viewer)).Field()
	for _, key := range keys {
		hmget = hmget.Field(key[len("c:"):])
	}

	replies := s.client.DoMulti(ctx, mget.Build(), hmget.Build())
	counts, err := replies[0].AsStrSlice()
	if err != nil {
		return err
	}
	masks, err := replies[1].AsIntSlice()
	if err != nil {
		return err
	}

	for i := range notes {
		page[i] = unpackCounts(counts[i])
		addViewerEdges(&page[i], masks[i])
	}
	return nil
}

func (s redisExample) CountView(ctx context.Context, note uint64) (int64, error) {
	cmd := s.client.B().Bitfield().Key(redisKey("c:", note)).Incrby("i64", 64*viewsField, 1)
	values, err := s.client.Do(ctx, cmd.Build()).AsIntSlice()
	if err != nil {
		return 0, err
	}
	return values[0], nil
}

func (s redisExample) ToggleReaction(ctx context.Context, e workload.Edge, label workload.Label) (bool, error) {
	cmd := s.client.B().Evalsha().Sha1(s.script.react).Numkeys(2).Key(redisKey("c:", e.Dst), redisKey("v:", e.Src)).
		Arg(strconv.FormatUint(e.Dst, 10), strconv.Itoa(1<<label), strconv.Itoa(64*(reactionsField+int(label))))
	delta, err := s.client.Do(ctx, cmd.Build()).AsInt64()
	return delta > 0, err
}

func (s redisExample) AuthorTotal(ctx context.Context, author uint64) (int64, error) {
	return countOf(s.client.Do(ctx, s.client.B().Get().Key(redisKey("t:", author)).Build()))
}

// countOf returns the integer in a reply, or 0 for a missing value.
func countOf(reply rueidis.RedisResult) (int64, error) {
	n, err := reply.AsInt64()
	if rueidis.IsRedisNil(err) {
		return 0, nil
	}
	return n, err
}

func (s redisExample) Ranking(ctx context.Context) ([]RankedNote, error) {
	return s.ranking(ctx, "hot")
}

func (s redisExample) ranking(ctx context.Context, key string) ([]RankedNote, error) {
	cmd := s.client.B().Zrevrange().Key(key).Start(0).Stop(workload.RankingSize - 1).Withscores()
	members, err := s.client.Do(ctx, cmd.Build()).AsZScores()
	if err != nil {
		return nil, err
	}

	notes := make([]RankedNote, len(members))
	for i, m := range members {
		id, err := strconv.ParseUint(m.Member, 10, 64)
		if err != nil {
			return nil, err
		}
		notes[i] = RankedNote{ID: id, Count: int64(m.Score)}
	}
	return notes, nil
}
