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
	keysStep    = 250
	membersStep = 500
	bytesStep   = 16 << 10 // of a bitmap
)

// member is one of a value: of a sorted set with its score, of a hash with the field's value.
type member struct{ name, value string }

// value is one key with the members read so far.
type value struct {
	key, id string
	pattern int
	// When the key expires, in µs since 1970; 0: never.
	expireAt int64
	members  []member
	// Where the step with these members began, and where the next one does; 0: all is read.
	from, cursor uint64
	gone         bool
	err          error // of this key alone, such as another type
}

// read does the next step of each value, all in one round trip.
func (s *Source) read(ctx context.Context, patterns []Pattern, values []*value) error {
	ttls := make([]*redis.DurationCmd, len(values))
	steps := make([]redis.Cmder, len(values))
	err := s.pipeline(ctx, s.client, func(pipe redis.Pipeliner) {
		for i, v := range values {
			ttls[i] = pipe.PTTL(ctx, v.key)
			steps[i] = v.step(ctx, pipe, patterns[v.pattern].Kind)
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
		v.take(steps[i])
	}
	return nil
}

func (v *value) step(ctx context.Context, pipe redis.Pipeliner, kind Kind) redis.Cmder {
	switch kind {
	case Set:
		return pipe.SScan(ctx, v.key, v.cursor, "", membersStep)
	case SortedSet:
		return pipe.ZScan(ctx, v.key, v.cursor, "", membersStep)
	case Hash:
		return pipe.HScan(ctx, v.key, v.cursor, "", membersStep)
	case Bitmap:
		return pipe.GetRange(ctx, v.key, int64(v.cursor), int64(v.cursor)+bytesStep-1)
	default:
		return pipe.Get(ctx, v.key)
	}
}

// take reads the answer to a step. No value of Redis is empty but strings, and neither
// bitmaps nor counters are: what has nothing at its beginning is gone.
func (v *value) take(answer redis.Cmder) {
	v.members = nil
	v.from, v.cursor = v.cursor, 0
	first := v.from == 0
	if v.err = answer.Err(); errors.Is(v.err, redis.Nil) {
		v.gone, v.err = true, nil
		return
	}
	if v.err != nil {
		return
	}
	switch a := answer.(type) {
	case *redis.ScanCmd:
		var names []string
		names, v.cursor = a.Val()
		v.members = members(names, a.Args()[0] != "sscan")
		v.gone = first && len(names) == 0 && v.cursor == 0
	case *redis.StringCmd:
		if a.Args()[0] == "get" {
			v.members = []member{{value: a.Val()}}
			return
		}
		offset, _ := a.Args()[2].(int64)
		v.members = setBits(a.Val(), uint64(offset)*8)
		if len(a.Val()) == bytesStep {
			v.cursor = uint64(offset) + bytesStep
		}
		v.gone = first && len(a.Val()) == 0
	}
}

// members pairs what HSCAN and ZSCAN answer.
func members(names []string, pairs bool) []member {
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

// Reading is what a key that is a number holds now.
type Reading struct {
	Value    string
	ExpireAt int64 // µs since 1970; 0: never
	Gone     bool
	Err      error // of this key alone, such as another type
}

// Numbers reads strings, or fields of hashes where fields has a name, in one round trip.
func (s *Source) Numbers(ctx context.Context, keys, fields []string) ([]Reading, error) {
	ttls, gets := make([]*redis.DurationCmd, len(keys)), make([]*redis.StringCmd, len(keys))
	err := s.pipeline(ctx, s.client, func(pipe redis.Pipeliner) {
		for i, key := range keys {
			ttls[i] = pipe.PTTL(ctx, key)
			if gets[i] = pipe.Get(ctx, key); fields[i] != "" {
				gets[i] = pipe.HGet(ctx, key, fields[i])
			}
		}
	})
	out := make([]Reading, len(keys))
	now := time.Now()
	for i := range out {
		if out[i].Value, out[i].Err = gets[i].Result(); errors.Is(out[i].Err, redis.Nil) {
			out[i].Gone, out[i].Err = true, nil
		}
		if ttl := ttls[i].Val(); ttl > 0 {
			out[i].ExpireAt = now.Add(ttl).UnixMicro()
		}
	}
	return out, err
}
