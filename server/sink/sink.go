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

// Source is where changes come from; graph.Graph is one.
type Source interface {
	Schema() *graph.Schema
	// Led are the shards that this node leads.
	Led() []graph.ShardDescriptor
	ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error)
}

// Config configures a Sink.
type Config struct {
	Source Source
	Client redis.UniversalClient
	// Stream begins the key of each stream: a colon and the number of the shard follow.
	Stream string
	// MaxLen is about how many entries a stream keeps; 0: all.
	MaxLen int64
	// OnError hears of errors; the sink goes on by itself.
	OnError func(error)
}

// Sink writes the streams of the shards that a node leads.
type Sink struct {
	cfg    Config
	script *redis.Script // appendScript
	metrics

	mu      sync.Mutex
	workers map[uint32]*worker
	wg      sync.WaitGroup
}

// Times of a sink.
const (
	reconcileInterval  = 200 * time.Millisecond // at which shards are led
	changeWait         = time.Second
	errorRetryDelay    = 500 * time.Millisecond
	conflictRetryDelay = 10 * time.Millisecond // where another wrote to the stream
)

// New returns a sink; Run makes it work.
func New(cfg Config) *Sink {
	return &Sink{cfg: cfg, script: redis.NewScript(appendScript), metrics: newMetrics(), workers: map[uint32]*worker{}}
}

// Run writes until ctx ends.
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

// reconcile starts a worker for each shard that is led newly, and stops those of others.
func (s *Sink) reconcile(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	leading := map[uint32]bool{}
	for _, c := range s.cfg.Source.Led() {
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
	for id, w := range s.workers { // any order: each is stopped for itself
		if !leading[id] {
			w.cancel()
			delete(s.workers, id)
		}
	}
}

// worker writes the stream of one shard.
type worker struct {
	cfg      *Config
	script   *redis.Script
	shard    uint32
	key      string
	cancel   context.CancelFunc
	furthest uint64 // highest position processed, across retries
	progress progress
	streamMetrics
}

func (s *Sink) newWorker(shard uint32) *worker {
	n := strconv.FormatUint(uint64(shard), 10)
	w := &worker{cfg: &s.cfg, script: s.script, shard: shard, key: s.cfg.Stream + ":" + n, streamMetrics: s.forShard(n)}
	w.markCaughtUp(time.Now()) // lag counts from here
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

// errTimelineMismatch: a stream is of another state of the cluster.
var errTimelineMismatch = errors.New("the stream was written before a restore; name another one in sink.stream")

// write goes on behind the last entry of the stream, until something fails.
func (w *worker) write(ctx context.Context) error {
	last, timeline, err := w.readTail(ctx)
	if err != nil {
		return err
	}
	if timeline == "" && last.pos > 0 { // its consumers have deleted all entries: only the position can tell
		now, err := w.cfg.Source.ChangeRows(ctx, graph.ChangesRequest{Shard: w.shard, After: graph.ChangesNow})
		if err != nil {
			return err
		}
		if last.pos > now.Through {
			return errTimelineMismatch
		}
	}
	// The entries of the last position may not all be there.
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
		if rows.Through <= after { // nothing came: look whether all is there still
			readAt = time.Now()
			if err := w.send(ctx, last, nil); err != nil {
				return err
			}
		}
		if !rows.More() {
			w.markCaughtUp(readAt)
		}
		if rows.Through > w.furthest { // Some changes, such as inverse edges, need no entries.
			w.furthest = rows.Through
			w.progress.advanced()
		}
		after = max(after, rows.Through)
	}
}

// writeGap goes to where the log begins, and returns the stream's last id. What is lost is told,
// but to a stream that begins.
func (w *worker) writeGap(ctx context.Context, last entryID, rows *graph.ChangeRows) (entryID, error) {
	if last.pos == 0 || rows.Floor <= last.pos {
		return last, nil
	}
	gap := entry{entryID{rows.Floor, 0}, []any{"timeline", formatTimeline(rows.Timeline), "kind", "GAP", "from", last.pos}}
	return gap.id, w.send(ctx, last, []entry{gap})
}

// entryID is the id of an entry: a position, and the place among the changes that share it.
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

// readTail returns the last id that the stream has given, and its timeline; nothing where there
// is none. Its consumers may have deleted entries, the last one too.
func (w *worker) readTail(ctx context.Context) (i entryID, timeline string, err error) {
	info, err := w.cfg.Client.XInfoStream(ctx, w.key).Result()
	if redis.HasErrorPrefix(err, "no such key") {
		return entryID{}, "", nil
	}
	if err != nil {
		return entryID{}, "", err
	}
	if i, err = parseID(info.LastGeneratedID); err != nil {
		return entryID{}, "", fmt.Errorf("entry %s: %w", info.LastGeneratedID, err)
	}
	if info.Length == 0 {
		return i, "", nil
	}
	timeline, _ = info.LastEntry.Values["timeline"].(string)
	if timeline == "" {
		return entryID{}, "", fmt.Errorf("entry %s is no change of Liana's", info.LastEntry.ID)
	}
	return i, timeline, nil
}

// entry is an entry of a stream.
type entry struct {
	id     entryID
	fields []any
}

// appendChanges writes the changes that the stream does not have, and returns its last id.
func (w *worker) appendChanges(ctx context.Context, n formatter, timeline uint64, last entryID, changes []graph.Change) (entryID, error) {
	tl := formatTimeline(timeline)
	at := entryID{}
	var out []entry
	for i := range changes {
		c := &changes[i]
		at.seq++
		if c.Position != at.pos {
			at = entryID{c.Position, 1}
		}
		if !at.after(last) {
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

// errConflict: the stream does not end where this worker left it. Another leader has written
// to it, or this one whose answer was lost, or a server has taken over that has not got all.
var errConflict = errors.New("the stream ends elsewhere")

// appendScript adds entries behind the one that the caller takes for the last, all or none: were
// one left out and the next taken, it would be missing for ever.
//
//	ARGV: last id, most entries, then of each entry its id, the number of its fields and
//	      values, and these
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

// send adds entries behind the last one.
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
