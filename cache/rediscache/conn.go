package rediscache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/redis/go-redis/v9"
)

// call is one Redis command: a script whose keys share a hash tag, or an MGET if script is
// scriptNone.
type call struct {
	script script
	keys   []string
	args   []string
}

// reply holds the values of an MGET or the single result of a script. A missing key has a nil
// value.
type reply struct {
	values [][]byte
	err    error
}

// conn executes pipelines of calls. Calls with the same hash tag run in order.
type conn interface {
	do(ctx context.Context, calls []call) []reply
	// allowsCrossSlot reports whether an MGET may contain keys with different hash tags.
	allowsCrossSlot() bool
	// serverFor identifies the server that owns key, according to the cached cluster topology.
	serverFor(key string) string
}

// deadlineConn returns as soon as its context ends. go-redis can take seconds longer, for example while it waits for
// a hung server to describe its cluster.
type deadlineConn struct{ conn }

func (c deadlineConn) do(ctx context.Context, calls []call) []reply {
	done := make(chan []reply, 1)
	go func() { done <- c.conn.do(ctx, calls) }()

	select {
	case replies := <-done:
		return replies
	case <-ctx.Done():
		return slices.Repeat([]reply{{err: ctx.Err()}}, len(calls))
	}
}

// redisConn implements conn with go-redis.
type redisConn struct {
	client redis.UniversalClient
	shas   [numScripts]string
}

func newRedisConn(client redis.UniversalClient) *redisConn {
	c := &redisConn{client: client}
	for s := scriptNone + 1; s < numScripts; s++ {
		c.shas[s] = s.sha()
	}
	return c
}

func (c *redisConn) do(ctx context.Context, calls []call) []reply {
	replies := make([]reply, len(calls))
	all := make([]int, len(calls))
	for i := range all {
		all[i] = i
	}
	c.pipeline(ctx, calls, replies, all, false)

	// Retry with the script source if a server has lost its script cache. Retrying cannot reorder
	// cache updates, because the update script does nothing unless all earlier changes to the slot
	// have been applied.
	var unknown []int
	for i := range replies {
		if replies[i].err != nil && redis.HasErrorPrefix(replies[i].err, "NOSCRIPT") {
			unknown = append(unknown, i)
		}
	}
	if len(unknown) > 0 {
		c.pipeline(ctx, calls, replies, unknown, true)
	}

	return replies
}

// pipeline sends the calls at the given indexes and stores their replies.
func (c *redisConn) pipeline(ctx context.Context, calls []call, replies []reply, indexes []int, sendSource bool) {
	pipe := c.client.Pipeline()
	sent := make([]pendingCall, len(indexes))
	for j, i := range indexes {
		if calls[i].script == scriptNone {
			c.queueGet(ctx, pipe, calls[i].keys, &sent[j])
		} else {
			sent[j].script = c.queueScript(ctx, pipe, &calls[i], sendSource)
		}
	}

	_, _ = pipe.Exec(ctx) // Each command has its own error.
	for j, i := range indexes {
		replies[i] = sent[j].reply(len(calls[i].keys))
	}
}

// pendingCall is a queued command. Exactly one of script, raw and get is set.
type pendingCall struct {
	script *redis.Cmd
	// raw reads an MGET reply into buf without parsing it. Cluster clients use get instead, because
	// they must parse replies to follow redirects.
	raw *redis.RawWriteToCmd
	buf replyBuffer
	get *redis.SliceCmd
}

// maxMGetKeys limits the size of merged MGETs so that they do not block Redis.
const maxMGetKeys = 256

// appendMGet appends an MGET for keys, which share a hash tag. If crossSlot is true and the
// previous MGET has room, it adds the keys to that MGET by reslicing. The caller must therefore
// place keys directly after the previous MGET's keys in the same backing array.
func appendMGet(calls []call, keys []string, crossSlot bool) []call {
	if last := len(calls) - 1; crossSlot && last >= 0 && len(calls[last].keys)+len(keys) <= maxMGetKeys {
		calls[last].keys = calls[last].keys[:len(calls[last].keys)+len(keys)]
		return calls
	}
	return append(calls, call{keys: keys})
}

func (c *redisConn) allowsCrossSlot() bool {
	_, clustered := c.client.(*redis.ClusterClient)
	return !clustered
}

func (c *redisConn) queueGet(ctx context.Context, pipe redis.Pipeliner, keys []string, s *pendingCall) {
	args := append(make([]any, 0, 1+len(keys)), "mget", keys[0]) // See queueScript.
	args = appendPointers(args, keys[1:])
	if !c.allowsCrossSlot() {
		s.get = redis.NewSliceCmd(ctx, args...)
		_ = pipe.Process(ctx, s.get)
		return
	}

	s.buf = make(replyBuffer, 0, len(keys)*typicalValueBytes)
	s.raw = redis.NewRawWriteToCmd(ctx, &s.buf, args...)
	_ = pipe.Process(ctx, s.raw)
}

// reply returns the result of the call. keys is the number of keys that the call requested.
func (c *pendingCall) reply(keys int) reply {
	if c.script != nil {
		return scriptReply(c.script)
	}
	values, err := c.values()
	if err == nil && len(values) != keys {
		err = fmt.Errorf("MGET of %d keys returned %d values", keys, len(values))
	}
	return reply{values, err}
}

// values returns the result of an MGET, with nil for missing keys.
func (c *pendingCall) values() ([][]byte, error) {
	if c.raw != nil {
		if err := c.raw.Err(); err != nil {
			return nil, err
		}
		return parseMGetReply(c.buf)
	}

	found, err := c.get.Result()
	values := make([][]byte, len(found))
	for i, v := range found {
		if s, ok := v.(string); ok {
			// Aliasing the string's bytes is safe because decoded entries are never modified.
			values[i] = unsafe.Slice(unsafe.StringData(s), len(s))
			if values[i] == nil {
				values[i] = []byte{} // A nil value would mean that the key is missing.
			}
		}
	}
	return values, err
}

func (c *redisConn) queueScript(ctx context.Context, pipe redis.Pipeliner, call *call, sendSource bool) *redis.Cmd {
	const firstKey = 3
	args := make([]any, 0, firstKey+len(call.keys)+len(call.args))
	if sendSource {
		args = append(args, "eval", call.script.source())
	} else {
		args = append(args, "evalsha", &c.shas[call.script])
	}

	// A cluster client routes the command by its first key, which must therefore be a string.
	args = append(args, len(call.keys), call.keys[0])
	args = appendPointers(appendPointers(args, call.keys[1:]), call.args)

	cmd := redis.NewCmd(ctx, args...)
	cmd.SetFirstKeyPos(firstKey)
	_ = pipe.Process(ctx, cmd) // A pipeline only queues the command.
	return cmd
}

// appendPointers appends a pointer to each string. Unlike a string, a pointer converts to any without allocating.
func appendPointers(args []any, strings []string) []any {
	for i := range strings {
		args = append(args, &strings[i])
	}
	return args
}

func scriptReply(cmd *redis.Cmd) reply {
	text, err := cmd.Text()
	if errors.Is(err, redis.Nil) {
		return reply{values: [][]byte{nil}}
	}
	return reply{values: [][]byte{[]byte(text)}, err: err}
}

func (c *redisConn) serverFor(key string) string {
	cluster, ok := c.client.(*redis.ClusterClient)
	if !ok {
		return ""
	}
	// Use a canceled context so that MasterForKey consults only the cached cluster topology and never
	// contacts a server.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	master, err := cluster.MasterForKey(ctx, key)
	if err != nil {
		return ""
	}
	return master.Options().Addr
}

// isMigrating reports whether err indicates that a Redis Cluster hash slot is moving to another
// server. Updates sent during the move may not have reached all of its keys.
func isMigrating(err error) bool {
	if err == nil {
		return false
	}
	_, read := redis.IsAskError(err)
	return read || redis.IsTryAgainError(err)
}

// isReadOnly reports whether the server rejected a write because it is out of memory, cannot
// persist, or is a replica. Such a server still serves reads.
func isReadOnly(err error) bool {
	return slices.ContainsFunc([]string{"OOM", "MISCONF", "READONLY"},
		func(prefix string) bool { return redis.HasErrorPrefix(err, prefix) })
}
