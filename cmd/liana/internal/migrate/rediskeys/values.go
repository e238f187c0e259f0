package rediskeys

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// These chunk sizes keep each command at about a millisecond, however large the value is.
const (
	keysPerScan    = 250
	membersPerScan = 500
	bytesPerRead   = 16 << 10 // for bitmaps
)

// member is an element of a Redis collection. value is its sorted set score or hash field value, if any.
type member struct {
	name, value string
	// expireAt is the expiration time of a hash field that has its own, in microseconds since 1970.
	expireAt int64
}

// keyScan is the progress of reading one Redis key in chunks. Its members field holds the latest chunk.
type keyScan struct {
	key, id string
	pattern int
	// The expiration time is in microseconds since 1970, or 0 if the key has no TTL.
	expireAt int64
	members  []member
	// bitmap replaces members for a bitmap, whose members could take 300 times as much memory. It has no
	// trailing zero bytes. firstBit is the member that its first bit stands for.
	bitmap   string
	firstBit uint64
	// chunkStart is the cursor at which the current chunk was read. cursor locates the next chunk, or
	// is 0 at the end.
	chunkStart, cursor uint64
	vanished           bool
	err                error // an error for this key only, such as WRONGTYPE
}

// readChunks reads the next chunk of each key. That takes one round trip, and another for any hashes.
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
	var hashes []*keyScan
	for i, v := range values {
		v.expireAt = expiryTime(now, ttls[i].Val())
		v.parseReply(replies[i])
		if err := v.addChunkOffset(&patterns[v.pattern]); err != nil {
			return err
		}
		if patterns[v.pattern].Kind == Hash && len(v.members) > 0 {
			hashes = append(hashes, v)
		}
	}
	return c.readFieldTTLs(ctx, hashes)
}

// addChunkOffset makes firstBit an ID if the key is one chunk of a bitmap. A bit beyond the chunk size
// stops the scan, because a wrong size also gives wrong IDs to the members of other keys.
func (s *keyScan) addChunkOffset(p *Pattern) error {
	if p.ChunkSize == 0 || s.bitmap == "" {
		return nil
	}

	last := s.firstBit + uint64(8*len(s.bitmap)-1-bits.TrailingZeros8(s.bitmap[len(s.bitmap)-1]))
	if last >= p.ChunkSize {
		return fmt.Errorf("chunk_size: key %q has bit %d set, so its chunks are larger than %d bits; "+
			"use the size by which the application divides the IDs", s.key, last, p.ChunkSize)
	}

	number := p.chunk(s.key)
	if len(number) > 1 && number[0] == '0' { // A lookup would miss the key, so verify would overlook its edges.
		return fmt.Errorf("the chunk number of key %q has leading zeros; rename such keys in a copy of the database",
			s.key)
	}
	chunk, err := strconv.ParseUint(number, 10, 64)
	if err != nil || chunk > (math.MaxUint64-last)/p.ChunkSize {
		s.err = errors.New("the chunk number is too large for a 64-bit ID")
	}
	s.firstBit += chunk * p.ChunkSize
	return nil
}

// allMembers returns the members of the latest read.
func (s *keyScan) allMembers() []member { return append(setBits(s.bitmap, s.firstBit), s.members...) }

func (s *keyScan) queueRead(ctx context.Context, pipe redis.Pipeliner, kind Kind) redis.Cmder {
	switch kind {
	case Set:
		return pipe.SScan(ctx, s.key, s.cursor, "", membersPerScan)
	case SortedSet:
		return pipe.ZScan(ctx, s.key, s.cursor, "", membersPerScan)
	case Hash:
		return pipe.HScan(ctx, s.key, s.cursor, "", membersPerScan)
	case Bitmap:
		return pipe.GetRange(ctx, s.key, int64(s.cursor), int64(s.cursor)+bytesPerRead-1)
	default:
		return pipe.Get(ctx, s.key)
	}
}

// parseReply stores the members from one reply in s. If the first reply is empty and also ends the
// scan, the key is marked as vanished, because Redis never stores an empty collection or bitmap.
func (s *keyScan) parseReply(reply redis.Cmder) {
	s.members = nil
	s.bitmap = ""
	s.chunkStart = s.cursor
	s.cursor = 0
	first := s.chunkStart == 0

	if s.err = reply.Err(); errors.Is(s.err, redis.Nil) {
		s.vanished = true
		s.err = nil
		return
	}
	if s.err != nil {
		return
	}

	switch a := reply.(type) {
	case *redis.ScanCmd:
		var names []string
		names, s.cursor = a.Val()
		s.members = parseMembers(names, a.Args()[0] != "sscan")
		s.vanished = first && len(names) == 0 && s.cursor == 0

	case *redis.StringCmd:
		if a.Args()[0] == "get" {
			s.members = []member{{value: a.Val()}}
			return
		}

		offset, _ := a.Args()[2].(int64)
		s.bitmap = strings.TrimRight(a.Val(), "\x00")
		s.firstBit = uint64(offset) * 8
		if len(a.Val()) == bytesPerRead {
			s.cursor = uint64(offset) + bytesPerRead
		}
		s.vanished = first && len(a.Val()) == 0
	}
}

// parseMembers converts a scan reply to members. If pairs is true, names and values alternate, as
// in HSCAN and ZSCAN.
func parseMembers(names []string, pairs bool) []member {
	var out []member
	if !pairs {
		for _, name := range names {
			out = append(out, member{name: name})
		}
		return out
	}
	for i := 0; i+1 < len(names); i += 2 {
		out = append(out, member{name: names[i], value: names[i+1]})
	}
	return out
}

// setBits returns the offsets of the set bits. Redis numbers the most significant bit first.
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

// CounterValue is the current value of a counter.
type CounterValue struct {
	Value    string
	ExpireAt int64 // microseconds since 1970, or 0 if the key has no TTL
	Vanished bool
	Err      error // an error for this key only, such as WRONGTYPE
}

// ReadCounters reads keys in one round trip. If fields[i] is not empty, it reads that hash field.
func (c *Client) ReadCounters(ctx context.Context, keys, fields []string) ([]CounterValue, error) {
	ttls := make([]*redis.DurationCmd, len(keys))
	gets := make([]*redis.StringCmd, len(keys))
	err := c.pipeline(ctx, c.client, func(pipe redis.Pipeliner) {
		for i, key := range keys {
			ttls[i] = pipe.PTTL(ctx, key)
			if fields[i] == "" {
				gets[i] = pipe.Get(ctx, key)
			} else {
				gets[i] = pipe.HGet(ctx, key, fields[i])
			}
		}
	})
	if err != nil {
		return nil, err
	}

	out := make([]CounterValue, len(keys))
	now := time.Now()
	for i := range out {
		out[i].Value, out[i].Err = gets[i].Result()
		if errors.Is(out[i].Err, redis.Nil) {
			out[i].Vanished = true
			out[i].Err = nil
		}
		out[i].ExpireAt = expiryTime(now, ttls[i].Val())
	}
	return out, nil
}
