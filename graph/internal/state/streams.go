package state

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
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
	Start(epoch uint64, streams []*codec.Stream)
	// Stop is called when the replica stops leading or its streams are discarded.
	Stop()
	// Append is called for each new row of updates queued for another shard, once the row is visible
	// to readers.
	Append(s *codec.Stream, last uint64, row []byte)
	// Reroute is called after a destination shard has split and queued rows have been moved into or out of s.
	Reroute(s *codec.Stream, routesVersion uint64)
}

type noOutbox struct{}

func (noOutbox) Start(uint64, []*codec.Stream)        {}
func (noOutbox) Stop()                                {}
func (noOutbox) Append(*codec.Stream, uint64, []byte) {}
func (noOutbox) Reroute(*codec.Stream, uint64)        {}

// streamSet tracks the ordered streams of updates that this shard exchanges with each other shard.
type streamSet struct {
	rows    shardRows
	streams []*stream // ordered by peer

	appended []outboxRow // new rows of the current batch
	moved    []outboxRow // stored rows that a split rewrites; a nil value deletes the row
	trims    []codec.Trim
}

type stream struct {
	codec.Stream
	records           codec.RowWriter // outgoing records of the current entry
	outDirty, inDirty bool
	rerouted          bool // the sender must read the stream from the store again
}

type outboxRow struct {
	stream *stream
	last   uint64 // position of the last record
	value  []byte
}

func (s *stream) setCursor(pos uint64) { s.Cursor, s.HasCursor, s.inDirty = pos, true, true }

// extendTo sets the stream's last sequence number to pos. The receiving shard is then advanced to
// pos even if no record has that number.
func (s *stream) extendTo(pos uint64) { s.Last, s.Reach, s.outDirty, s.rerouted = pos, pos, true, true }

func (ss *streamSet) load() error {
	stored, err := codec.ReadStreams(ss.rows.store, ss.rows.shard)
	for peer, s := range stored { // any order: get keeps the streams sorted
		ss.get(peer).Stream = *s
	}
	return err
}

// get returns the state of the update stream to and from the given shard, creating the state if necessary.
func (ss *streamSet) get(peer uint32) *stream {
	i, ok := slices.BinarySearchFunc(ss.streams, peer, func(s *stream, peer uint32) int { return cmp.Compare(s.Peer, peer) })
	if !ok {
		ss.streams = slices.Insert(ss.streams, i, &stream{Stream: codec.Stream{Peer: peer}})
	}
	return ss.streams[i]
}

func (ss *streamSet) states() []*codec.Stream {
	states := make([]*codec.Stream, len(ss.streams))
	for i, s := range ss.streams {
		states[i] = &s.Stream
	}
	return states
}

// discard drops the in-memory state of all streams. The caller must delete their stored rows.
func (ss *streamSet) discard() { ss.streams, ss.trims = nil, nil }

// send queues a record for delivery to the given shard.
func (ss *streamSet) send(peer uint32, rec *codec.Record) {
	s := ss.get(peer)
	s.outDirty = s.outDirty || s.Last == 0
	s.Last = rec.Pos
	s.records.Add(rec)
}

// trimmedUpTo reports whether all outbox records up to pos have been deleted, which implies that
// their receivers have applied them.
func (ss *streamSet) trimmedUpTo(pos uint64) bool {
	return !slices.ContainsFunc(ss.streams, func(s *stream) bool { return s.Trimmed < min(pos, s.Last) })
}

func (ss *streamSet) applyTrim(body []byte, epoch uint64) error {
	t, err := codec.DecodeTrim(body)
	if err != nil {
		return err
	}
	if s := ss.get(t.To); t.Epoch == epoch && t.Pos > s.Trimmed && t.Pos <= s.Last {
		s.Trimmed, s.outDirty = t.Pos, true
		ss.trims = append(ss.trims, t)
	}
	return nil
}

func (ss *streamSet) finishEntry() {
	for _, s := range ss.streams {
		if !s.records.Empty() {
			ss.appended = append(ss.appended, outboxRow{s, s.records.Pos, bytes.Clone(s.records.Buf)})
			s.records.Reset()
		}
	}
}

func (ss *streamSet) key(peer uint32, pos uint64) []byte {
	return codec.OutboxKey(nil, ss.rows.shard, peer, pos)
}

func (ss *streamSet) write(b kv.Batch) error {
	err := ss.writeRows(b, ss.appended)
	for _, t := range ss.trims {
		err = cmp.Or(err, b.DeleteRange(kv.Span{Lower: ss.key(t.To, 0), Upper: ss.key(t.To, t.Pos+1)}))
	}
	err = cmp.Or(err, ss.writeRows(b, ss.moved))
	ss.trims, ss.moved = ss.trims[:0], nil
	for _, s := range ss.streams {
		if s.outDirty {
			err = cmp.Or(err, b.Set(codec.StreamKey(nil, ss.rows.shard, codec.LocalStreamOut, s.Peer), s.EncodeOutgoing()))
		}
		if s.inDirty {
			err = cmp.Or(err, b.Set(codec.StreamKey(nil, ss.rows.shard, codec.LocalStreamIn, s.Peer), s.EncodeIncoming()))
		}
		s.outDirty, s.inDirty = false, false
	}
	return err
}

func (ss *streamSet) writeRows(b kv.Batch, rows []outboxRow) (err error) {
	for _, r := range rows {
		if key := ss.key(r.stream.Peer, r.last); r.value == nil {
			err = cmp.Or(err, b.Delete(key))
		} else {
			err = cmp.Or(err, b.Set(key, r.value))
		}
	}
	return err
}

func (ss *streamSet) publishCursors(views *view.Publisher) {
	for _, s := range ss.streams {
		views.SetReceived(s.Peer, s.Cursor)
	}
}

// notify passes the last batch's new and redirected outbox rows to the listener. Call it once the
// batch is visible to readers.
func (ss *streamSet) notify(outbox OutboxListener, routes *view.Routes) {
	for _, r := range ss.appended {
		if !r.stream.rerouted {
			outbox.Append(&r.stream.Stream, r.last, r.value)
		}
	}
	reset(&ss.appended)
	for _, s := range ss.streams {
		if s.rerouted {
			s.rerouted = false
			outbox.Reroute(&s.Stream, routes.Version)
		}
	}
}

// split returns the stream state for a child shard that is split off from this one. The child
// inherits the parent's progress on each incoming stream. Undelivered outgoing records stay with
// the parent. To preserve order, each of the child's outgoing streams refers to the parent's
// stream, and the receiver applies the parent's records first.
func (ss *streamSet) split(child shardRows) *streamSet {
	c := &streamSet{rows: child}
	for _, parent := range ss.streams {
		s := c.get(parent.Peer)
		if parent.Last > 0 {
			s.extendTo(parent.Last)
			s.Predecessor = codec.Predecessor{Shard: ss.rows.shard, Base: parent.Last}
		}
		if parent.HasCursor {
			s.setCursor(parent.Cursor)
		}
	}
	return c
}

// reroute handles the split of a destination shard (parent) into new shards (children). It moves
// each queued record whose slot now belongs to a child into that child's stream. The records keep
// their sequence numbers, because each child resumes from the last number that the parent applied.
func (ss *streamSet) reroute(parent uint32, children []uint32, owners graph.Owners) error {
	from := ss.get(parent)
	if from.Last == 0 {
		return nil
	}
	from.extendTo(from.Last)
	for _, id := range children {
		s := ss.get(id)
		s.extendTo(from.Last)
		s.Predecessor = from.Predecessor
	}
	var appended []outboxRow
	for _, r := range ss.appended {
		if r.stream != from {
			appended = append(appended, r)
			continue
		}
		parts, err := ss.partition(r.value, owners)
		if err != nil {
			return err
		}
		appended = append(appended, parts...)
	}
	ss.appended = appended
	return ss.rows.scan(kv.Span{Lower: ss.key(parent, from.Trimmed+1), Upper: ss.key(parent+1, 0)}, func(it kv.Iterator) error {
		value, err := it.Value()
		if err != nil {
			return err
		}
		parts, err := ss.partition(value, owners)
		if err != nil || len(parts) == 1 && parts[0].stream == from {
			return err
		}
		last := binary.BigEndian.Uint64(it.Key()[len(it.Key())-8:])
		ss.moved = append(append(ss.moved, outboxRow{stream: from, last: last}), parts...)
		return nil
	})
}

// partition divides an outbox row into one row per destination shard.
func (ss *streamSet) partition(value []byte, owners graph.Owners) (parts []outboxRow, err error) {
	writers := map[uint32]*codec.RowWriter{}
	err = codec.ForEachRecordAfter(0, value, func(rec *codec.Record) {
		to := owners.OfSlot(graph.SlotOf(rec.List.Vertex)).Shard
		if writers[to] == nil {
			writers[to] = &codec.RowWriter{}
		}
		writers[to].Add(rec)
	})
	for _, to := range slices.Sorted(maps.Keys(writers)) {
		parts = append(parts, outboxRow{ss.get(to), writers[to].Pos, writers[to].Buf})
	}
	return parts, err
}
