package rediscache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/redis/go-redis/v9"
)

// call is one command: a script over keys of one tag, or (scriptNone) an MGET of them.
type call struct {
	script script
	keys   []string
	args   []string
}

// reply answers a call: the values of an MGET, or the one value of a script. nil is
// absence.
type reply struct {
	values [][]byte
	err    error
}

// conn is a Redis as the protocol uses it. The calls of one tag are executed in the
// order given.
type conn interface {
	do(ctx context.Context, calls []call) []reply
	// allowsCrossSlot reports whether one MGET may ask for keys of several tags.
	allowsCrossSlot() bool
	// serverFor names the server that has a key, by the latest map.
	serverFor(key string) string
}

// redisConn is a conn over go-redis.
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
	// A server that was restarted, or flushed its scripts, is sent the text. Where a
	// call of a tag failed so, all later ones of that pipeline to that server did, or
	// came after a reload: the order of a tag's calls stands.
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

// pipeline sends the calls in which, and sets their replies.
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
	cmds, err := pipe.Exec(ctx)
	if err != nil && !slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return cmd.Err() != nil }) {
		// The server refused the connection, as with a wrong password: go-redis leaves the
		// calls without an answer and without an error.
		for _, cmd := range cmds {
			cmd.SetErr(err)
		}
	}
	for j, i := range indexes {
		replies[i] = sent[j].reply(len(calls[i].keys))
	}
}

// pendingCall is a call under way: a script, or an MGET.
type pendingCall struct {
	script *redis.Cmd
	// The reply to an MGET comes as it is, in one piece of memory. A Cluster's client has to
	// see what it says, to follow redirections.
	raw *redis.RawWriteToCmd
	buf replyBuffer
	get *redis.SliceCmd
}

// maxMGetKeys is how many keys one MGET asks for at most, so that no command holds
// up Redis.
const maxMGetKeys = 256

// appendMGet adds an MGET for keys of one tag to calls. Where all keys lie on one server, the last
// call takes them too, which spares both sides most of the work: keys lie in memory behind those
// that were gathered before. A Cluster takes keys of one tag only.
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
	args := make([]any, 1, 1+len(keys))
	args[0] = "mget"
	size := typicalValueBytes // for how many values there are
	for k := range keys {
		args = append(args, &keys[k]) // a pointer takes no room in an interface
		size += estimateValueBytes(keys[k])
	}
	if !c.allowsCrossSlot() {
		s.get = redis.NewSliceCmd(ctx, args...)
		_ = pipe.Process(ctx, s.get)
		return
	}
	s.buf = make(replyBuffer, 0, size)
	s.raw = redis.NewRawWriteToCmd(ctx, &s.buf, args...)
	_ = pipe.Process(ctx, s.raw)
}

// reply is what came of a call with so many keys.
func (s *pendingCall) reply(keys int) reply {
	if s.script != nil {
		return scriptReply(s.script)
	}
	values, err := s.values()
	if err == nil && len(values) != keys {
		err = fmt.Errorf("an MGET of %d keys answered with %d values", keys, len(values))
	}
	return reply{values, err}
}

// values are what an MGET found; nil is absence.
func (s *pendingCall) values() ([][]byte, error) {
	if s.raw != nil {
		if err := s.raw.Err(); err != nil {
			return nil, err
		}
		return parseMGetReply(s.buf)
	}
	found, err := s.get.Result()
	values := make([][]byte, len(found))
	for i, v := range found {
		if s, ok := v.(string); ok {
			// The string is ours alone, and what is made of it is never changed.
			values[i] = unsafe.Slice(unsafe.StringData(s), len(s))
			if values[i] == nil {
				values[i] = []byte{} // empty, not absent
			}
		}
	}
	return values, err
}

func (c *redisConn) queueScript(ctx context.Context, pipe redis.Pipeliner, call *call, sendSource bool) *redis.Cmd {
	args := make([]any, len(call.args))
	for i, a := range call.args {
		args[i] = a
	}
	if sendSource {
		return pipe.Eval(ctx, call.script.source(), call.keys, args...)
	}
	return pipe.EvalSha(ctx, c.shas[call.script], call.keys, args...)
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
	// By the map that is there: without one the client would ask server after server for it.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	master, err := cluster.MasterForKey(ctx, key)
	if err != nil {
		return ""
	}
	return master.Options().Addr
}

// isMigrating reports whether the server said that the keys of a tag are on their way
// to another: what was applied may have missed some of them.
func isMigrating(err error) bool {
	if err == nil {
		return false
	}
	_, read := redis.IsAskError(err)
	return read || redis.IsTryAgainError(err)
}

// isReadOnly reports whether the server said that it takes no writes at present, as its memory or
// its disk is full, or as it is a replica. It answers reads all the same.
func isReadOnly(err error) bool {
	return slices.ContainsFunc([]string{"OOM", "MISCONF", "READONLY"}, func(prefix string) bool { return redis.HasErrorPrefix(err, prefix) })
}
