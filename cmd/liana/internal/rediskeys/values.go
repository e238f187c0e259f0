package rediskeys

import (
	"context"
	"errors"
	"math/bits"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

// Sizes of one step: each is a command that takes Redis about a millisecond, whatever the length
// of the value.
const (
	keysPerScan    = 250
	membersPerScan = 500
	bytesPerRead   = 16 << 10 // of a bitmap
)

// member is one of a value: of a sorted set with its score, of a hash with the field's value.
type member struct{ name, value string }

// keyScan is one key with the members read so far.
type keyScan struct {
	key, id string
	pattern int
	// When the key expires, in µs since 1970; 0: never.
	expireAt int64
	members  []member
	// Where the step with these members began, and where the next one does; 0: all is read.
	chunkStart, cursor uint64
	vanished           bool
	err                error // of this key alone, such as another type
}

// readChunks does the next step of each value, all in one round trip.
func (c *Client) readChunks(ctx context.Context, patterns []Pattern, values []*keyScan) error {
	ttls := make([]*redis.DurationCmd, len(values))
	replies := make([]redis.Cmder, len(values))
	err := c.pipeline(ctx, c.client, func(pipe redis.Pipeliner) {
		for i, v := range values {
			ttls[i] = pipe.PTTL(ctx, v.key)
			replies[i] = v.queueRead(ctx, pipe, patterns[v.pattern].Kind)
		}
	})
	if err != nil {
		return err
	}
	now := time.Now()
	for i, v := range values {
		v.expireAt = 0
		if ttl := ttls[i].Val(); ttl > 0 {
			v.expireAt = now.Add(ttl).UnixMicro()
		}
		v.parseReply(replies[i])
	}
	return nil
}

func (v *keyScan) queueRead(ctx context.Context, pipe redis.Pipeliner, kind Kind) redis.Cmder {
	switch kind {
	case Set:
		return pipe.SScan(ctx, v.key, v.cursor, "", membersPerScan)
	case SortedSet:
		return pipe.ZScan(ctx, v.key, v.cursor, "", membersPerScan)
	case Hash:
		return pipe.HScan(ctx, v.key, v.cursor, "", membersPerScan)
	case Bitmap:
		return pipe.GetRange(ctx, v.key, int64(v.cursor), int64(v.cursor)+bytesPerRead-1)
	default:
		return pipe.Get(ctx, v.key)
	}
}

// parseReply reads the answer to a step. No value of Redis is empty but strings, and neither
// bitmaps nor counters are: what has nothing at its beginning is gone.
func (v *keyScan) parseReply(reply redis.Cmder) {
	v.members = nil
	v.chunkStart, v.cursor = v.cursor, 0
	first := v.chunkStart == 0
	if v.err = reply.Err(); errors.Is(v.err, redis.Nil) {
		v.vanished, v.err = true, nil
		return
	}
	if v.err != nil {
		return
	}
	switch a := reply.(type) {
	case *redis.ScanCmd:
		var names []string
		names, v.cursor = a.Val()
		v.members = parseMembers(names, a.Args()[0] != "sscan")
		v.vanished = first && len(names) == 0 && v.cursor == 0
	case *redis.StringCmd:
		if a.Args()[0] == "get" {
			v.members = []member{{value: a.Val()}}
			return
		}
		offset, _ := a.Args()[2].(int64)
		v.members = setBits(a.Val(), uint64(offset)*8)
		if len(a.Val()) == bytesPerRead {
			v.cursor = uint64(offset) + bytesPerRead
		}
		v.vanished = first && len(a.Val()) == 0
	}
}

// parseMembers pairs what HSCAN and ZSCAN answer.
func parseMembers(names []string, pairs bool) []member {
	var out []member
	if !pairs {
		for _, name := range names {
			out = append(out, member{name: name})
		}
		return out
	}
	for i := 0; i+1 < len(names); i += 2 {
		out = append(out, member{names[i], names[i+1]})
	}
	return out
}

// setBits names the bits that are set; the first of a byte is its highest.
func setBits(text string, from uint64) []member {
	var out []member
	for i := range len(text) {
		for left := text[i]; left != 0; {
			bit := bits.LeadingZeros8(left)
			left &^= 0x80 >> bit
			out = append(out, member{name: strconv.FormatUint(from+uint64(i)*8+uint64(bit), 10)})
		}
	}
	return out
}

// CounterValue is what a key that is a number holds now.
type CounterValue struct {
	Value    string
	ExpireAt int64 // µs since 1970; 0: never
	Vanished bool
	Err      error // of this key alone, such as another type
}

// ReadCounters reads strings, or fields of hashes where fields has a name, in one round trip.
func (c *Client) ReadCounters(ctx context.Context, keys, fields []string) ([]CounterValue, error) {
	ttls, gets := make([]*redis.DurationCmd, len(keys)), make([]*redis.StringCmd, len(keys))
	err := c.pipeline(ctx, c.client, func(pipe redis.Pipeliner) {
		for i, key := range keys {
			ttls[i] = pipe.PTTL(ctx, key)
			if gets[i] = pipe.Get(ctx, key); fields[i] != "" {
				gets[i] = pipe.HGet(ctx, key, fields[i])
			}
		}
	})
	out := make([]CounterValue, len(keys))
	now := time.Now()
	for i := range out {
		if out[i].Value, out[i].Err = gets[i].Result(); errors.Is(out[i].Err, redis.Nil) {
			out[i].Vanished, out[i].Err = true, nil
		}
		if ttl := ttls[i].Val(); ttl > 0 {
			out[i].ExpireAt = now.Add(ttl).UnixMicro()
		}
	}
	return out, err
}
