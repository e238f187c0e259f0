package state

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// OutboxListener is notified of the updates that must be delivered to other shards. Its methods
// must not retain their *codec.Stream arguments.
type OutboxListener interface {
	// Start is called when the replica becomes the leader. streams describes the update stream to
	// each other shard.
	Start(streams []*codec.Stream)
	// Stop is called when the replica stops leading or its streams are discarded.
	Stop()
	// Append is called with each new shared outbox row, once the row is visible to readers.
	Append(shared []byte)
	// Reroute is called after a destination shard has split and queued rows have been moved into or out of s.
	Reroute(s *codec.Stream, routesVersion uint64)
}

type noOutbox struct{}

func (noOutbox) Start([]*codec.Stream)         {}
func (noOutbox) Stop()                         {}
func (noOutbox) Append([]byte)                 {}
func (noOutbox) Reroute(*codec.Stream, uint64) {}

// streamSet tracks the ordered streams of updates that this shard exchanges with each other shard.
// Applying a Raft entry visits only the streams that the entry uses, so its cost does not grow with
// the number of shards.
type streamSet struct {
	rows    shardRows
	streams map[uint32]*stream // by remote shard

	sending      []*stream // streams that have records in the current row
	sendingBytes int       // size of those records

	received []*stream // streams whose cursors are not published yet
	rerouted []*stream // streams that the listener must read from the store again
	unsent   [][]byte  // shared rows that the listener has not seen

	// These fields hold the changes that are not in the store yet.
	dirty   []*stream
	shared  []codec.SharedRow // views refer to the elements, which must not be modified
	spilled []codec.OutboxRow
	moved   []codec.OutboxRow // stored rows that a split rewrites; nil records delete the row
	deletes []kv.Span
	trimmed [][]byte // keys of shared rows to delete

	sharedTrimmed graph.Position // stored shared rows up to this position are deleted, or their deletion is pending
}

type stream struct {
	codec.Stream
	records         codec.RowWriter // outgoing records of the current row
	dirty, received bool            // whether the stream is in the streamSet's list of that name
}

// maxIdleRecordBytes limits the total size of the buffers that the streams keep between entries.
const maxIdleRecordBytes = 256 << 10

func (ss *streamSet) load() error {
	stored, err := codec.ReadStreams(ss.rows.store, ss.rows.shard)
	for remote, state := range stored { // any order: the streams are independent
		s := ss.get(remote)
		s.Stream = *state
		s.received = true
		ss.received = append(ss.received, s)
	}
	return err
}

// get returns the state of the update stream to and from the given shard, creating the state if necessary.
func (ss *streamSet) get(remote uint32) *stream {
	s := ss.streams[remote]
	if s == nil {
		if ss.streams == nil {
			ss.streams = map[uint32]*stream{}
		}
		s = &stream{Stream: codec.Stream{Remote: remote}}
		ss.streams[remote] = s
	}
	return s
}

// states returns all streams, ordered by remote shard.
func (ss *streamSet) states() (states []*codec.Stream) {
	for _, remote := range slices.Sorted(maps.Keys(ss.streams)) {
		states = append(states, &ss.streams[remote].Stream)
	}
	return states
}

// cursors returns the last position that the shard has applied from each shard that has sent one.
func (ss *streamSet) cursors() (cursors []codec.StreamPosition) {
	for _, s := range ss.states() {
		if s.HasCursor {
			cursors = append(cursors, codec.StreamPosition{Shard: s.Remote, Position: s.Cursor})
		}
	}
	return cursors
}

func (ss *streamSet) markDirty(s *stream) {
	if !s.dirty {
		s.dirty = true
		ss.dirty = append(ss.dirty, s)
	}
}

func (ss *streamSet) setCursor(s *stream, pos graph.Position) {
	s.Cursor = pos
	s.HasCursor = true
	ss.markDirty(s)
	if !s.received {
		s.received = true
		ss.received = append(ss.received, s)
	}
}

// extendTo sets the last position of the stream to remote, and returns the stream. The
// receiving shard is then advanced to pos even if no record has that number.
func (ss *streamSet) extendTo(remote uint32, pos graph.Position) *stream {
	s := ss.get(remote)
	s.Last = pos
	s.Reach = pos
	ss.rerouted = append(ss.rerouted, s)
	ss.markDirty(s)
	return s
}

// send queues a record for delivery to the given shard. Positions must increase across all streams.
func (ss *streamSet) send(remote uint32, rec *codec.Record) {
	s := ss.get(remote)
	if s.records.Empty() {
		ss.sending = append(ss.sending, s)
		ss.markDirty(s)
	}
	s.Last = rec.Position
	before := len(s.records.Buf)
	s.records.Add(rec)
	ss.sendingBytes += len(s.records.Buf) - before
	if ss.sendingBytes >= codec.FullRowBytes {
		ss.finishRow()
	}
}

// finishRow combines the pending outgoing records into one shared row.
func (ss *streamSet) finishRow() {
	if len(ss.sending) == 0 {
		return
	}
	const headerBytes = 10 // typical size of the header of one destination's part
	row := codec.SharedRow{Value: make([]byte, 0, ss.sendingBytes+headerBytes*len(ss.sending))}
	ss.sendingBytes = 0
	for _, s := range ss.sending {
		row.Value = codec.OutboxRow{To: s.Remote, Last: s.records.Position, Records: s.records.Buf}.AppendTo(row.Value)
		row.Last = max(row.Last, s.records.Position)
		s.records.Reset()
		if cap(s.records.Buf)*len(ss.streams) > maxIdleRecordBytes {
			s.records.Buf = nil
		}
	}
	ss.sending = ss.sending[:0]
	ss.shared = append(ss.shared, row)
	ss.unsent = append(ss.unsent, row.Value)
}

// trimmedUpTo reports whether all outbox records up to pos have been trimmed, which implies that
// their receivers have applied them.
func (ss *streamSet) trimmedUpTo(pos graph.Position) bool {
	return !slices.ContainsFunc(ss.states(), func(s *codec.Stream) bool { return s.Trimmed < min(pos, s.Last) })
}

// hasSharedUpTo reports whether a shared row has a record up to pos. Such a row can outlive the
// acknowledgment of that record, because it also holds records for other shards.
func (ss *streamSet) hasSharedUpTo(pos graph.Position) (found bool, err error) {
	it, err := ss.rows.store.NewIter(ss.span(codec.SharedOutbox, ss.sharedTrimmed, math.MaxUint64))
	if err != nil {
		return false, err
	}
	defer it.Close()

	var oldest []byte
	if it.First() {
		oldest, err = it.Value()
	} else if err = it.Error(); err == nil && len(ss.shared) > 0 {
		oldest = ss.shared[0].Value
	}
	if err != nil {
		return false, err
	}

	err = codec.ForEachOutboxRow(oldest, func(r codec.OutboxRow) {
		records := codec.ReadRow(r.Records)
		if !found && records.Next() {
			found = records.Rec.Position <= pos
		}
	})
	return found, err
}

func (ss *streamSet) applyTrim(t codec.Trim) error {
	for _, acked := range t.Acked {
		if s := ss.get(acked.Shard); acked.Position > s.Trimmed && acked.Position <= s.Last {
			if s.Spilled > s.Trimmed {
				ss.deletes = append(ss.deletes, ss.span(s.Remote, 0, acked.Position))
				ss.spilled = slices.DeleteFunc(ss.spilled, func(r codec.OutboxRow) bool {
					return r.To == s.Remote && r.Last <= acked.Position
				})
			}
			s.Trimmed = acked.Position
			ss.markDirty(s)
		}
	}
	return ss.deleteShared(t.UpTo)
}

// deleteShared deletes the shared outbox rows up to a position. It first copies any unacknowledged
// records in them to separate rows for their destinations. See codec.Trim.
func (ss *streamSet) deleteShared(upTo graph.Position) error {
	spill := func(r codec.OutboxRow) {
		if s := ss.get(r.To); r.Last > s.Trimmed {
			s.Spilled, r.Records = r.Last, bytes.Clone(r.Records)
			ss.spilled = append(ss.spilled, r)
			ss.markDirty(s)
		}
	}

	trimmed := ss.sharedTrimmed
	if upTo <= trimmed {
		return nil
	}

	// A trim usually covers a few rows. Deleting those by range would soon force the store to flush.
	const maxPointDeletes = 64
	var keys [][]byte
	err := ss.scan(ss.span(codec.SharedOutbox, trimmed, upTo), func(last graph.Position, row []byte) error {
		ss.sharedTrimmed = last
		if len(keys) <= maxPointDeletes {
			keys = append(keys, ss.key(codec.SharedOutbox, last))
		}
		return codec.ForEachOutboxRow(row, spill)
	})

	if len(keys) <= maxPointDeletes {
		ss.trimmed = append(ss.trimmed, keys...)
	} else {
		ss.deletes = append(ss.deletes, ss.span(codec.SharedOutbox, trimmed, ss.sharedTrimmed))
	}

	for ; err == nil && len(ss.shared) > 0 && ss.shared[0].Last <= upTo; ss.shared = ss.shared[1:] {
		err = codec.ForEachOutboxRow(ss.shared[0].Value, spill)
	}
	return err
}

// needsWrite reports whether the batch must be written before the next view is published. That is
// the case after deleteShared has copied records, because readers look for the copies only in the
// store.
func (ss *streamSet) needsWrite() bool { return len(ss.spilled) > 0 }

func (ss *streamSet) key(remote uint32, pos graph.Position) []byte {
	return codec.OutboxKey(nil, ss.rows.shard, remote, pos)
}

// span returns the keys of the outbox rows for remote that end in (after, upTo].
func (ss *streamSet) span(remote uint32, after, upTo graph.Position) kv.Span {
	return kv.Span{Lower: ss.key(remote, after+1), Upper: append(ss.key(remote, upTo), 0)}
}

func (ss *streamSet) scan(span kv.Span, fn func(last graph.Position, row []byte) error) error {
	return ss.rows.scan(span, func(it kv.Iterator) error {
		row, err := it.Value()
		if err != nil {
			return err
		}
		return fn(graph.Position(binary.BigEndian.Uint64(it.Key()[len(it.Key())-8:])), row)
	})
}

func (ss *streamSet) write(b kv.Batch) error {
	for _, span := range ss.deletes {
		if err := b.DeleteRange(span); err != nil {
			return err
		}
	}
	for _, key := range ss.trimmed {
		if err := b.Delete(key); err != nil {
			return err
		}
	}
	reset(&ss.trimmed)

	var key []byte
	for _, r := range ss.shared {
		key = codec.OutboxKey(key[:0], ss.rows.shard, codec.SharedOutbox, r.Last)
		if err := b.Set(key, r.Value); err != nil {
			return err
		}
	}
	for _, s := range ss.dirty {
		if s.dirty {
			if err := ss.writeStreamRow(b, s.Remote); err != nil {
				return err
			}
		}
	}

	if err := ss.writeRows(b, ss.moved); err != nil {
		return err
	}
	if err := ss.writeRows(b, ss.spilled); err != nil {
		return err
	}

	ss.dirty = ss.dirty[:0]
	ss.shared = nil
	ss.spilled = nil
	ss.moved = nil
	ss.deletes = nil
	return nil
}

// writeStreamRow writes the row that holds the stream of remote. Several streams share that row, so
// it clears the dirty flag of all of them.
func (ss *streamSet) writeStreamRow(b kv.Batch, remote uint32) error {
	states := make([]*codec.Stream, 0, codec.StreamsPerRow)
	for i := range uint32(codec.StreamsPerRow) {
		if s := ss.streams[remote-remote%codec.StreamsPerRow+i]; s != nil {
			s.dirty = false
			states = append(states, &s.Stream)
		}
	}
	return b.Set(codec.StreamKey(nil, ss.rows.shard, remote), codec.EncodeStreams(states...))
}

func (ss *streamSet) writeRows(b kv.Batch, rows []codec.OutboxRow) (err error) {
	for _, r := range rows {
		key := ss.key(r.To, r.Last)
		if r.Records == nil {
			err = b.Delete(key)
		} else {
			err = b.Set(key, r.Records)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (ss *streamSet) publishCursors(views *view.Publisher) {
	for _, s := range ss.received {
		s.received = false
		views.SetReceived(s.Remote, s.Cursor)
	}
	ss.received = ss.received[:0]
}

// notify passes the new and redirected outbox rows to the listener. Call it once they are visible
// to readers. It reports the rerouted streams first, so that those streams ignore the rows that
// were queued before the routing change.
func (ss *streamSet) notify(outbox OutboxListener, routes *view.Routes) {
	for _, s := range ss.rerouted {
		outbox.Reroute(&s.Stream, routes.Version)
	}
	for _, row := range ss.unsent {
		outbox.Append(row)
	}
	ss.rerouted = nil
	reset(&ss.unsent)
}

// split returns the stream state for a child shard that is split off from this one. The child
// inherits the parent's progress on each incoming stream. Undelivered outgoing records stay with
// the parent. To preserve order, each of the child's outgoing streams refers to the parent's
// stream, and the receiver applies the parent's records first.
func (ss *streamSet) split(child shardRows) *streamSet {
	c := &streamSet{rows: child}
	for _, parent := range ss.states() {
		s := c.get(parent.Remote)
		if parent.Last > 0 {
			c.extendTo(s.Remote, parent.Last)
			s.Predecessor = codec.Predecessor{Shard: ss.rows.shard, Base: parent.Last}
		}
		if parent.HasCursor {
			c.setCursor(s, parent.Cursor)
		}
	}
	return c
}

// reroute handles the split of a destination shard (parent) into new shards (children). It moves
// each queued record whose slot now belongs to a child into that child's stream. The records keep
// their positions, because each child resumes from the last number that the parent applied.
func (ss *streamSet) reroute(parent uint32, children []uint32, owners graph.Owners) error {
	from := ss.get(parent)
	if from.Last == 0 {
		return nil
	}

	if err := ss.deleteShared(math.MaxUint64); err != nil { // Afterward, every row has a single destination.
		return err
	}

	ss.extendTo(parent, from.Last)
	for _, id := range children {
		s := ss.extendTo(id, from.Last)
		s.Predecessor = from.Predecessor
		s.Spilled = from.Spilled
	}

	var spilled []codec.OutboxRow
	for _, r := range ss.spilled {
		if r.To != parent {
			spilled = append(spilled, r)
			continue
		}
		parts, err := partitionRow(r.Records, owners)
		if err != nil {
			return err
		}
		spilled = append(spilled, parts...)
	}
	ss.spilled = spilled

	return ss.scan(ss.span(parent, from.Trimmed, math.MaxUint64), func(last graph.Position, row []byte) error {
		parts, err := partitionRow(row, owners)
		if err != nil {
			return err
		}
		if len(parts) == 1 && parts[0].To == parent {
			return nil // No record of the row has moved.
		}

		ss.moved = append(append(ss.moved, codec.OutboxRow{To: parent, Last: last}), parts...)
		return nil
	})
}

// partitionRow divides an outbox row into one row per destination shard.
func partitionRow(value []byte, owners graph.Owners) (parts []codec.OutboxRow, err error) {
	writers := map[uint32]*codec.RowWriter{}
	err = codec.ForEachRecordAfter(0, value, func(rec *codec.Record) {
		to := owners.OfSlot(graph.SlotOf(rec.List.Vertex)).Shard
		if writers[to] == nil {
			writers[to] = &codec.RowWriter{}
		}
		writers[to].Add(rec)
	})
	for _, to := range slices.Sorted(maps.Keys(writers)) {
		parts = append(parts, codec.OutboxRow{To: to, Last: writers[to].Position, Records: writers[to].Buf})
	}
	return parts, err
}
