package resp

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// Backend stores the counters.
type Backend interface {
	graph.SchemaSource
	// NowMicros returns the cluster time in Unix microseconds.
	NowMicros() int64
	// Owners returns the assignment of slots to shards, which may be out of date.
	Owners() graph.Owners
	// EditCounters applies the edits of each shard atomically and in order. An error means that
	// nothing was changed.
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
	Lookup(
		ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
}

// replyFunc writes the reply to a Redis command, given the results of the command's counter operations.
type replyFunc func(c *conn, s *pendingReply, res []graph.EditResult)

// pendingReply describes how to build a command's reply once its batch has been executed.
type pendingReply struct {
	cmd      *command
	from, to int // the command's range in batch.edits
	render   replyFunc
	// The remaining fields are arguments for render.
	n    int64
	text string
	args [][]byte
}

// batch holds pipelined commands that are executed together.
type batch struct {
	schema *graph.Schema // the schema used to plan the commands
	// maxStaleness applies to all reads of the batch. If it is 0, they see every acknowledged write.
	maxStaleness time.Duration

	replies []pendingReply
	edits   []graph.CounterEdit
	// startsKey[i] is true if edits[i] is the first edit for its Redis key. One key can need several
	// edits, so commands such as DEL use these flags to count keys instead of edits.
	startsKey []bool
	// transactions holds the ranges of edits that must be applied in one backend call.
	transactions []span
	results      []graph.EditResult
	lookups      []graph.Lookup

	stringEdits []stringEdit
	// stringID is the vertex's string ID in the most recently parsed Redis key, or "" if that key has
	// none. It applies to the vertex edits that are added until the next key is parsed.
	stringID string
}

// A pipeline that exceeds these limits is executed as several consecutive batches.
const (
	maxBatchCommands = 4096
	maxEdits         = 4096 // per backend call
)

func (b *batch) isFull() bool { return len(b.replies) >= maxBatchCommands || len(b.edits) >= maxEdits }

// reset clears the batch so that any connection can reuse it.
func (b *batch) reset() {
	clear(b.replies)
	clear(b.edits)
	clear(b.results)
	b.schema = nil
	b.stringEdits = nil
	b.stringID = ""
	b.replies = b.replies[:0]
	b.edits = b.edits[:0]
	b.startsKey = b.startsKey[:0]
	b.transactions = b.transactions[:0]
	b.results = b.results[:0]
}

// isOversized reports whether the batch has grown too large to return to the pool.
func (b *batch) isOversized() bool {
	return cap(b.edits) > 4*maxEdits || cap(b.replies) > 4*maxBatchCommands
}

func (b *batch) addEdit(e graph.CounterEdit) { b.appendEdit(e, true) }

// addEditToKey adds an edit that belongs to the same Redis key as the previous one.
func (b *batch) addEditToKey(e graph.CounterEdit) { b.appendEdit(e, false) }

func (b *batch) appendEdit(e graph.CounterEdit, startsKey bool) {
	if b.stringID != "" && e.Counter.Key == "" {
		b.stringEdits = append(b.stringEdits, stringEdit{len(b.edits), b.stringID})
	}
	b.edits, b.startsKey = append(b.edits, e), append(b.startsKey, startsKey)
}

// truncate keeps only the given numbers of replies and edits.
func (b *batch) truncate(replies, edits int) {
	b.replies = b.replies[:replies]
	b.edits = b.edits[:edits]
	b.startsKey = b.startsKey[:edits]
	for n := len(b.stringEdits); n > 0 && b.stringEdits[n-1].index >= edits; n-- {
		b.stringEdits = b.stringEdits[:n-1]
	}
}

// isPlainRead reports whether edit i is a read outside any transaction.
func (b *batch) isPlainRead(i int) bool {
	if b.edits[i].Kind != counter.Read {
		return false
	}
	for _, tx := range b.transactions {
		if i >= tx.from && i < tx.to {
			return false
		}
	}
	return true
}

// readOptions returns the consistency of the batch's reads. They are linearizable by default, because Redis clients
// spread their commands over a pool of connections, and pass no tokens between them.
func (b *batch) readOptions() graph.ReadOptions {
	if b.maxStaleness == 0 {
		return graph.ReadOptions{Level: graph.Linearizable}
	}
	return graph.ReadOptions{MaxStaleness: b.maxStaleness}
}

// execute runs the batch and fills in b.results. The reads before the batch's first write share one lookup, and so
// one confirmation by each shard's leader, as do those after its last write. Reads between two writes go through
// the Raft log with the writes, which preserves the command order without needing separate log entries.
func (b *batch) execute(ctx context.Context, server *Server, backend Backend, s *graph.Session) {
	n := len(b.edits)
	if cap(b.results) < n {
		b.results = make([]graph.EditResult, n)
	}
	b.results = b.results[:n]

	if len(b.stringEdits) > 0 {
		if err := b.resolveStringIDs(ctx, server.host.Dictionary(), s, backend.Owners()); err != nil {
			for i := range b.results {
				b.results[i] = graph.EditResult{Err: err}
			}
			return
		}
	}

	first, last := 0, n
	for first < n && b.isPlainRead(first) {
		first++
	}
	for last > first && b.isPlainRead(last-1) {
		last--
	}

	b.read(ctx, backend, s, 0, first)
	for from := first; from < last; {
		to := b.chunkEnd(from, last)
		b.write(ctx, server, backend, s, from, to)
		from = to
	}
	b.read(ctx, backend, s, last, n)
}

// chunkEnd returns the end index of the edits to send in one backend call, starting at
// b.edits[from]. A call has at most maxEdits edits and does not split a transaction.
func (b *batch) chunkEnd(from, last int) int {
	to := min(from+maxEdits, last)
	for _, tx := range b.transactions {
		if tx.from > from && tx.from < to && tx.to > to {
			return tx.from
		}
	}
	return to
}

func (b *batch) write(ctx context.Context, server *Server, backend Backend, s *graph.Session, from, to int) {
	res, err := server.groups.editCounters(ctx, backend, b.schema.Version, b.edits[from:to])
	if err != nil {
		server.host.PaceRejection(ctx, err, to-from)
	}

	for i := from; i < to; i++ {
		if err != nil {
			b.results[i] = graph.EditResult{Err: err}
			continue
		}
		b.results[i] = res[i-from]
		s.ObserveEdit(&b.edits[i].Counter, &b.results[i])
	}
}

func (b *batch) read(ctx context.Context, backend Backend, s *graph.Session, from, to int) {
	for ; from < to; from += maxEdits {
		b.readChunk(ctx, backend, s, from, min(to, from+maxEdits))
	}
}

func (b *batch) readChunk(ctx context.Context, backend Backend, s *graph.Session, from, to int) {
	b.lookups = b.lookups[:0]
	for i := from; i < to; i++ {
		b.lookups = append(b.lookups, graph.CounterLookup(b.edits[i].Counter))
	}

	ro := b.readOptions()
	ro.Token = s.TokenFor(backend.Owners(), b.lookups)
	values := make([]graph.LookupResult, to-from)
	token, err := backend.Lookup(ctx, ro, b.lookups, graph.AllTime(), values)
	if changed := backend.Schema().CheckVersion(b.schema.Version); changed != nil {
		err = changed // The values may belong to other metrics.
	}

	for i := from; i < to; i++ {
		if err != nil {
			b.results[i] = graph.EditResult{Err: err}
			continue
		}
		v := &values[i-from]
		b.results[i] = graph.EditResult{EditResult: counter.EditResult{
			Before:  counter.Counter{Value: v.Value, Exists: v.Found, ExpireAt: v.Time},
			Value:   v.Value,
			Outcome: counter.Applied,
		}}
	}

	if err == nil {
		s.ObserveRead(token)
	}
}
