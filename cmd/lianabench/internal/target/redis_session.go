package target

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// scripts returns the Lua scripts for writes. They use these keys:
//
//	s:USER          set of liked notes
//	c:NOTE          like count
//	u:USER, n:NOTE  sorted sets by time
//	b:NOTE          bitmap of users
//
// KEYS is s, c, u, n (or b, c for bitmaps), and ARGV is user, note, time. A script returns 1 if it
// changed the edge.
func (m redisMode) scripts() (add, del, update string) {
	if m.bitmap {
		return `if redis.call('SETBIT',KEYS[1],ARGV[1],1)==1 then return 0 end redis.call('INCR',KEYS[2]) return 1`,
			`if redis.call('SETBIT',KEYS[1],ARGV[1],0)==0 then return 0 end redis.call('DECR',KEYS[2]) return 1`,
			`return redis.call('GETBIT',KEYS[1],ARGV[1])`
	}
	add = `if redis.call('SISMEMBER',KEYS[1],ARGV[2])==1 then return 0 end
redis.call('SADD',KEYS[1],ARGV[2]) redis.call('INCR',KEYS[2]) `
	del = `if redis.call('SREM',KEYS[1],ARGV[2])==0 then return 0 end redis.call('DECR',KEYS[2]) `
	update = `if redis.call('SISMEMBER',KEYS[1],ARGV[2])==0 then return 0 end `
	if m.lists {
		const put = `redis.call('ZADD',KEYS[3],ARGV[3],ARGV[2]) redis.call('ZADD',KEYS[4],ARGV[3],ARGV[1]) `
		add += put
		del += `redis.call('ZREM',KEYS[3],ARGV[2]) redis.call('ZREM',KEYS[4],ARGV[1]) `
		update += put
	}
	return add + `return 1`, del + `return 1`, update + `return 1`
}

// These errors are returned for queries that the selected Redis data structures cannot serve.
var (
	errNoLists = errors.New("cannot query likes by time: this benchmark target was started without time-ordered lists")
	errNoOut   = errors.New("this Redis target stores one bitmap per note, so it does not support queries by user")
	errBigID   = errors.New("storing likes in Redis bitmaps requires IDs below 2^32; use --ids dense")
)

type redisSession struct {
	conn   *respConn
	mode   redisMode
	script redisScripts
}

func (s *redisSession) Close() error { return s.conn.Close() }

func (s *redisSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.write(ctx, s.script.add, e)
}

func (s *redisSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.write(ctx, s.script.del, e)
}

func (s *redisSession) UpdateEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.write(ctx, s.script.update, e)
}

func (s *redisSession) write(ctx context.Context, script string, e workload.Edge) (bool, error) {
	if err := s.appendScriptCall(script, e); err != nil {
		return false, err
	}
	if err := s.conn.send(ctx); err != nil {
		return false, err
	}
	n, err := s.conn.readInt()
	return n == 1, err
}

// appendScriptCall buffers an EVALSHA command for e.
func (s *redisSession) appendScriptCall(script string, e workload.Edge) error {
	c := s.conn
	if s.mode.bitmap {
		if e.Src >= 1<<32 {
			return errBigID
		}
		c.startCommand(6)
		c.appendString("EVALSHA")
		c.appendString(script)
		c.appendString("2")
		c.appendKey("b:", e.Dst)
		c.appendKey("c:", e.Dst)
		c.appendUint(e.Src)
		return nil
	}
	keys, args := 2, 2
	if s.mode.lists {
		keys, args = 4, 3
	}
	c.startCommand(3 + keys + args)
	c.appendString("EVALSHA")
	c.appendString(script)
	c.appendUint(uint64(keys))
	c.appendKey("s:", e.Src)
	c.appendKey("c:", e.Dst)
	if s.mode.lists {
		c.appendKey("u:", e.Src)
		c.appendKey("n:", e.Dst)
	}
	c.appendUint(e.Src)
	c.appendUint(e.Dst)
	if s.mode.lists {
		c.appendUint(uint64(timeOrNow(e.Time)))
	}
	return nil
}

func timeOrNow(t int64) int64 {
	if t == 0 {
		return time.Now().UnixMicro()
	}
	return t
}

func (s *redisSession) AddEdges(ctx context.Context, edges []workload.Edge) (int, error) {
	changed := 0
	err := s.pipeline(ctx, len(edges),
		func(i int) error { return s.appendScriptCall(s.script.add, edges[i]) },
		func(_ int, n int64) { changed += int(n) })
	return changed, err
}

// pipeline sends n commands in groups of pipelineDepth and passes each integer reply to onReply.
func (s *redisSession) pipeline(
	ctx context.Context, n int, appendCommand func(int) error, onReply func(int, int64),
) error {
	for first := 0; first < n; first += pipelineDepth {
		end := min(first+pipelineDepth, n)
		for i := first; i < end; i++ {
			if err := appendCommand(i); err != nil {
				return err
			}
		}
		if err := s.conn.send(ctx); err != nil {
			return err
		}
		for i := first; i < end; i++ {
			v, err := s.conn.readInt()
			if err != nil {
				return err
			}
			onReply(i, v)
		}
	}
	return nil
}

func (s *redisSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	return s.pipeline(ctx, len(dsts), func(i int) error {
		s.conn.startCommand(3)
		if s.mode.bitmap {
			s.conn.appendString("GETBIT")
			s.conn.appendKey("b:", dsts[i])
			s.conn.appendUint(src)
			return nil
		}
		s.conn.appendString("SISMEMBER")
		s.conn.appendKey("s:", src)
		s.conn.appendUint(dsts[i])
		return nil
	}, func(i int, v int64) { exists[i] = v == 1 })
}

func (s *redisSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	c := s.conn
	if !in {
		if s.mode.bitmap {
			return errNoOut
		}
		return s.pipeline(ctx, len(ids), func(i int) error {
			c.startCommand(2)
			c.appendString("SCARD")
			c.appendKey("s:", ids[i])
			return nil
		}, func(i int, v int64) { counts[i] = uint64(v) })
	}
	c.startCommand(1 + len(ids))
	c.appendString("MGET")
	for _, id := range ids {
		c.appendKey("c:", id)
	}
	if err := c.send(ctx); err != nil {
		return err
	}
	if _, err := c.readArrayLen(); err != nil {
		return err
	}
	for i := range ids {
		v, err := c.readInt()
		if err != nil {
			return err
		}
		counts[i] = uint64(v)
	}
	return nil
}

func (s *redisSession) ListNewest(ctx context.Context, l List, skip, limit int, page []Neighbor) ([]Neighbor, error) {
	if !s.mode.lists {
		return page, errNoLists
	}
	c := s.conn
	c.startCommand(5)
	c.appendString("ZREVRANGE")
	if l.In {
		c.appendKey("n:", l.Vertex)
	} else {
		c.appendKey("u:", l.Vertex)
	}
	c.appendUint(uint64(skip))
	c.appendUint(uint64(skip + limit - 1))
	c.appendString("WITHSCORES")
	if err := c.send(ctx); err != nil {
		return page, err
	}
	n, err := c.readArrayLen()
	if err != nil {
		return page, err
	}
	for ; n >= 2; n -= 2 {
		id, err := c.readInt()
		if err != nil {
			return page, err
		}
		at, err := c.readInt()
		if err != nil {
			return page, err
		}
		page = append(page, Neighbor{ID: uint64(id), Time: at})
	}
	return page, nil
}
