package sink

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
)

// Source provides the change logs of the local shards.
type Source interface {
	watch.Annotator
	Schema() *graph.Schema
	LeaderShards() []graph.ShardDescriptor
	ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
}

// Config configures a Sink.
type Config struct {
	Source Source
	Client redis.UniversalClient
	// Stream is the key prefix. Each shard's stream has the key "<Stream>:<shard>".
	Stream string
	// MaxLen is the approximate number of entries to keep per stream, or 0 for no limit.
	MaxLen int64
	// OnError is called for each failed attempt. The sink retries automatically.
	OnError func(error)
}

// Sink exports the changes of each shard that this node leads to a Redis stream.
type Sink struct {
	cfg    Config
	script *redis.Script
	metrics

	mu      sync.Mutex
	workers map[uint32]*worker
	wg      sync.WaitGroup
}

const (
	reconcileInterval  = 200 * time.Millisecond // time between checks for shard leadership changes
	changeWait         = time.Second
	errorRetryDelay    = 500 * time.Millisecond
	conflictRetryDelay = 10 * time.Millisecond // wait before retrying a write that failed with errConflict
)

// New returns a Sink. Call Run to start it.
func New(cfg Config) *Sink {
	return &Sink{cfg: cfg, script: redis.NewScript(appendScript), metrics: newMetrics(), workers: map[uint32]*worker{}}
}

// Run publishes changes until ctx is done.
func (s *Sink) Run(ctx context.Context) {
	tick := time.NewTicker(reconcileInterval)
	defer tick.Stop()
	defer s.wg.Wait()
	for {
		s.reconcile(ctx)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// reconcile starts a worker for each shard that this node leads, and stops the workers of all other shards.
func (s *Sink) reconcile(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	leading := map[uint32]bool{}
	for _, c := range s.cfg.Source.LeaderShards() {
		leading[c.Shard] = true
		if s.workers[c.Shard] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		w := s.newWorker(c.Shard)
		w.cancel = cancel
		s.workers[c.Shard] = w
		s.wg.Go(func() { w.run(ctx) })
	}
	for id, w := range s.workers { // any order: workers are independent
		if !leading[id] {
			w.cancel()
			delete(s.workers, id)
		}
	}
}

// worker exports the changes of one shard to its Redis stream.
type worker struct {
	cfg      *Config
	script   *redis.Script
	shard    uint32
	key      string
	cancel   context.CancelFunc
	furthest uint64 // highest change sequence number processed, across retries
	progress progress
	streamMetrics
}

func (s *Sink) newWorker(shard uint32) *worker {
	n := strconv.FormatUint(uint64(shard), 10)
	w := &worker{cfg: &s.cfg, script: s.script, shard: shard, key: s.cfg.Stream + ":" + n, streamMetrics: s.forShard(n)}
	w.markCaughtUp(time.Now()) // Measure lag from the worker's start.
	w.progress.advanced()
	return w
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := w.write(ctx)
		if err == nil || ctx.Err() != nil {
			continue
		}
		delay := errorRetryDelay
		if errors.Is(err, errConflict) {
			delay = conflictRetryDelay
		} else {
			w.failed.Inc()
			w.progress.failed(err)
			w.cfg.OnError(fmt.Errorf("stream %s: %w", w.key, err))
		}
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		}
	}
}

// errTimelineMismatch means that the Redis stream was written before a restore or by another
// cluster. Its last entry ID therefore does not show where to resume in this shard's change log.
var errTimelineMismatch = errors.New("the Redis stream was written before a restore or by another cluster; set sink.stream to a new name")

// write publishes changes to the Redis stream, resuming after the stream's last entry, until an
// error occurs.
func (w *worker) write(ctx context.Context) error {
	last, timeline, err := w.readTail(ctx)
	if err != nil {
		return err
	}
	// If consumers have deleted all entries, no entry shows which data history (timeline) the stream
	// belongs to. Check the stream's last ID instead: if it is beyond the end of the change log, the
	// stream predates a restore or belongs to another cluster.
	if timeline == "" && last.pos > 0 {
		now, err := w.cfg.Source.ChangeRows(ctx, graph.ChangesRequest{Shard: w.shard, After: graph.ChangesNow})
		if err != nil {
			return err
		}
		if last.pos > now.Through {
			return errTimelineMismatch
		}
	}
	// Several changes can share a sequence number, and the stream may have only some of them. Read
	// the changes with the last sequence number again.
	after := max(last.pos, 1) - 1
	for {
		readAt := time.Now()
		rows, err := w.cfg.Source.ChangeRows(ctx, graph.ChangesRequest{Shard: w.shard, After: after, Wait: changeWait})
		if err != nil {
			return err
		}
		current := formatTimeline(rows.Timeline)
		if timeline == "" {
			timeline = current
		}
		if timeline != current {
			return errTimelineMismatch
		}
		if rows.Floor > after {
			if last, err = w.writeGap(ctx, last, &rows); err != nil {
				return err
			}
			after = rows.Floor
			continue
		}
		schema := w.cfg.Source.Schema()
		changes, err := watch.ForwardChanges(&rows, schema, after)
		if err != nil {
			return err
		}
		if last, err = w.appendChanges(ctx, formatter{schema}, rows.Timeline, last, changes); err != nil {
			return err
		}
		if rows.Through <= after { // While idle, check that Redis has not lost entries.
			readAt = time.Now()
			if err := w.send(ctx, last, nil); err != nil {
				return err
			}
		}
		if !rows.More() {
			w.markCaughtUp(readAt)
		}
		if rows.Through > w.furthest { // Skipping unpublished changes, such as inverse edges, is progress too.
			w.furthest = rows.Through
			w.progress.advanced()
		}
		after = max(after, rows.Through)
	}
}

// writeGap appends a GAP entry if the change log lacks changes that were not exported. That includes
// an empty stream, whose consumers would otherwise miss a bulk load. It returns the stream's last ID.
func (w *worker) writeGap(ctx context.Context, last entryID, rows *graph.ChangeRows) (entryID, error) {
	from := last.pos
	if rows.Origin != nil { // The changes before the split belong to the parent's stream.
		from = max(from, rows.Origin.Base)
	}
	if rows.Floor <= from {
		return last, nil
	}
	gap := entry{entryID{rows.Floor, 0}, []any{"timeline", formatTimeline(rows.Timeline), "kind", "GAP", "from", from}}
	return gap.id, w.send(ctx, last, []entry{gap})
}

// entryID is a Redis stream ID. pos is the shard's change sequence number, and seq numbers the
// changes that share it, starting at 1.
type entryID struct{ pos, seq uint64 }

func (i entryID) String() string {
	return strconv.FormatUint(i.pos, 10) + "-" + strconv.FormatUint(i.seq, 10)
}

func (i entryID) after(j entryID) bool { return i.pos > j.pos || i.pos == j.pos && i.seq > j.seq }

func parseID(text string) (i entryID, err error) {
	pos, n, _ := strings.Cut(text, "-")
	if i.pos, err = strconv.ParseUint(pos, 10, 64); err == nil {
		i.seq, err = strconv.ParseUint(n, 10, 64)
	}
	return i, err
}

// readTail returns the stream's last generated ID and the timeline (cluster history ID) of its last
// entry. The timeline is empty if the stream is missing or consumers have deleted all entries.
func (w *worker) readTail(ctx context.Context) (i entryID, timeline string, err error) {
	info, err := w.cfg.Client.XInfoStream(ctx, w.key).Result()
	if redis.HasErrorPrefix(err, "no such key") {
		return entryID{}, "", nil
	}
	if err != nil {
		return entryID{}, "", err
	}
	if i, err = parseID(info.LastGeneratedID); err != nil {
		return entryID{}, "", fmt.Errorf("parse the last entry ID %s: %w", info.LastGeneratedID, err)
	}
	if info.Length == 0 {
		return i, "", nil
	}
	timeline, _ = info.LastEntry.Values["timeline"].(string)
	if timeline == "" {
		return entryID{}, "", fmt.Errorf("entry %s was not written by Liana; set sink.stream to an unused name", info.LastEntry.ID)
	}
	return i, timeline, nil
}

type entry struct {
	id     entryID
	fields []any
}

// appendChanges appends the changes with an entry ID > last to the Redis stream, and returns the
// stream's new last ID.
func (w *worker) appendChanges(ctx context.Context, n formatter, timeline uint64, last entryID, changes []graph.Change) (entryID, error) {
	if err := w.cfg.Source.AnnotateChanges(ctx, timeline, changes); err != nil {
		return last, err
	}
	latest := w.cfg.Source.Schema() // A type that was dropped in the meantime has received no string IDs.
	tl := formatTimeline(timeline)
	at := entryID{}
	var out []entry
	for i := range changes {
		c := &changes[i]
		at.seq++
		if c.Position != at.pos {
			at = entryID{c.Position, 1}
		}
		if !at.after(last) || latest.ChangeDropped(c) {
			continue
		}
		fields, err := n.fields(c)
		if err != nil {
			return last, err
		}
		out = append(out, entry{at, append([]any{"timeline", tl}, fields...)})
	}
	const maxBatch = 1000
	for len(out) > 0 {
		k := min(len(out), maxBatch)
		if err := w.send(ctx, last, out[:k]); err != nil {
			return last, err
		}
		last, out = out[k-1].id, out[k:]
	}
	return last, nil
}

// errConflict means that the stream's last ID is not the expected one. Another leader wrote to the
// stream, a reply was lost, or Redis lost entries in a failover.
var errConflict = errors.New("the Redis stream does not end at the expected entry ID")

// appendScript atomically appends entries if the stream's last ID is as expected. The check
// prevents gaps, which could never be filled because Redis accepts only increasing IDs.
//
// ARGV starts with the expected ID and the maximum stream length. Each entry follows as its ID, its
// argument count, and its field names and values.
const appendScript = `
local info, last = redis.pcall('XINFO', 'STREAM', KEYS[1]), '0-0'
for i = 1, #info, 2 do
  if info[i] == 'last-generated-id' then last = info[i + 1] end
end
if last ~= ARGV[1] then return 0 end
local at = 3
while at <= #ARGV do
  local n = tonumber(ARGV[at + 1])
  if ARGV[2] == '0' then
    redis.call('XADD', KEYS[1], ARGV[at], unpack(ARGV, at + 2, at + 1 + n))
  else
    redis.call('XADD', KEYS[1], 'MAXLEN', '~', ARGV[2], ARGV[at], unpack(ARGV, at + 2, at + 1 + n))
  end
  at = at + 2 + n
end
return 1`

// send appends entries to the Redis stream. It returns errConflict if the stream's last ID differs
// from the given one.
func (w *worker) send(ctx context.Context, last entryID, entries []entry) error {
	args := []any{last.String(), w.cfg.MaxLen}
	for _, e := range entries {
		args = append(append(args, e.id.String(), len(e.fields)), e.fields...)
	}
	done, err := w.script.Run(ctx, w.cfg.Client, []string{w.key}, args...).Int()
	if err != nil {
		return err
	}
	if done == 0 {
		return errConflict
	}
	w.progress.advanced()
	w.written.Add(float64(len(entries)))
	return nil
}

func formatTimeline(t uint64) string { return strconv.FormatUint(t, 16) }
