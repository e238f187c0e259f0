package rediskeys

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/kv/wait"
)

// Item is a member of a collection, or a counter.
type Item struct {
	Key string
	// Pattern is the index of the matching pattern, and ID is the variable part of the key.
	Pattern int
	ID      string
	// Value is the member's score in a sorted set, or its value in a Redis hash. A counter has a
	// Value but no Member.
	Member, Value string
	// The expiration time is in microseconds since 1970, or 0 if neither the key nor the member has a TTL.
	ExpireAt int64
	// Vanished is set if the key expired or was deleted after SCAN returned it.
	Vanished bool
	// Err is set if the key could not be read because of its type or its name.
	Err error
	// After is the bookmark from which to resume after this item. Resuming may repeat earlier
	// items.
	After *Bookmark
}

// Bookmark is the progress of a Reader. Its cursors become invalid if the Redis server restarts or
// is replaced.
type Bookmark struct {
	// Only, if non-nil, lists the Redis Cluster hash slots to rescan because they moved. Nil means all slots.
	Only slotMap `json:"only,omitempty"`
	// Slots records the owner of each hash slot at the start of this round. A round is one pass over all nodes.
	Slots slotMap `json:"slots,omitempty"`
	Round int     `json:"round"`
	// Done lists the ID of each fully scanned node. Node is that of the current one, whose process has issued Cursor.
	Done []string `json:"done,omitempty"`
	Node string   `json:"node,omitempty"`
	process
	Cursor uint64 `json:"cursor"`
	// Key and MemberCursor identify a partially read collection.
	Key          string `json:"key,omitempty"`
	MemberCursor uint64 `json:"member_cursor,omitempty"`
}

// Reader reads all keys that match a set of patterns. A key that exists for the whole scan is
// returned at least once.
type Reader struct {
	client   *Client
	patterns []Pattern
	// only, if non-nil, is the one element of patterns whose keys are read.
	only *Pattern
	// list, if non-nil, receives every key of the servers.
	list     func(key string)
	bookmark Bookmark
	started  bool
	// nodes holds the nodes that remain in this round. isIdentified is true if bookmark.Node is the ID of the first.
	nodes        []*redis.Client
	isIdentified bool

	// page holds the keys from the latest SCAN reply that have not been fully read. They are
	// processed last to first.
	page                []*keyScan
	pageStart, nextPage Bookmark
	// lastPage is set if the current node has no more pages.
	lastPage bool
	items    []Item
}

// Read returns a Reader that starts at the given bookmark, or at the beginning if the bookmark is nil.
func (c *Client) Read(patterns []Pattern, from *Bookmark) *Reader {
	r := &Reader{client: c, patterns: patterns}
	if len(patterns) == 1 {
		r.only = &patterns[0]
	}
	if from != nil {
		r.bookmark = *from
		r.started = from.process != process{} || len(from.Done) > 0
	}
	return r
}

// ReadPattern returns a Reader for the keys that Read would assign to patterns[index].
func (c *Client) ReadPattern(patterns []Pattern, index int) *Reader {
	return &Reader{client: c, patterns: patterns, only: &patterns[index]}
}

// Next returns the next item, or io.EOF. The item is valid until the following call.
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

// fill puts the next chunk of a key's members in r.items. If all keys of the current SCAN page
// have been read, it fetches the next page instead.
func (r *Reader) fill(ctx context.Context) error {
	if n := len(r.page); n > 0 {
		v := r.page[n-1]
		before, after := r.pageStart, r.pageStart
		if v.chunkStart != 0 {
			before.Key = v.key
			before.MemberCursor = v.chunkStart
		}
		if v.cursor != 0 {
			after.Key = v.key
			after.MemberCursor = v.cursor
		} else {
			r.page = r.page[:n-1]
			if len(r.page) == 0 {
				after = r.nextPage
			}
		}

		r.emit(v, &before, &after)
		if v.cursor == 0 {
			return nil
		}
		return r.client.readChunks(ctx, r.patterns, []*keyScan{v})
	}
	return r.readPage(ctx)
}

// emit converts the chunk of members in v to items. A scan cannot resume in the middle of a chunk,
// so every item but the last gets the start of the chunk as its resume bookmark.
func (r *Reader) emit(v *keyScan, before, after *Bookmark) {
	item := Item{
		Key:      v.key,
		Pattern:  v.pattern,
		ID:       v.id,
		ExpireAt: v.expireAt,
		Vanished: v.vanished,
		Err:      v.err,
		After:    after,
	}
	if v.vanished || v.err != nil {
		r.items = []Item{item}
		return
	}

	members := v.allMembers()
	r.items = make([]Item, 0, len(members))
	for _, m := range members {
		item.Member = m.name
		item.Value = m.value
		item.ExpireAt = cmp.Or(m.expireAt, v.expireAt)
		item.After = before
		r.items = append(r.items, item)
	}
	if n := len(r.items); n > 0 {
		r.items[n-1].After = after
	}
}

// readPage fetches the next page of keys with SCAN, and reads the first chunk of each key's members.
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
	if !r.isIdentified {
		return r.identifyNode(ctx)
	}
	if r.lastPage {
		return r.finishNode(ctx)
	}

	keys, run, cursor, err := r.scan(ctx, r.nodes[0])
	if err != nil {
		return r.handleNodeError(ctx, err)
	}

	if !r.bookmark.isSame(run) {
		stale := r.bookmark.Cursor != 0 // The cursor came from a previous Redis process, so discard this page.
		r.restartNode(run)
		if stale {
			return nil
		}
	}
	r.bookmark.process = run // The latest bounds are the least affected by the drift of the clocks.

	r.pageStart = r.bookmark
	r.nextPage = r.bookmark
	r.lastPage = cursor == 0
	if !r.lastPage {
		r.nextPage.Cursor = cursor
		r.nextPage.Key = ""
		r.nextPage.MemberCursor = 0
	}

	r.page = r.page[:0]
	for _, key := range keys {
		if r.list != nil && r.bookmark.Only == nil {
			r.list(key)
		}
		if v := r.match(key); v != nil {
			r.page = append(r.page, v)
		}
	}
	r.bookmark = r.nextPage

	if len(r.page) == 0 {
		return nil
	}
	return r.client.readChunks(ctx, r.patterns, r.page)
}

// identifyNode reads the ID of the next node, and skips the node if it has been scanned.
func (r *Reader) identifyNode(ctx context.Context) error {
	id, _, err := r.client.describeNode(ctx, r.nodes[0])
	if err != nil {
		return r.handleNodeError(ctx, err)
	}
	if slices.Contains(r.bookmark.Done, id) {
		r.nodes = r.nodes[1:]
		return nil
	}

	if id != r.bookmark.Node {
		r.resetScan(process{})
		r.bookmark.Node = id
	}
	r.isIdentified = true
	return nil
}

// restartNode resets the scan of the current node to the beginning, and records the node's new process.
func (r *Reader) restartNode(run process) {
	if r.bookmark.process != (process{}) {
		r.client.logf("Redis at %s has restarted or been replaced; rescanning its keys", r.nodes[0].Options().Addr)
	}
	r.resetScan(run)
}

// resetScan moves the bookmark to the start of a node. run is its process, or zero if that is not yet known.
func (r *Reader) resetScan(run process) {
	r.bookmark.process = run
	r.bookmark.Cursor = 0
	r.bookmark.Key = ""
	r.bookmark.MemberCursor = 0
	r.lastPage = false
}

// finishNode marks the current Redis node as fully scanned. If the node restarted during the scan,
// which invalidates cursors, finishNode starts the node's scan again instead.
func (r *Reader) finishNode(ctx context.Context) error {
	run, err := r.client.observe(ctx, r.nodes[0], func(redis.Pipeliner) {})
	if err != nil {
		return r.handleNodeError(ctx, err)
	}
	if !r.bookmark.isSame(run) {
		r.restartNode(run)
		return nil
	}

	r.bookmark.Done = append(slices.Clone(r.bookmark.Done), r.bookmark.Node)
	r.resetScan(process{})
	r.nodes = r.nodes[1:]
	r.isIdentified = false
	return nil
}

// match returns the scan state for key, or nil if the key should be skipped.
func (r *Reader) match(key string) *keyScan {
	if r.bookmark.Only != nil && !r.bookmark.Only.has(slotOf(key)) {
		return nil
	}

	// A string ID can contain any text, so "likes:{id}" also matches the keys of "likes:video:{id}".
	// The most specific pattern is the one that leaves the shortest ID.
	var best *keyScan
	for i := range r.patterns {
		if id, ok := r.patterns[i].id(key); ok && (best == nil || len(id) < len(best.id)) {
			best = &keyScan{key: key, id: id, pattern: i}
		}
	}
	if best == nil {
		return nil
	}
	if r.only != nil && r.only != &r.patterns[best.pattern] {
		return nil
	}

	if key == r.bookmark.Key {
		best.cursor = r.bookmark.MemberCursor
	}
	return best
}

// scan reads a page of keys, and identifies the process that has returned it.
func (r *Reader) scan(ctx context.Context, node *redis.Client) (keys []string, run process, cursor uint64, err error) {
	var scan *redis.ScanCmd
	match := ""
	if r.only != nil {
		match = r.only.glob()
	}
	run, err = r.client.observe(ctx, node, func(pipe redis.Pipeliner) {
		scan = pipe.Scan(ctx, r.bookmark.Cursor, match, keysPerScan)
	})
	if err == nil {
		keys, cursor, err = scan.Result()
	}
	return keys, run, cursor, err
}

// handleNodeError starts a new pass over all nodes if a cluster node stays down, because a replica
// may have taken over its keys.
func (r *Reader) handleNodeError(ctx context.Context, err error) error {
	if r.client.cluster == nil || ctx.Err() != nil || !isTransient(err) || r.bookmark.Round >= maxRounds {
		return err
	}
	r.client.logf("%s is unreachable (%v); rescanning the Redis cluster", r.nodes[0].Options().Addr, err)
	return r.startRound(ctx, r.bookmark.Only)
}

// startRound starts a scan of all Redis nodes. A non-nil slot map restricts the scan to those hash slots.
func (r *Reader) startRound(ctx context.Context, only slotMap) error {
	slots, err := r.client.slots(ctx)
	if err != nil {
		return err
	}
	r.bookmark = Bookmark{Only: only, Slots: slots, Round: r.bookmark.Round + 1}
	r.started = true
	r.nodes = nil
	r.isIdentified = false
	r.lastPage = false
	return nil
}

// maxRounds limits the number of passes over a Redis cluster whose slots keep moving or whose nodes fail.
const maxRounds = 50

// finishRound ends a pass over all nodes. It returns io.EOF if no hash slots moved during the pass.
// Otherwise it rescans the moved slots, whose keys may now be on a node that was already scanned.
func (r *Reader) finishRound(ctx context.Context) error {
	now, err := r.client.slots(ctx)
	if err != nil {
		return err
	}
	moved := r.bookmark.Slots.missed(now, r.bookmark.Done)
	if r.bookmark.Slots == nil || len(moved) == 0 {
		return io.EOF
	}
	if r.bookmark.Round >= maxRounds {
		return errors.New("the Redis cluster slots keep moving; " +
			"run the same command again after resharding has finished")
	}
	if err := wait.Sleep(ctx, min(time.Duration(r.bookmark.Round)*100*time.Millisecond, 2*time.Second)); err != nil {
		return err
	}
	r.client.logf("Redis cluster slots have moved; rescanning their keys")
	return r.startRound(ctx, moved)
}
