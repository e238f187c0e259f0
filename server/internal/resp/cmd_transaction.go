package resp

import (
	"bytes"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// transaction holds the commands queued since MULTI. Their keys must hash to one slot, so that one
// Raft log entry applies them atomically. It is not enough for the keys to be on the same shard,
// because a shard split could separate them.
type transaction struct {
	open    bool
	aborted bool // a command was rejected, so EXEC fails
	queue   [][][]byte
	bytes   int
}

// maxQueuedCommands limits the size of a transaction.
const maxQueuedCommands = 1024

const (
	errCrossSlot = "CROSSSLOT Keys in request don't hash to the same slot"
	errExecAbort = "EXECABORT Transaction discarded because of previous errors."
)

// enqueue copies a command into the open transaction.
func (p *planner) enqueue(args [][]byte) {
	tx := &p.conn.tx
	size := 0
	for _, a := range args {
		size += len(a) + 24
	}
	if len(tx.queue) >= maxQueuedCommands || tx.bytes+size > p.conn.server.cfg.MaxCommandBytes {
		p.fail("ERR the transaction is too large: it has too many commands or exceeds resp.max_command_bytes")
		return
	}
	copied := make([][]byte, len(args))
	for i, a := range args {
		copied[i] = bytes.Clone(a)
	}
	tx.queue = append(tx.queue, copied)
	tx.bytes += size
	p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.simple("QUEUED") })
}

func planMulti(p *planner, _ [][]byte) {
	if p.conn.tx.open {
		// As in Redis, this error does not abort the transaction.
		p.addReply(replyError).text = "ERR MULTI calls can not be nested"
		return
	}
	p.conn.tx = transaction{open: true}
	p.addReply(replyOK)
}

func planDiscard(p *planner, _ [][]byte) {
	if !p.conn.tx.open {
		p.fail("ERR DISCARD without MULTI")
		return
	}
	p.conn.tx = transaction{}
	p.addReply(replyOK)
}

func planWatch(p *planner, _ [][]byte) {
	if p.conn.tx.open {
		p.addReply(replyError).text = "ERR WATCH inside MULTI is not allowed"
		return
	}
	p.fail("ERR WATCH is not supported: use SET NX or XX, or a transaction on one key")
}

func planUnwatch(p *planner, _ [][]byte) { p.addReply(replyOK) }

func planExec(p *planner, _ [][]byte) {
	tx := p.conn.tx
	if !tx.open {
		p.fail("ERR EXEC without MULTI")
		return
	}

	p.conn.tx = transaction{}
	if tx.aborted {
		p.fail(errExecAbort)
		return
	}

	replies := len(p.batch.replies)
	from := len(p.batch.edits)
	p.addReply(func(c *conn, s *pendingReply, _ []graph.EditResult) {
		c.w.arrayHeader(int(s.n))
	}).n = int64(len(tx.queue))
	for _, args := range tx.queue {
		p.planQueued(args)
	}

	colocated := p.isSingleSlot(from) || p.isSingleVertexKey(from)
	if !colocated || len(p.batch.edits)-from > maxEdits {
		p.batch.truncate(replies, from)
		p.from = from
		p.cmd = p.conn.server.commands.byName["exec"]
		p.fail(errCrossSlot)
		return
	}

	p.batch.transactions = append(p.batch.transactions, span{from, len(p.batch.edits)})
}

// isSingleSlot reports whether the counters of p.batch.edits[from:] all hash to the same slot.
func (p *planner) isSingleSlot(from int) bool {
	for i := from + 1; i < len(p.batch.edits); i++ {
		if p.batch.edits[i].Counter.Slot() != p.batch.edits[from].Counter.Slot() {
			return false
		}
	}
	return true
}

// isSingleVertexKey reports whether p.batch.edits[from:] qualify for an exception to the rule that a
// transaction must use one slot. A Redis key that names a vertex can refer to both a plain counter and a
// hash, which are in different slots. Commands such as DEL and TTL access both, and must still work in a
// transaction. The edits qualify if they all use one such key and store values in at most one of the two.
func (p *planner) isSingleVertexKey(from int) bool {
	var first graph.Vertex
	var storesNumber, storesHash bool
	for i, e := range p.batch.edits[from:] {
		v := e.Counter.Vertex
		ok := true
		isNumber := e.Counter.Key != ""
		if isNumber {
			v, _, ok = p.parseVertex([]byte(e.Counter.Key))
		}

		if i == 0 {
			first = v
		}
		if !ok || v != first {
			return false
		}

		if e.Kind == counter.Add || e.Kind == counter.Put {
			storesNumber = storesNumber || isNumber
			storesHash = storesHash || !isNumber
		}
	}

	return !storesNumber || !storesHash
}
