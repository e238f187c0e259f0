package target

import (
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// scripts returns the Lua scripts for writes. They use these keys:
//
//	c:NOTE          the likes, favorites and views as three big-endian 64-bit integers
//	u:USER, n:NOTE  sorted sets by time
//	s:USER          set of liked notes, if m.sets is true
//
// KEYS is c, u, n, s, and ARGV is user, note, time. With bitmaps, c:NOTE is the like count in decimal,
// and n:NOTE is a bitmap of users. A script returns twice the note's count, plus 1 if it changed the
// edge.
func (m redisMode) scripts() (add, del string) {
	if m.mix == "example" {
		return luaLike, luaUnlike
	}

	count := `redis.call('BITFIELD',KEYS[1],'INCRBY','i64','0',d)[1]`
	add = `if redis.call('ZADD',KEYS[2],'NX',ARGV[3],ARGV[2])==1 then redis.call('ZADD',KEYS[3],ARGV[3],ARGV[1]) `
	del = `if redis.call('ZREM',KEYS[2],ARGV[2])==1 then redis.call('ZREM',KEYS[3],ARGV[1]) `
	if m.bitmap {
		count = `redis.call('INCRBY',KEYS[1],d)`
		add = `if redis.call('SETBIT',KEYS[3],ARGV[1],1)==0 then `
		del = `if redis.call('SETBIT',KEYS[3],ARGV[1],0)==1 then `
	} else if m.sets {
		add += `redis.call('SADD',KEYS[4],ARGV[2]) `
		del += `redis.call('SREM',KEYS[4],ARGV[2]) `
	}
	start, end := `local d='0' `, ` end return 2*`+count+`+(d=='0' and 0 or 1)`
	return start + add + `d='1'` + end, start + del + `d='-1'` + end
}

// redisSession sends commands through the rueidis client that all sessions of a server share.
type redisSession struct {
	*redisServer
	texts *idTexts
}

func (s redisSession) Close() error { return nil }

func redisKey(prefix string, id uint64) string {
	return string(strconv.AppendUint(append(make([]byte, 0, 24), prefix...), id, 10))
}

func timeOrNow(t int64) int64 {
	if t == 0 {
		return time.Now().UnixMicro()
	}
	return t
}

func (s redisSession) scriptCall(script string, e workload.Edge) rueidis.Completed {
	likes := redisKey("u:", e.Src)
	count := redisKey("c:", e.Dst)
	user := likes[len("u:"):]
	note := count[len("c:"):]
	keys := []string{count, likes, "n:" + note, "s:" + user}
	if !s.mode.sets {
		keys = keys[:3]
	}
	return s.client.B().Evalsha().Sha1(script).Numkeys(int64(len(keys))).Key(keys...).
		Arg(user, note, strconv.FormatInt(timeOrNow(e.Time), 10)).Build()
}

func (s redisSession) SetLike(ctx context.Context, e workload.Edge, liked bool) (bool, int64, error) {
	script := s.script.del
	if liked {
		script = s.script.add
	}
	n, err := s.client.Do(ctx, s.scriptCall(script, e)).AsInt64()
	return n%2 == 1, n / 2, err
}

func (s redisSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	changed, _, err := s.SetLike(ctx, e, true)
	return changed, err
}

func (s redisSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	changed, _, err := s.SetLike(ctx, e, false)
	return changed, err
}

// pipeline sends n commands together and passes each integer reply to onReply.
func (s redisSession) pipeline(
	ctx context.Context, n int, command func(int) rueidis.Completed, onReply func(int, int64),
) error {
	commands := make(rueidis.Commands, n)
	for i := range commands {
		commands[i] = command(i)
	}
	for i, reply := range s.client.DoMulti(ctx, commands...) {
		v, err := reply.AsInt64()
		if err != nil {
			return err
		}
		onReply(i, v)
	}
	return nil
}

func (s redisSession) AddEdges(ctx context.Context, edges []workload.Edge) (int, error) {
	changed := 0
	err := s.pipeline(ctx, len(edges),
		func(i int) rueidis.Completed { return s.scriptCall(s.script.add, edges[i]) },
		func(_ int, n int64) { changed += int(n % 2) })
	return changed, err
}

func (s redisSession) membership(user uint64, notes []uint64) rueidis.Completed {
	members := s.texts.format("", idFormat{}, notes)
	return s.client.B().Smismember().Key(redisKey("s:", user)).Member(members...).Build()
}

func (s redisSession) counts(notes []uint64) rueidis.Completed {
	return s.client.B().Mget().Key(s.texts.format("c:", idFormat{}, notes)...).Build()
}

// unpackCounts decodes the value of a c: key. Counts that were never written are missing from it.
func unpackCounts(value string) (n workload.Note) {
	var packed [8 * countFields]byte
	copy(packed[:], value)
	setCounts(&n, func(i int) int64 { return int64(binary.BigEndian.Uint64(packed[8*i:])) })
	return n
}

func (s redisSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	found, err := s.client.Do(ctx, s.membership(src, dsts)).AsIntSlice()
	for i, v := range found {
		exists[i] = v == 1
	}
	return err
}

func (s redisSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	if !in {
		return s.pipeline(ctx, len(ids),
			func(i int) rueidis.Completed { return s.client.B().Zcard().Key(redisKey("u:", ids[i])).Build() },
			func(i int, n int64) { counts[i] = uint64(n) })
	}
	values, err := s.client.Do(ctx, s.counts(ids)).AsStrSlice()
	for i, v := range values {
		counts[i] = uint64(unpackCounts(v).Likes)
	}
	return err
}

// Feed sends one pipeline of MGET and SMISMEMBER.
func (s redisSession) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	replies := s.client.DoMulti(ctx, s.counts(notes), s.membership(viewer, notes))
	values, err := replies[0].AsStrSlice()
	found, foundErr := replies[1].AsIntSlice()
	for i := range min(len(values), len(found)) {
		page[i] = unpackCounts(values[i])
		page[i].Liked = found[i] == 1
	}
	return errors.Join(err, foundErr)
}

func sortedSetKey(l List) string {
	if l.In {
		return redisKey("n:", l.Vertex)
	}
	return redisKey("u:", l.Vertex)
}

func (s redisSession) ListNewest(ctx context.Context, l List, skip, limit int, page []Neighbor) ([]Neighbor, error) {
	if s.mode.bitmap {
		return page, errBitmap
	}
	cmd := s.client.B().Zrevrange().Key(sortedSetKey(l)).Start(int64(skip)).Stop(int64(skip + limit - 1)).Withscores()
	members, err := s.client.Do(ctx, cmd.Build()).AsZScores()
	for _, m := range members {
		id, err := strconv.ParseUint(m.Member, 10, 64)
		if err != nil {
			return page, err
		}
		page = append(page, Neighbor{ID: id, Time: int64(m.Score)})
	}
	return page, err
}

func (s redisSession) OwnLikes(ctx context.Context, user uint64, limit int, page []Neighbor) ([]Neighbor, error) {
	return s.ListNewest(ctx, List{Vertex: user}, 0, limit, page)
}

var errBitmap = errors.New("this Redis target stores one bitmap per note, so it cannot query by user or by time")

// bitmapSession reads bitmaps and counts with pipelines on a connection of its own. User IDs must be
// below 2^32.
type bitmapSession struct {
	redisSession
	conn *respConn
}

func (s bitmapSession) Close() error { return s.conn.Close() }

func (s bitmapSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	return s.conn.pipeline(ctx, len(dsts), func(i int) {
		s.conn.startCommand(3)
		s.conn.appendString("GETBIT")
		s.conn.appendKey("n:", dsts[i])
		s.conn.appendUint(src)
	}, func(i int, v int64) { exists[i] = v == 1 })
}

func (s bitmapSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	if !in {
		return errBitmap
	}
	return s.conn.pipeline(ctx, len(ids), func(i int) {
		s.conn.startCommand(2)
		s.conn.appendString("GET")
		s.conn.appendKey("c:", ids[i])
	}, func(i int, v int64) { counts[i] = uint64(v) })
}
