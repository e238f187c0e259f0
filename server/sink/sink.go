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
	script *redis.Script // appendAll
	metrics

	mu      sync.Mutex
	workers map[uint32]*worker
	ended   sync.WaitGroup
}

// Times of a sink.
const (
	lookEvery  = 200 * time.Millisecond // at which shards are led
	waitChange = time.Second
	retryAfter = 500 * time.Millisecond
	retryMoved = 10 * time.Millisecond // where another wrote to the stream
)

// New returns a sink; Run makes it work.
func New(cfg Config) *Sink {
	return &Sink{cfg: cfg, script: redis.NewScript(appendAll), metrics: newMetrics(), workers: map[uint32]*worker{}}
}

// Run writes until ctx ends.
func (s *Sink) Run(ctx context.Context) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	defer s.ended.Wait()
	for {
		s.look(ctx)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// look starts a worker for each shard that is led newly, and stops those of others.
func (s *Sink) look(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	led := map[uint32]bool{}
	for _, c := range s.cfg.Source.Led() {
		led[c.Shard] = true
		if s.workers[c.Shard] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		w := s.newWorker(c.Shard)
		w.cancel = cancel
		s.workers[c.Shard] = w
		s.ended.Go(func() { w.run(ctx) })
	}
	for id, w := range s.workers { // any order: each is stopped for itself
		if !led[id] {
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
	figures
}

func (s *Sink) newWorker(shard uint32) *worker {
	n := strconv.FormatUint(uint64(shard), 10)
	w := &worker{cfg: &s.cfg, script: s.script, shard: shard, key: s.cfg.Stream + ":" + n, figures: s.figuresOf(n)}
	w.hasAll(time.Now()) // lag counts from here
	w.progress.advanced()
	return w
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := w.write(ctx)
		if err == nil || ctx.Err() != nil {
			continue
		}
		rest := retryAfter
		if errors.Is(err, errElsewhere) {
			rest = retryMoved
		} else {
			w.failed.Inc()
			w.progress.failed(err)
			w.cfg.OnError(fmt.Errorf("stream %s: %w", w.key, err))
		}
		select {
		case <-ctx.Done():
		case <-time.After(rest):
		}
	}
}

// errOtherTimeline: a stream is of another state of the cluster.
var errOtherTimeline = errors.New("the stream was written before a restore; name another one in sink.stream")

// write goes on behind the last entry of the stream, until something fails.
func (w *worker) write(ctx context.Context) error {
	last, timeline, err := w.last(ctx)
	if err != nil {
		return err
	}
	if timeline == "" && last.pos > 0 { // its consumers have deleted all entries: only the position can tell
		now, err := w.cfg.Source.ChangeRows(ctx, graph.ChangesRequest{Shard: w.shard, After: graph.ChangesNow})
		if err != nil {
			return err
		}
		if last.pos > now.Through {
			return errOtherTimeline
		}
	}
	// The entries of the last position may not all be there.
	past := max(last.pos, 1) - 1
	for {
		asked := time.Now()
		rows, err := w.cfg.Source.ChangeRows(ctx, graph.ChangesRequest{Shard: w.shard, After: past, Wait: waitChange})
		if err != nil {
			return err
		}
		mine := timelineText(rows.Timeline)
		if timeline == "" {
			timeline = mine
		}
		if timeline != mine {
			return errOtherTimeline
		}
		if rows.Floor > past {
			if last, err = w.skip(ctx, last, &rows); err != nil {
				return err
			}
			past = rows.Floor
			continue
		}
		schema := w.cfg.Source.Schema()
		changes, err := watch.ForwardChanges(&rows, schema, past)
		if err != nil {
			return err
		}
		if last, err = w.add(ctx, names{schema}, rows.Timeline, last, changes); err != nil {
			return err
		}
		if rows.Through <= past { // nothing came: look whether all is there still
			asked = time.Now()
			if err := w.send(ctx, last, nil); err != nil {
				return err
			}
		}
		if !rows.More() {
			w.hasAll(asked)
		}
		if rows.Through > w.furthest { // Some changes, such as inverse edges, need no entries.
			w.furthest = rows.Through
			w.progress.advanced()
		}
		past = max(past, rows.Through)
	}
}

// skip goes to where the log begins, and returns the stream's last id. What is lost is told,
// but to a stream that begins.
func (w *worker) skip(ctx context.Context, last id, rows *graph.ChangeRows) (id, error) {
	if last.pos == 0 || rows.Floor <= last.pos {
		return last, nil
	}
	gap := entry{id{rows.Floor, 0}, []any{"timeline", timelineText(rows.Timeline), "kind", "GAP", "from", last.pos}}
	return gap.id, w.send(ctx, last, []entry{gap})
}

// id is the id of an entry: a position, and the place among the changes that share it.
type id struct{ pos, n uint64 }

func (i id) String() string {
	return strconv.FormatUint(i.pos, 10) + "-" + strconv.FormatUint(i.n, 10)
}

func (i id) after(j id) bool { return i.pos > j.pos || i.pos == j.pos && i.n > j.n }

func parseID(text string) (i id, err error) {
	pos, n, _ := strings.Cut(text, "-")
	if i.pos, err = strconv.ParseUint(pos, 10, 64); err == nil {
		i.n, err = strconv.ParseUint(n, 10, 64)
	}
	return i, err
}

// last returns the last id that the stream has given, and its timeline; nothing where there
// is none. Its consumers may have deleted entries, the last one too.
func (w *worker) last(ctx context.Context) (i id, timeline string, err error) {
	info, err := w.cfg.Client.XInfoStream(ctx, w.key).Result()
	if redis.HasErrorPrefix(err, "no such key") {
		return id{}, "", nil
	}
	if err != nil {
		return id{}, "", err
	}
	if i, err = parseID(info.LastGeneratedID); err != nil {
		return id{}, "", fmt.Errorf("entry %s: %w", info.LastGeneratedID, err)
	}
	if info.Length == 0 {
		return i, "", nil
	}
	timeline, _ = info.LastEntry.Values["timeline"].(string)
	if timeline == "" {
		return id{}, "", fmt.Errorf("entry %s is no change of Liana's", info.LastEntry.ID)
	}
	return i, timeline, nil
}

// entry is an entry of a stream.
type entry struct {
	id     id
	fields []any
}

// add writes the changes that the stream does not have, and returns its last id.
func (w *worker) add(ctx context.Context, n names, timeline uint64, last id, changes []graph.Change) (id, error) {
	tl := timelineText(timeline)
	at := id{}
	var out []entry
	for i := range changes {
		c := &changes[i]
		at.n++
		if c.Position != at.pos {
			at = id{c.Position, 1}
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
	const together = 1000
	for len(out) > 0 {
		k := min(len(out), together)
		if err := w.send(ctx, last, out[:k]); err != nil {
			return last, err
		}
		last, out = out[k-1].id, out[k:]
	}
	return last, nil
}

// errElsewhere: the stream does not end where this worker left it. Another leader has written
// to it, or this one whose answer was lost, or a server has taken over that has not got all.
var errElsewhere = errors.New("the stream ends elsewhere")

// appendAll adds entries behind the one that the caller takes for the last, all or none: were
// one left out and the next taken, it would be missing for ever.
//
//	ARGV: last id, most entries, then of each entry its id, the number of its fields and
//	      values, and these
const appendAll = `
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
func (w *worker) send(ctx context.Context, last id, entries []entry) error {
	args := []any{last.String(), w.cfg.MaxLen}
	for _, e := range entries {
		args = append(append(args, e.id.String(), len(e.fields)), e.fields...)
	}
	done, err := w.script.Run(ctx, w.cfg.Client, []string{w.key}, args...).Int()
	if err != nil {
		return err
	}
	if done == 0 {
		return errElsewhere
	}
	w.progress.advanced()
	w.written.Add(float64(len(entries)))
	return nil
}

func timelineText(t uint64) string { return strconv.FormatUint(t, 16) }
