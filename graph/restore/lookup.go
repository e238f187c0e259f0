package restore

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// A ScanFunc calls fn in key order with the rows in span of one shard of a backup. The rows must stay unchanged
// after the call. A ScanFunc must be safe for concurrent use.
type ScanFunc func(ctx context.Context, shard uint32, span kv.Span, fn func(key, value []byte) error) error

// A Lookup reads the data of single vertices from a backup, without loading the backup. It is safe for
// concurrent use.
type Lookup struct {
	// Schema is that of the cluster at the time of the backup.
	Schema *graph.Schema

	scan   ScanFunc
	shards [graph.NumSlots]*Shard
	// undelivered holds the inverse edges that have a record in an outbox, and so may be out of date.
	undelivered map[listEntry]bool
}

type listEntry struct {
	list     graph.ListKey
	neighbor uint64
}

// NewLookup reads the metadata and the outboxes of a backup's shards.
func NewLookup(ctx context.Context, shards []Shard, scan ScanFunc) (*Lookup, error) {
	l := &Lookup{scan: scan, undelivered: map[listEntry]bool{}}
	for i := range shards {
		s := &shards[i]
		for slot := s.First; slot <= s.Last && slot < graph.NumSlots; slot++ {
			l.shards[slot] = s
		}
		if err := l.readOutbox(ctx, s.ID); err != nil {
			return nil, fmt.Errorf("shard %d: %w", s.ID, err)
		}
	}
	for slot, s := range l.shards {
		if s == nil {
			return nil, kv.Corruptionf("backup: no shard has slot %d", slot)
		}
	}

	id := shards[0].ID // All shards of a backup have the same schema.
	row, err := l.get(ctx, id, codec.AppendLocalKey(nil, id, codec.LocalSchema))
	if err != nil {
		return nil, err
	}
	if l.Schema, err = graph.DecodeSchema(row); err != nil {
		return nil, kv.Corruptionf("%w", err)
	}
	return l, nil
}

func (l *Lookup) readOutbox(ctx context.Context, shard uint32) error {
	add := func(rec *codec.Record) { l.undelivered[listEntry{rec.List, rec.Neighbor}] = true }
	prefix := codec.AppendLocalKey(nil, shard, codec.LocalOutbox)
	shared := binary.BigEndian.AppendUint32(bytes.Clone(prefix), codec.SharedOutbox)

	return l.scan(ctx, shard, kv.PrefixSpan(prefix), func(key, row []byte) error {
		parts := [][]byte{row}
		if bytes.HasPrefix(key, shared) {
			parts = nil
			err := codec.ForEachOutboxRow(row, func(r codec.OutboxRow) { parts = append(parts, r.Records) })
			if err != nil {
				return err
			}
		}

		for _, part := range parts {
			if err := codec.ForEachRecordAfter(0, part, add); err != nil {
				return err
			}
		}
		return nil
	})
}

// ShardOf returns the shard of the backup that has a slot.
func (l *Lookup) ShardOf(slot graph.Slot) *Shard { return l.shards[slot] }

// get returns nil if the row does not exist.
func (l *Lookup) get(ctx context.Context, shard uint32, key []byte) (row []byte, err error) {
	span := kv.Span{Lower: key, Upper: append(bytes.Clone(key), 0)}
	err = l.scan(ctx, shard, span, func(_, value []byte) error {
		row = value
		return nil
	})
	return row, err
}

func (l *Lookup) getOfVertex(ctx context.Context, v graph.Vertex, key []byte) ([]byte, error) {
	return l.get(ctx, l.shards[graph.SlotOf(v)].ID, key)
}

// StringID returns the string ID of v, or "" if it has none.
func (l *Lookup) StringID(ctx context.Context, v graph.Vertex) (string, error) {
	row, err := l.getOfVertex(ctx, v, codec.StringIDKey(v))
	return codec.StringIDRow(row).Text(), err
}

// Job returns the state of v's job.
func (l *Lookup) Job(ctx context.Context, v graph.Vertex) (*Job, error) {
	row, err := l.getOfVertex(ctx, v, codec.MarkKey(nil, v))
	if err != nil {
		return nil, err
	}
	return decodeJob(v, row)
}

// ReadProps sets the Props of edges that start or end at v. It reads the lists of v, and that of the other vertex
// only if v's copy of an edge is hidden or may be out of date. It fails if the backup lacks an edge, or has it with
// another Time.
func (l *Lookup) ReadProps(ctx context.Context, v graph.Vertex, edges []*Edge) error {
	lists := listReader{lookup: l, open: map[graph.ListKey]*edgelist.List{}}
	for _, e := range edges {
		forward := listEntry{e.Type.ForwardList(e.Src), e.Dst}
		inverse := listEntry{e.Type.InverseList(e.Dst), e.Src}
		copies := []listEntry{inverse, forward, {forward.list.WithDir(graph.HiddenOut), e.Dst}}
		if forward.list.Vertex == v || l.undelivered[inverse] {
			copies = copies[1:]
		}

		if err := lists.readProps(ctx, e, copies); err != nil {
			return err
		}
	}
	return nil
}

// A listReader keeps the lists that it has opened, with their pages.
type listReader struct {
	lookup *Lookup
	open   map[graph.ListKey]*edgelist.List
}

// readProps takes the Props of e from the first of the copies that exists.
func (r *listReader) readProps(ctx context.Context, e *Edge, copies []listEntry) error {
	for _, c := range copies {
		list, err := r.list(ctx, c.list)
		if err != nil {
			return err
		}
		stored, found, err := list.Get(c.neighbor)
		if err != nil {
			return err
		}

		if found && stored.Time == e.Time {
			e.Props = bytes.Clone(codec.DecodeEdge(c.list.Dir, stored).Props)
			return nil
		}
	}
	return kv.Corruptionf("backup: list %v lacks the edge to %d with the time %d",
		e.Type.ForwardList(e.Src), e.Dst, e.Time)
}

func (r *listReader) list(ctx context.Context, key graph.ListKey) (*edgelist.List, error) {
	if list, ok := r.open[key]; ok {
		return list, nil
	}

	list, err := edgelist.Open(&pageSource{
		pages: map[edgelist.PageID]*edgelist.Page{},
		read: func(id edgelist.PageID) ([]byte, error) {
			return r.lookup.getOfVertex(ctx, key.Vertex, codec.AppendPageKey(nil, key, id))
		},
	})
	if err != nil {
		return nil, err
	}
	r.open[key] = list
	return list, nil
}

// A pageSource decodes each page of a list once.
type pageSource struct {
	pages map[edgelist.PageID]*edgelist.Page
	read  func(edgelist.PageID) ([]byte, error)
}

// Page implements edgelist.Source.
func (s *pageSource) Page(id edgelist.PageID) (*edgelist.Page, error) {
	if page, ok := s.pages[id]; ok {
		return page, nil
	}

	row, err := s.read(id)
	if err != nil {
		return nil, err
	}
	if row == nil {
		return nil, nil
	}

	page, err := edgelist.DecodePage(bytes.Clone(row))
	if err != nil {
		return nil, err
	}
	s.pages[id] = page
	return page, nil
}
