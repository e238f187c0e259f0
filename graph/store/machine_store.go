package store

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// listSink writes the pages of one list into a batch, and notes them for the cache.
type listSink struct {
	m   *Machine
	b   kv.Batch
	key graph.ListKey
	buf [codec.HeadSize + codec.PageSuffix]byte
}

func (s *listSink) note(id edgelist.PageID, p *edgelist.Page) {
	s.m.keys = append(s.m.keys, pagecache.MakeKey(&s.key, id))
	s.m.written = append(s.m.written, p)
}

// Put implements edgelist.Sink.
func (s *listSink) Put(id edgelist.PageID, p *edgelist.Page, value []byte) error {
	s.note(id, p)
	return s.b.Set(codec.AppendPageKey(s.buf[:0], s.key, id), value)
}

// Merge implements edgelist.Sink.
func (s *listSink) Merge(id edgelist.PageID, p *edgelist.Page, operand []byte) error {
	s.note(id, p)
	return s.b.Merge(codec.AppendPageKey(s.buf[:0], s.key, id), operand)
}

// Remove implements edgelist.Sink.
func (s *listSink) Remove(id edgelist.PageID) error {
	s.note(id, nil)
	return s.b.Delete(codec.AppendPageKey(s.buf[:0], s.key, id))
}

// cutLocal writes the shard's own rows.
func (m *Machine) cutLocal(b kv.Batch) error {
	for _, t := range m.trims {
		span := kv.Span{Lower: codec.OutboxKey(nil, m.cfg.ID, t.To, 0), Upper: codec.OutboxKey(nil, m.cfg.ID, t.To, t.Pos+1)}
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
		if err := b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalSchema), m.schema.Encode()); err != nil {
			return err
		}
	}
	if err := m.cutBackfills(b); err != nil {
		return err
	}
	if m.ownersNew {
		if err := b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalOwners), codec.EncodeOwners(m.owners)); err != nil {
			return err
		}
	}
	if err := b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalTotals), m.totals.Encode()); err != nil {
		return err
	}
	return b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalMeta), encodeMeta(m.timeline, m.pos, m.changeFloor, &m.retained))
}

// encodeMeta writes what has no bounds of its change log as it always was.
func encodeMeta(timeline, pos, changeFloor uint64, r *codec.LogRetention) []byte {
	return codec.Meta{Timeline: timeline, Position: pos, ChangeFloor: changeFloor, ChangeBytes: r.Written}.Encode()
}

func (m *Machine) decodeMeta(b []byte) error {
	meta, err := codec.DecodeMeta(b)
	if err != nil {
		return err
	}
	m.timeline, m.pos, m.changeFloor, m.floorCut = meta.Timeline, meta.Position, meta.ChangeFloor, meta.ChangeFloor
	if err := m.loadRetained(meta.ChangeBytes); err != nil {
		return fmt.Errorf("retained changes: %w", err)
	}
	return nil
}

func (m *Machine) cutChangeFloor(b kv.Batch) error {
	if m.changeFloor == m.floorCut {
		return nil
	}
	m.floorCut = m.changeFloor
	return b.DeleteRange(kv.Span{Lower: codec.ChangeKey(nil, m.cfg.ID, 0), Upper: codec.ChangeKey(nil, m.cfg.ID, m.changeFloor+1)})
}

func (m *Machine) cutStream(b kv.Batch, s *stream) error {
	if s.outDirty {
		s.outDirty = false
		if err := b.Set(codec.StreamKey(nil, m.cfg.ID, codec.LocalStreamOut, s.Peer), s.Stream.EncodeOutgoing()); err != nil {
			return err
		}
	}
	if s.inDirty {
		s.inDirty = false
		return b.Set(codec.StreamKey(nil, m.cfg.ID, codec.LocalStreamIn, s.Peer), (&codec.Stream{Cursor: s.Cursor}).EncodeIncoming())
	}
	return nil
}

// load reads the machine's own rows. A store without them is an empty shard.
func (m *Machine) load() error {
	meta, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalMeta)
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
	row, err := m.cfg.Store.Get(nil, codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalTotals))
	if err != nil {
		return fmt.Errorf("totals: %w", err)
	}
	if m.totals, err = codec.DecodeTotals(row); err != nil {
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
	text, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalSchema)
	if text == nil || err != nil {
		return err
	}
	if m.schema, err = graph.DecodeSchema(text); err != nil {
		return kv.Corruptionf("%w", err)
	}
	return nil
}

// loadFamily reads which shards this one was one with, if any.
func (m *Machine) loadFamily() error {
	row, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalLineage)
	if row == nil || err != nil {
		return err
	}
	m.family, err = codec.DecodeLineage(row)
	return err
}

// loadBirth reads which shard this one was split off from, if any.
func (m *Machine) loadBirth() error {
	row, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalSplitOrigin)
	if row == nil || err != nil {
		return err
	}
	m.birth, err = codec.DecodeSplitOrigin(row)
	return err
}

// loadOwners reads who owns slots, and all that depends on which are the shard's own.
func (m *Machine) loadOwners() error {
	o, err := codec.ReadOwners(m.cfg.Store, m.cfg.ID)
	if o == nil || err != nil {
		return err
	}
	return m.setOwners(o)
}

// setOwners puts owners into force. Where they change the shard's own slots, nothing
// of the counters may be left to be cut.
func (m *Machine) setOwners(o graph.Owners) error {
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
