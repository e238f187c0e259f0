package graph

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// The machine's own rows in the store:
//
//	meta        version [1] | timeline, position, change floor [8 each], with bounds of the change log also bytes written [8]
//	schema      JSON
//	stream out  version [1] | epoch, trimmed [8 each], after a split also reach [8] | predecessor [4] | base [8]
//	stream in   version [1] | epoch, cursor [8 each]
//	owners      as owners.go draws it
//
// The epoch in a stream row is informational. The machine loads its epoch from the restore row.
const (
	metaVersion   = 1
	metaBounded   = 2
	streamVersion = 1
	outVersion    = 2
	metaSize      = 1 + 3*8
	streamSize    = 1 + 2*8
	outSize       = 1 + 3*8 + 4 + 8
)

// listSink writes the pages of one list into a batch, and notes them for the cache.
type listSink struct {
	m   *Machine
	b   kv.Batch
	key ListKey
	buf [headSize + pageSuffix]byte
}

func (s *listSink) note(id edgelist.PageID, p *edgelist.Page) {
	s.m.keys = append(s.m.keys, makePageKey(&s.key, id))
	s.m.written = append(s.m.written, p)
}

// Put implements edgelist.Sink.
func (s *listSink) Put(id edgelist.PageID, p *edgelist.Page, value []byte) error {
	s.note(id, p)
	return s.b.Set(appendPageKey(s.buf[:0], s.key, id), value)
}

// Merge implements edgelist.Sink.
func (s *listSink) Merge(id edgelist.PageID, p *edgelist.Page, operand []byte) error {
	s.note(id, p)
	return s.b.Merge(appendPageKey(s.buf[:0], s.key, id), operand)
}

// Remove implements edgelist.Sink.
func (s *listSink) Remove(id edgelist.PageID) error {
	s.note(id, nil)
	return s.b.Delete(appendPageKey(s.buf[:0], s.key, id))
}

// cutLocal writes the shard's own rows.
func (m *Machine) cutLocal(b kv.Batch) error {
	for _, t := range m.trims {
		span := kv.Span{Lower: outboxKey(nil, m.cfg.ID, t.to, 0), Upper: outboxKey(nil, m.cfg.ID, t.to, t.pos+1)}
		if err := b.DeleteRange(span); err != nil {
			return err
		}
	}
	for _, s := range m.sortedStreams() {
		if err := m.cutStream(b, s); err != nil {
			return err
		}
	}
	if err := m.cutChangeFloor(b); err != nil {
		return err
	}
	if err := m.cutRetained(b); err != nil {
		return err
	}
	if err := m.cutRecoveries(b); err != nil {
		return err
	}
	if m.schemaNew {
		if err := b.Set(AppendLocalKey(nil, m.cfg.ID, localSchema), m.schema.encode()); err != nil {
			return err
		}
	}
	if err := m.cutBackfills(b); err != nil {
		return err
	}
	if m.ownersNew {
		if err := b.Set(AppendLocalKey(nil, m.cfg.ID, localOwners), encodeOwners(m.owners)); err != nil {
			return err
		}
	}
	if err := b.Set(AppendLocalKey(nil, m.cfg.ID, localTotals), m.totals.encode()); err != nil {
		return err
	}
	return b.Set(AppendLocalKey(nil, m.cfg.ID, localMeta), encodeMeta(m.timeline, m.pos, m.changeFloor, &m.retained))
}

// encodeMeta writes what has no bounds of its change log as it always was.
func encodeMeta(timeline, pos, changeFloor uint64, r *LogRetention) []byte {
	b := append(make([]byte, 0, metaSize+8), metaVersion)
	b = binary.BigEndian.AppendUint64(b, timeline)
	b = binary.BigEndian.AppendUint64(b, pos)
	b = binary.BigEndian.AppendUint64(b, changeFloor)
	if r.marks == nil {
		return b
	}
	b[0] = metaBounded
	return binary.BigEndian.AppendUint64(b, r.written)
}

func (m *Machine) decodeMeta(b []byte) error {
	bounded := len(b) == metaSize+8 && b[0] == metaBounded
	if !bounded && (len(b) != metaSize || b[0] != metaVersion) {
		return kv.Corruptionf("meta row of %d bytes", len(b))
	}
	m.timeline, m.pos, m.changeFloor = binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:]), binary.BigEndian.Uint64(b[17:])
	m.floorCut = m.changeFloor
	if !bounded {
		return nil
	}
	if err := m.loadRetained(binary.BigEndian.Uint64(b[25:])); err != nil {
		return fmt.Errorf("retained changes: %w", err)
	}
	return nil
}

func (m *Machine) cutChangeFloor(b kv.Batch) error {
	if m.changeFloor == m.floorCut {
		return nil
	}
	m.floorCut = m.changeFloor
	return b.DeleteRange(kv.Span{Lower: changeKey(nil, m.cfg.ID, 0), Upper: changeKey(nil, m.cfg.ID, m.changeFloor+1)})
}

func (m *Machine) cutStream(b kv.Batch, s *stream) error {
	if s.outDirty {
		s.outDirty = false
		if err := b.Set(streamKey(nil, m.cfg.ID, localStreamOut, s.Peer), EncodeOutgoing(m.restore.epoch, &s.Stream)); err != nil {
			return err
		}
	}
	if s.inDirty {
		s.inDirty = false
		return b.Set(streamKey(nil, m.cfg.ID, localStreamIn, s.Peer), EncodeIncoming(m.restore.epoch, s.Cursor))
	}
	return nil
}

func EncodeIncoming(epoch, pos uint64) []byte {
	b := append(make([]byte, 0, streamSize), streamVersion)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, epoch), pos)
}

// EncodeOutgoing writes what no split has touched as it always was.
func EncodeOutgoing(epoch uint64, s *Stream) []byte {
	if s.Reach == 0 && s.Predecessor == (predecessor{}) {
		return EncodeIncoming(epoch, s.Trimmed)
	}
	b := append(make([]byte, 0, outSize), outVersion)
	for _, v := range []uint64{epoch, s.Trimmed, s.Reach} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, s.Predecessor.shard), s.Predecessor.base)
}

func (s *Stream) DecodeOutgoing(b []byte) (err error) {
	if len(b) == streamSize {
		_, s.Trimmed, err = DecodeStream(b)
		s.Last = s.Trimmed
		return err
	}
	if len(b) != outSize || b[0] != outVersion {
		return kv.Corruptionf("row of an outgoing stream: %d bytes", len(b))
	}
	s.Trimmed, s.Reach = binary.BigEndian.Uint64(b[9:]), binary.BigEndian.Uint64(b[17:])
	s.Predecessor = predecessor{binary.BigEndian.Uint32(b[25:]), binary.BigEndian.Uint64(b[29:])}
	s.Last = max(s.Trimmed, s.Reach)
	return nil
}

func (s *Stream) DecodeIncoming(b []byte) (err error) {
	_, s.Cursor, err = DecodeStream(b)
	s.HasCursor = true
	return err
}

func DecodeStream(b []byte) (epoch, pos uint64, err error) {
	if len(b) != streamSize || b[0] != streamVersion {
		return 0, 0, kv.Corruptionf("stream row of %d bytes", len(b))
	}
	return binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:]), nil
}

// readLocal returns a row that a shard may have once, nil where it has none. A row is
// never empty.
func readLocal(r kv.Reader, shard uint32, family byte) ([]byte, error) {
	row, err := r.Get(nil, AppendLocalKey(nil, shard, family))
	switch {
	case errors.Is(err, kv.ErrNotFound):
		return nil, nil
	case err == nil && len(row) == 0:
		return nil, kv.Corruptionf("shard %d: row of family %d is empty", shard, family)
	}
	return row, err
}

// load reads the machine's own rows. A store without them is an empty shard.
func (m *Machine) load() error {
	meta, err := readLocal(m.cfg.Store, m.cfg.ID, localMeta)
	if err != nil {
		return fmt.Errorf("meta: %w", err)
	}
	if meta == nil {
		return nil
	}
	if err := m.decodeMeta(meta); err != nil {
		return err
	}
	if err := m.loadRecoveries(); err != nil {
		return fmt.Errorf("recoveries: %w", err)
	}
	if err := m.loadRestore(); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	if err := m.loadSchema(); err != nil {
		return fmt.Errorf("schema: %w", err)
	}
	if err := m.loadOwners(); err != nil {
		return fmt.Errorf("owners: %w", err)
	}
	row, err := m.cfg.Store.Get(nil, AppendLocalKey(nil, m.cfg.ID, localTotals))
	if err != nil {
		return fmt.Errorf("totals: %w", err)
	}
	if m.totals, err = decodeTotals(row); err != nil {
		return err
	}
	if err := m.loadFamily(); err != nil {
		return fmt.Errorf("family: %w", err)
	}
	if err := m.loadBackfills(); err != nil {
		return fmt.Errorf("backfills: %w", err)
	}
	if err := m.loadBirth(); err != nil {
		return fmt.Errorf("birth: %w", err)
	}
	if err := m.loadTrees(); err != nil {
		return fmt.Errorf("trees: %w", err)
	}
	return m.loadStreams()
}

// loadSchema reads the schema. There is none where the shard's first entry, which
// only opens a term, was cut and the init command behind it was not.
func (m *Machine) loadSchema() error {
	text, err := readLocal(m.cfg.Store, m.cfg.ID, localSchema)
	if text == nil || err != nil {
		return err
	}
	if m.schema, err = DecodeSchema(text); err != nil {
		return kv.Corruptionf("%w", err)
	}
	return nil
}

// loadFamily reads which shards this one was one with, if any.
func (m *Machine) loadFamily() error {
	row, err := readLocal(m.cfg.Store, m.cfg.ID, LocalLineage)
	if row == nil || err != nil {
		return err
	}
	m.family, err = DecodeLineage(row)
	return err
}

// loadBirth reads which shard this one was split off from, if any.
func (m *Machine) loadBirth() error {
	row, err := readLocal(m.cfg.Store, m.cfg.ID, LocalSplitOrigin)
	if row == nil || err != nil {
		return err
	}
	m.birth, err = DecodeSplitOrigin(row)
	return err
}

// loadOwners reads who owns slots, and all that depends on which are the shard's own.
func (m *Machine) loadOwners() error {
	o, err := readOwners(m.cfg.Store, m.cfg.ID)
	if err == nil && o == nil && m.schema != nil {
		o = InitialOwners(m.cfg.Founding)
	}
	if o == nil || err != nil {
		return err
	}
	return m.setOwners(o)
}

// readOwners returns the owners in the state of a shard, nil where it has none.
func readOwners(r kv.Reader, shard uint32) (Owners, error) {
	row, err := readLocal(r, shard, localOwners)
	if row == nil || err != nil {
		return nil, err
	}
	return decodeOwners(row)
}

// setOwners puts owners into force. Where they change the shard's own slots, nothing
// of the counters may be left to be cut.
func (m *Machine) setOwners(o Owners) error {
	own := o.OfShard(m.cfg.ID)
	if own != nil && (m.own == nil || m.own.First != own.First || m.own.Last != own.Last) {
		var err error
		if m.counters, err = counter.Open(m.counterConfig(own), m.cfg.Store); err != nil {
			return fmt.Errorf("counters: %w", err)
		}
		if m.own == nil {
			if m.marks, err = loadMarks(m.cfg.Store, own); err != nil {
				return err
			}
		}
		for s := own.First; m.own == nil && s <= own.Last; s++ {
			m.views.SetLastChange(s, m.pos)
		}
	}
	m.owners, m.own, m.ownersTold = o, own, false
	return nil
}

// readStreams returns the streams of a shard by peer.
func readStreams(r kv.Reader, id uint32) (map[uint32]*Stream, error) {
	all := map[uint32]*Stream{}
	load := func(family byte, set func(s *Stream, row []byte) error) error {
		it, err := r.NewIter(kv.PrefixSpan(AppendLocalKey(nil, id, family)))
		if err != nil {
			return err
		}
		defer it.Close()
		for ok := it.First(); ok; ok = it.Next() {
			v, err := it.Value()
			if err != nil {
				return err
			}
			k := it.Key()
			peer := binary.BigEndian.Uint32(k[len(k)-4:])
			if all[peer] == nil {
				all[peer] = &Stream{Peer: peer}
			}
			if err := set(all[peer], v); err != nil {
				return err
			}
		}
		return it.Error()
	}
	if err := load(localStreamIn, (*Stream).DecodeIncoming); err != nil {
		return nil, fmt.Errorf("incoming streams: %w", err)
	}
	if err := load(localStreamOut, (*Stream).DecodeOutgoing); err != nil {
		return nil, fmt.Errorf("outgoing streams: %w", err)
	}
	return all, readOutboxEnds(r, id, all)
}

// readOutboxEnds finds the last position given on each outgoing stream.
func readOutboxEnds(r kv.Reader, own uint32, streams map[uint32]*Stream) error {
	for id, s := range streams { // any order: each is read for itself
		it, err := r.NewIter(kv.Span{Lower: outboxKey(nil, own, id, 0), Upper: outboxKey(nil, own, id+1, 0)})
		if err != nil {
			return err
		}
		if it.Last() {
			k := it.Key()
			s.Last = max(s.Last, binary.BigEndian.Uint64(k[len(k)-8:]))
		}
		err = errors.Join(it.Error(), it.Close())
		if err != nil {
			return fmt.Errorf("outbox to %d: %w", id, err)
		}
	}
	return nil
}

// sortedStreams returns the streams by peer.
func (m *Machine) sortedStreams() []*stream {
	all := *m.streams.Load()
	out := make([]*stream, 0, len(all))
	for _, s := range all {
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b *stream) int { return cmp.Compare(a.Peer, b.Peer) })
	return out
}
