// Package redissink publishes each shard's events to a Redis stream, exactly once and in order.
//
// A shard uses two keys, which have the same Redis Cluster slot:
//
//	PREFIX:SHARD                       the stream
//	PREFIX:checkpoint:{PREFIX:SHARD}   the stream's last entry ID, a space and the checkpoint
//
// A shard that a split created has a third key in its parent's Redis Cluster slot. That key survives
// the loss of the other two, unless the parent loses its keys as well:
//
//	PREFIX:child:SHARD:{PREFIX:PARENT}   the ID of the cluster in which the shard has started to publish
//
// One script appends entries and replaces the checkpoint, provided that neither of the two has changed
// since the writer last saw it. Another leader, a lost reply or a Redis failover therefore cannot
// cause a duplicate or a gap. Another script starts a generation, even if the previous one has advanced in the
// meantime. Consumers may delete entries that they have read.
//
// An entry's ID is "<generation>-<number>", where the numbers of each generation count up from 1. A
// consumer can therefore detect missing entries, and receives a new generation even if the stream was
// deleted in between. An entry that Redis loses in a failover gets the same ID again.
package redissink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/sink"
)

// Destination implements sink.Destination.
type Destination struct {
	Client redis.UniversalClient
	// Prefix is the start of all keys.
	Prefix string
	// MaxLen is the approximate number of entries to keep per stream, or 0 for no limit.
	MaxLen int64
}

// String implements sink.Destination.
func (d Destination) String() string { return "Redis streams " + d.Prefix + ":*" }

// Open implements sink.Destination.
func (d Destination) Open(_ context.Context, shard uint32) (sink.Writer, error) {
	return &writer{Destination: d, shard: shard, script: redis.NewScript(appendScript)}, nil
}

// keys returns the keys of a shard's stream and checkpoint.
func (d Destination) keys(shard uint32) []string {
	stream := fmt.Sprintf("%s:%d", d.Prefix, shard)
	return []string{stream, d.Prefix + ":checkpoint:{" + stream + "}"}
}

// readState is the start of all scripts. It reads the checkpoint key and three IDs of the stream: the
// last one, the first one that still exists, and the highest one that XDEL removed (since Redis 7).
const readState = `
local info, last, first, deleted = redis.pcall('XINFO', 'STREAM', KEYS[1]), '0-0', '0-0', '0-0'
if info.err and not string.find(info.err, 'no such key') then return info end
for i = 1, #info, 2 do
  if info[i] == 'last-generated-id' then last = info[i + 1] end
  if info[i] == 'first-entry' and info[i + 1] then first = info[i + 1][1] end
  if info[i] == 'max-deleted-entry-id' then deleted = info[i + 1] end
end
local stored = redis.call('GET', KEYS[2]) or ''
`

const readScript = readState + `return {stored, last, first, deleted}`

// appendScript takes the expected last ID, the expected and new values of the checkpoint key, and
// the maximum stream length. Each entry follows as its ID, its argument count, and its field names
// and values.
const appendScript = readState + `
if last ~= ARGV[1] or stored ~= ARGV[2] then return 0 end
local at = 5
while at <= #ARGV do
  local n = tonumber(ARGV[at + 1])
  if ARGV[4] == '0' then
    redis.call('XADD', KEYS[1], ARGV[at], unpack(ARGV, at + 2, at + 1 + n))
  else
    redis.call('XADD', KEYS[1], 'MAXLEN', '~', ARGV[4], ARGV[at], unpack(ARGV, at + 2, at + 1 + n))
  end
  at = at + 2 + n
end
if stored ~= ARGV[3] then redis.call('SET', KEYS[2], ARGV[3]) end
return 1`

// claimScript takes the expected value of the checkpoint key, and a new checkpoint. It ignores the last ID and the
// position in the comparison. It returns the stream's last ID, or nil after a conflict.
const claimScript = readState + `
local function withoutProgress(value)
  return (value:gsub('^%S+', ''):gsub('"position":%d+', ''))
end
if withoutProgress(stored) ~= withoutProgress(ARGV[1]) then return false end
redis.call('SET', KEYS[2], last .. ' ' .. ARGV[2])
return last`

type writer struct {
	Destination
	shard  uint32
	script *redis.Script

	last   entryID         // the stream's last ID
	stored string          // the value of the checkpoint key
	saved  sink.Checkpoint // of the last call to Publish
}

func (w *writer) Saved() graph.Position { return w.saved.Position }

func (w *writer) Close() {}

// streamState is the result of readScript.
type streamState struct {
	stored               string
	last, first, deleted entryID
}

func (w *writer) read(ctx context.Context, shard uint32) (s streamState, err error) {
	keys := w.keys(shard)
	ids := []*entryID{&s.last, &s.first, &s.deleted}
	values, err := w.Client.Eval(ctx, readScript, keys).StringSlice()
	if err == nil && len(values) != 1+len(ids) {
		err = fmt.Errorf("got %d values, want %d", len(values), 1+len(ids))
	}
	for i := 0; err == nil && i < len(ids); i++ {
		*ids[i], err = parseID(values[1+i])
	}
	if err != nil {
		return s, fmt.Errorf("read the Redis stream %s: %w", keys[0], err)
	}
	s.stored = values[0]
	return s, nil
}

func (w *writer) Checkpoint(ctx context.Context, shard uint32) (*sink.Checkpoint, error) {
	s, err := w.read(ctx, shard)
	if err != nil {
		return nil, err
	}

	if shard == w.shard {
		w.last = s.last
		w.stored = s.stored
	}

	switch expectedLast, text, _ := strings.Cut(s.stored, " "); {
	case expectedLast == s.last.String():
		c, err := sink.DecodeCheckpoint([]byte(text))
		if err != nil {
			return nil, fmt.Errorf("read the Redis key %s: %w", w.keys(shard)[1], err)
		}
		return &c, nil
	case s.last != entryID{}:
		// The origin of the stream's entries is unknown. Return a checkpoint whose ClusterID matches no
		// cluster, so that the shard stops until it is resumed.
		return &sink.Checkpoint{}, nil
	case s.stored != "":
		return &sink.Checkpoint{Deleted: true}, nil
	}
	return nil, nil
}

func (w *writer) childKey(parent uint32) string {
	return fmt.Sprintf("%s:child:%d:{%s}", w.Prefix, w.shard, w.keys(parent)[0])
}

func (w *writer) MarkStarted(ctx context.Context, parent uint32, clusterID string) error {
	if err := w.Client.Set(ctx, w.childKey(parent), clusterID, 0).Err(); err != nil {
		return fmt.Errorf("write the Redis key %s: %w", w.childKey(parent), err)
	}
	return nil
}

func (w *writer) Started(ctx context.Context, parent uint32, clusterID string) (bool, error) {
	stored, err := w.Client.Get(ctx, w.childKey(parent)).Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		return false, fmt.Errorf("read the Redis key %s: %w", w.childKey(parent), err)
	}
	return stored == clusterID, nil
}

func (w *writer) LastGeneration(ctx context.Context) (sink.Generation, error) {
	// Shard IDs can have gaps, and SCAN would have to visit all keys of all servers.
	pipe := w.Client.Pipeline()
	values := make([]*redis.StringCmd, graph.MaxShards)
	for shard := range values {
		values[shard] = pipe.Get(ctx, w.keys(uint32(shard))[1])
	}
	_, err := pipe.Exec(ctx)

	last := w.last.generation
	for _, value := range values {
		if errors.Is(err, redis.Nil) || err == nil {
			err = value.Err()
		}
		_, text, _ := strings.Cut(value.Val(), " ")
		if c, err := sink.DecodeCheckpoint([]byte(text)); err == nil { // A shard reports its own invalid checkpoint.
			last = max(last, c.Generation)
		}
	}

	if err != nil && !errors.Is(err, redis.Nil) {
		return 0, fmt.Errorf("read the Redis keys %s:checkpoint:*: %w", w.Prefix, err)
	}
	return last, nil
}

func (w *writer) Trimmed(ctx context.Context, generation sink.Generation) (bool, error) {
	s, err := w.read(ctx, w.shard)
	if err != nil {
		return false, err
	}
	if s.last.generation != generation {
		return false, nil
	}
	empty := s.first == entryID{}
	lacksStart := s.first.generation == generation && s.first.number > 1
	return empty || lacksStart || s.deleted.generation == generation, nil
}

func (w *writer) Publish(ctx context.Context, events []sink.Event, next sink.Checkpoint) error {
	if len(events) == 0 && next.Pending && next.Generation != w.saved.Generation {
		return w.claim(ctx, next)
	}

	args := []any{w.last.String(), w.stored, nil, w.MaxLen}
	last := w.last
	for i := range events {
		last = last.next(next.Generation)
		fields := entryFields(&events[i])
		args = append(append(args, last.String(), len(fields)), fields...)
	}

	stored := last.String() + " " + string(next.Encode())
	args[2] = stored

	keys := w.keys(w.shard)
	done, err := w.script.Run(ctx, w.Client, keys, args...).Bool()
	if err != nil {
		return fmt.Errorf("write the Redis stream %s: %w", keys[0], err)
	}
	if !done {
		return sink.ErrConflict
	}

	w.last = last
	w.stored = stored
	w.saved = next
	return nil
}

// claim stores the first checkpoint of a generation.
func (w *writer) claim(ctx context.Context, next sink.Checkpoint) error {
	keys := w.keys(w.shard)
	checkpoint := string(next.Encode())
	last, err := w.Client.Eval(ctx, claimScript, keys, w.stored, checkpoint).Text()
	if errors.Is(err, redis.Nil) {
		return sink.ErrConflict
	}
	if err == nil {
		w.last, err = parseID(last)
	}
	if err != nil {
		return fmt.Errorf("write the Redis key %s: %w", keys[1], err)
	}

	w.stored = last + " " + checkpoint
	w.saved = next
	return nil
}

// entryID is a Redis stream ID.
type entryID struct {
	generation sink.Generation
	number     uint64
}

func (i entryID) String() string {
	return strconv.FormatUint(uint64(i.generation), 10) + "-" + strconv.FormatUint(i.number, 10)
}

// next returns the ID for an event of the given generation in a stream whose last ID is i.
func (i entryID) next(generation sink.Generation) entryID {
	if generation > i.generation {
		return entryID{generation, 1}
	}
	return entryID{i.generation, i.number + 1}
}

func parseID(text string) (i entryID, err error) {
	generation, number, _ := strings.Cut(text, "-")
	g, err := strconv.ParseUint(generation, 10, 64)
	if err != nil {
		return entryID{}, err
	}
	i.generation = sink.Generation(g)
	i.number, err = strconv.ParseUint(number, 10, 64)
	return i, err
}

// fieldList holds alternating field names and values.
type fieldList []any

func (f *fieldList) addIf(present bool, name string, value any) {
	if present {
		*f = append(*f, name, value)
	}
}

func (f *fieldList) addJSONIf(present bool, name string, value any) {
	if present {
		text, _ := json.Marshal(value) // Encoding strings cannot fail.
		*f = append(*f, name, text)
	}
}

// entryFields returns the same fields as the JSON encoding of e, except that a binary counter key
// needs no separate field.
func entryFields(e *sink.Event) fieldList {
	f := fieldList{"id", e.ID, "kind", string(e.Kind), "slot", int(e.Slot)}
	if e.LastSlot != nil {
		f = append(f, "last_slot", int(*e.LastSlot))
	}
	if e.Shard != nil {
		f = append(f, "shard", *e.Shard)
	}
	f.addIf(e.CommitTime != 0, "commit_time", e.CommitTime)
	f.addIf(e.Cause != "", "cause", e.Cause)

	if e.Edge != nil {
		f = append(f, "src", e.Src, "type", e.Type, "dst", e.Dst, "time", e.Time)
		f.addJSONIf(len(e.Properties) > 0, "properties", e.Properties)
		f.addJSONIf(len(e.Labels) > 0, "labels", e.Labels)
		if e.OldTime != nil {
			f = append(f, "old_time", *e.OldTime)
		}
		f.addJSONIf(len(e.OldProperties) > 0, "old_properties", e.OldProperties)
		f.addJSONIf(len(e.OldLabels) > 0, "old_labels", e.OldLabels)
	}

	if e.Counter != nil {
		if e.Vertex != "" {
			f = append(f, "vertex", e.Vertex, "metric", e.Metric)
		} else {
			f = append(f, "key", e.OrderingKey())
		}
		f = append(f, "value", e.Value, "delta", e.Delta)
		f.addIf(e.Deleted, "deleted", 1)
	}

	f.addIf(e.ExpireAt != 0, "expire_at", e.ExpireAt)
	return f
}
