package rediskeys

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cmd/liana/internal/retry"
)

// Item is a member of a value, or a number.
type Item struct {
	Key string
	// The place of the key's pattern, and what the key has for its id.
	Pattern int
	ID      string
	// A member, and its score or value. Of a number only the value.
	Member, Value string
	// When the key expires, in µs since 1970; 0: never.
	ExpireAt int64
	// The key was gone when its turn came.
	Vanished bool
	// The key cannot be read so, such as a list where a set was expected.
	Err error
	// Where reading goes on so that nothing is left out. Some items before may come again.
	After *Position
}

// Position is how far reading has come. Its cursors belong to a process of a Redis: after a
// restart of that the same keys have another order.
type Position struct {
	// The slots that are still to be read, after the first time through; nil: all.
	Only slotMap `json:"only,omitempty"`
	// Who had which slot when this time through began.
	Slots slotMap `json:"slots,omitempty"`
	Round int     `json:"round"`
	// Processes that are through, and the one at work with its cursor.
	Done   []string `json:"done,omitempty"`
	RunID  string   `json:"run,omitempty"`
	Cursor uint64   `json:"cursor"`
	// A value in the middle, and the cursor in it.
	Key          string `json:"key,omitempty"`
	MemberCursor uint64 `json:"inner,omitempty"`
}

// Reader reads all keys of some patterns. Every key that is there from the beginning to
// the end is read, whatever happens to others; SCAN may give some of them twice.
type Reader struct {
	client   *Client
	patterns []Pattern
	pos      Position
	started  bool
	nodes    []*redis.Client

	// Values of the page at work; the last is the next.
	page []*keyScan
	// Where the page began, and where the one after it does.
	pageStart, nextPage Position
	// The page is the last one of its node.
	lastPage bool
	items    []Item
}

// Read reads from a place on; nil is the beginning.
func (c *Client) Read(patterns []Pattern, from *Position) *Reader {
	r := &Reader{client: c, patterns: patterns}
	if from != nil {
		r.pos, r.started = *from, from.RunID != "" || len(from.Done) > 0
	}
	return r
}

// Next returns the next item, or io.EOF. It is valid until the following call.
func (r *Reader) Next(ctx context.Context) (*Item, error) {
	for len(r.items) == 0 {
		if err := r.fill(ctx); err != nil {
			return nil, err
		}
	}
	item := &r.items[0]
	r.items = r.items[1:]
	return item, nil
}

// fill does one step: more of a long value, the next value, or the next page of keys.
func (r *Reader) fill(ctx context.Context) error {
	if n := len(r.page); n > 0 {
		v := r.page[n-1]
		before, after := r.pageStart, r.pageStart
		if v.chunkStart != 0 {
			before.Key, before.MemberCursor = v.key, v.chunkStart
		}
		if v.cursor != 0 {
			after.Key, after.MemberCursor = v.key, v.cursor
		} else if r.page = r.page[:n-1]; n == 1 {
			after = r.nextPage
		}
		r.emit(v, &before, &after)
		if v.cursor == 0 {
			return nil
		}
		return r.client.readChunks(ctx, r.patterns, []*keyScan{v})
	}
	return r.readPage(ctx)
}

// emit makes items of the members that were read of a value in one step. Who goes on behind
// one of them needs the others: the last alone has the place behind the step.
func (r *Reader) emit(v *keyScan, before, after *Position) {
	item := Item{Key: v.key, Pattern: v.pattern, ID: v.id, ExpireAt: v.expireAt, Vanished: v.vanished, Err: v.err, After: after}
	if v.vanished || v.err != nil {
		r.items = []Item{item}
		return
	}
	r.items = make([]Item, 0, len(v.members))
	for _, m := range v.members {
		item.Member, item.Value, item.After = m.name, m.value, before
		r.items = append(r.items, item)
	}
	if n := len(r.items); n > 0 {
		r.items[n-1].After = after
	}
}

// readPage reads the next page of keys, and the first step of all their values.
func (r *Reader) readPage(ctx context.Context) error {
	if !r.started {
		if err := r.startRound(ctx, nil); err != nil {
			return err
		}
	}
	if r.nodes == nil {
		var err error
		if r.nodes, err = r.client.nodes(ctx); err != nil {
			return err
		}
	}
	if len(r.nodes) == 0 {
		return r.finishRound(ctx)
	}
	if r.lastPage {
		return r.finishNode(ctx)
	}
	keys, run, cursor, err := r.scan(ctx, r.nodes[0])
	if err != nil {
		return r.handleNodeError(ctx, err)
	}
	if slices.Contains(r.pos.Done, run) {
		r.nodes = r.nodes[1:]
		return nil
	}
	if r.pos.RunID != run {
		stale := r.pos.Cursor != 0 // so are the keys
		r.restartNode(run)
		if stale {
			return nil
		}
	}
	r.pageStart, r.nextPage = r.pos, r.pos
	if r.lastPage = cursor == 0; !r.lastPage {
		r.nextPage.Cursor, r.nextPage.Key, r.nextPage.MemberCursor = cursor, "", 0
	}
	r.page = r.page[:0]
	for _, key := range keys {
		if v := r.match(key); v != nil {
			r.page = append(r.page, v)
		}
	}
	r.pos = r.nextPage
	if len(r.page) == 0 {
		return nil
	}
	return r.client.readChunks(ctx, r.patterns, r.page)
}

// restartNode begins the node at work anew, with the process that answers now.
func (r *Reader) restartNode(run string) {
	if r.pos.RunID != "" {
		r.client.logf("the Redis at %s has restarted, or is another one: its keys are read from the beginning", r.nodes[0].Options().Addr)
	}
	r.pos.RunID, r.pos.Cursor, r.pos.Key, r.pos.MemberCursor, r.lastPage = run, 0, "", 0, false
}

// finishNode ends a node whose values are all read, if they came from one process: after a
// restart the cursors of long values have led through another order.
func (r *Reader) finishNode(ctx context.Context) error {
	var info *redis.StringCmd
	err := r.client.pipeline(ctx, r.nodes[0], func(pipe redis.Pipeliner) { info = pipe.Info(ctx, "server") })
	if err == nil {
		err = info.Err()
	}
	if err != nil {
		return r.handleNodeError(ctx, err)
	}
	if run := runID(info); run != r.pos.RunID {
		r.restartNode(run)
		return nil
	}
	r.pos.Done = append(slices.Clone(r.pos.Done), r.pos.RunID)
	r.pos.RunID, r.pos.Cursor, r.pos.Key, r.pos.MemberCursor, r.lastPage = "", 0, "", 0, false
	r.nodes = r.nodes[1:]
	return nil
}

// runID names the process that answered INFO.
func runID(info *redis.StringCmd) string {
	for line := range strings.Lines(info.Val()) {
		if id, found := strings.CutPrefix(line, "run_id:"); found {
			return strings.TrimSpace(id)
		}
	}
	return ""
}

// match is a key as a value to read, or nil.
func (r *Reader) match(key string) *keyScan {
	if r.pos.Only != nil && !r.pos.Only.has(slotOf(key)) {
		return nil
	}
	for i := range r.patterns {
		if id, ok := r.patterns[i].id(key); ok {
			v := &keyScan{key: key, id: id, pattern: i}
			if key == r.pos.Key {
				v.cursor = r.pos.MemberCursor
			}
			return v
		}
	}
	return nil
}

// scan reads a page of keys, and from the same connection which process answers.
func (r *Reader) scan(ctx context.Context, node *redis.Client) (keys []string, run string, cursor uint64, err error) {
	var scan *redis.ScanCmd
	var info *redis.StringCmd
	match := ""
	if len(r.patterns) == 1 {
		match = r.patterns[0].glob()
	}
	err = r.client.pipeline(ctx, node, func(pipe redis.Pipeliner) {
		info = pipe.Info(ctx, "server")
		scan = pipe.Scan(ctx, r.pos.Cursor, match, keysPerScan)
	})
	if err == nil {
		keys, cursor, err = scan.Result()
	}
	return keys, runID(info), cursor, err
}

// handleNodeError begins anew where a node of a cluster does not come back: another one has its keys.
func (r *Reader) handleNodeError(ctx context.Context, err error) error {
	if r.client.cluster == nil || ctx.Err() != nil || !isTransient(err) || r.pos.Round >= maxRounds {
		return err
	}
	r.client.logf("%s does not answer (%v): the cluster is read again", r.nodes[0].Options().Addr, err)
	return r.startRound(ctx, r.pos.Only)
}

// startRound starts a time through all nodes, for some slots or (nil) all keys.
func (r *Reader) startRound(ctx context.Context, only slotMap) error {
	slots, err := r.client.slots(ctx)
	if err != nil {
		return err
	}
	r.pos = Position{Only: only, Slots: slots, Round: r.pos.Round + 1}
	r.started, r.nodes, r.lastPage = true, nil, false
	return nil
}

// maxRounds bounds how often moved slots are read again.
const maxRounds = 50

// finishRound ends a time through all nodes. Keys that moved from a node not yet read to one
// that was are read in a further time, which is for their slots alone.
func (r *Reader) finishRound(ctx context.Context) error {
	now, err := r.client.slots(ctx)
	if err != nil {
		return err
	}
	moved := r.pos.Slots.changed(now)
	if r.pos.Slots == nil || len(moved) == 0 {
		return io.EOF
	}
	if r.pos.Round >= maxRounds {
		return errStillResharding
	}
	if err := retry.Sleep(ctx, min(time.Duration(r.pos.Round)*100*time.Millisecond, 2*time.Second)); err != nil {
		return err
	}
	r.client.logf("slots of the cluster have moved: their keys are read again")
	return r.startRound(ctx, moved)
}
