// Package bulk turns unsorted edges into the stored rows of their edge lists, for a bulk load. See
// graph.UploadPhase for the protocol that installs the rows.
//
// A [Builder] sorts the forward and the inverse copy of every edge on local disk, in the order of
// the storage keys. One pass over the result merges duplicates, builds each list bottom-up and
// divides the rows into parts. A part is the unit that is uploaded to a shard (see graph.UploadPart).
// The edges of a list that needs several pages are also sorted by time, for the list's second B+
// tree. The lists of each slot are followed by the expiry queue entries of their edges.
//
// The parts depend only on the input. An interrupted load can therefore resume by building them
// again and skipping those that the shards already have.
package bulk

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/extsort"
	"github.com/lianadb/liana/kv/wire"
)

// listVersion is the version of every loaded list. A later change sets the version to the change's
// position, which is always higher.
const listVersion = 1

// Config configures a Builder.
type Config struct {
	// PartBytes is the target size of a part. A part may exceed it by one page. It must be set.
	PartBytes int
	// KeepLast selects which of several edges between the same two vertices is kept: the last if it
	// is true, and otherwise the first. See Merge for the edge types that have other rules.
	KeepLast bool
	// OnLabelLimit is called during Build with the origin of each add that is skipped because its edge
	// has no room for its labels. An error ends the Build. It must be set if Add receives origins.
	OnLabelLimit func(origin []byte) error
	// TempDir is the directory for sorting. The default is the system's temporary directory.
	TempDir string
	// RunBytes is the amount of data that is sorted in memory at once. The default is 32 MiB.
	RunBytes int
	// Lists sets the page sizes. The default is edgelist.DefaultOptions.
	Lists edgelist.Options
}

// A Builder collects edges and builds their lists. It is not safe for concurrent use.
type Builder struct {
	cfg     Config
	sorter  *extsort.Sorter
	def     *graph.EdgeTypeDef // any variant of the edge type; they have the same options
	added   uint64
	untimed int64 // number of edges without a time
	digest  uint64
}

// NewBuilder returns an empty Builder. The caller must close it.
func NewBuilder(cfg Config) *Builder {
	cfg.RunBytes = cmp.Or(cfg.RunBytes, 32<<20)
	cfg.Lists = cmp.Or(cfg.Lists, edgelist.DefaultOptions())
	b := &Builder{cfg: cfg, sorter: extsort.New(cfg.TempDir, cfg.RunBytes)}
	b.hash(uint64(cfg.PartBytes), uint64(cfg.Lists.SplitEntries), uint64(cfg.Lists.MaxChildren),
		uint64(cfg.Lists.MaxPageBytes))
	if cfg.KeepLast {
		b.hash(1)
	}
	return b
}

// Close frees the temporary disk space.
func (b *Builder) Close() { b.sorter.Reset() }

func (b *Builder) hash(words ...uint64) {
	for _, w := range words {
		b.digest = graph.Mix64(b.digest + w + 1)
	}
}

// Digest returns a hash of the edges and of the settings that affect the parts.
func (b *Builder) Digest() uint64 { return b.digest }

// Add adds the edge that m describes, whose type is def. The mutation must have passed
// graph.Metadata.NormalizeMutations. The types of all edges must be variants of one edge type.
// The optional origin identifies the edge to Config.OnLabelLimit.
func (b *Builder) Add(def *graph.EdgeTypeDef, m *graph.Mutation, origin ...byte) error {
	if b.def == nil && def.TTL != 0 {
		b.hash(uint64(def.TTL))
	}
	b.def = def
	b.added++
	b.hash(uint64(def.ID), m.Src, m.Dst, uint64(m.Time))
	if len(m.Props) > 0 {
		b.hash(uint64(crc32.ChecksumIEEE(m.Props)))
	}

	time := m.Time
	// An edge without a time gets one in Build. Until then, store its arrival order as a negative
	// number, which cannot be confused with a valid time.
	if time == 0 {
		b.untimed++
		time = -b.untimed
	}

	r := extsort.Record{Key: sortKey(def.ForwardList(m.Src), m.Dst), Value: uint64(time), Data: m.Props}
	inverse := extsort.Record{Key: sortKey(def.InverseList(m.Dst), m.Src), Value: r.Value, Data: m.Props}
	if def.Labels == graph.ManyLabels { // Only one copy has the origin, so that it is reported once.
		r.Data = append(wire.AppendBytes(nil, origin), m.Props...)
		inverse.Data = append([]byte{0}, m.Props...)
	}

	if err := b.sorter.Add(r); err != nil {
		return err
	}
	return b.sorter.Add(inverse)
}

// sortKey returns a key that orders edges by the storage key of their list, and then by neighbor. The
// fields have these sizes in bits:
//
//	slot [12] | vertex type [16] | vertex ID [64] | edge type [28] | direction [8] | neighbor [64]
func sortKey(l graph.ListKey, neighbor uint64) extsort.Key {
	v := l.Vertex
	return extsort.Key{
		uint64(graph.SlotOf(v))<<52 | uint64(v.Type)<<36 | v.ID>>28,
		v.ID<<36 | uint64(l.Type)<<8 | uint64(l.Dir), neighbor,
	}
}

func listOf(k extsort.Key) graph.ListKey {
	v := graph.Vertex{Type: graph.VertexType(k[0] >> 36), ID: k[0]<<28 | k[1]>>36}
	return graph.ListKey{Vertex: v, Type: graph.EdgeType(k[1] >> 8), Dir: graph.Direction(k[1])}
}

// Build passes the parts of all shards to emit, in order, and returns the number of adds whose
// outcome is graph.Changed (see Merge). For a plain edge type, that is the number of distinct edges.
// emit may retain the part. Its argument done is the fraction of the work that is complete. shards
// must be sorted by slot and cover all slots. Build consumes the edges, so call it only once.
//
// Edges that were added without a time get times one microsecond apart, the last of which is now.
func (b *Builder) Build(
	shards []graph.ShardDescriptor, now int64, emit func(p graph.UploadPart, done float64) error,
) (uint64, error) {
	var read uint64
	parts := &partWriter{
		shards: shards,
		limit:  b.cfg.PartBytes,
		emit: func(p graph.UploadPart) error {
			p.Digest = b.digest
			return emit(p, float64(read)/float64(max(1, 2*b.added)))
		},
	}

	w := &listWriter{
		cfg:      &b.cfg,
		now:      now,
		timeBase: now - b.untimed,
		parts:    parts,
		pages:    edgelist.NewBuilder(b.cfg.Lists, parts.addPage),
		byTime:   extsort.New(b.cfg.TempDir, b.cfg.RunBytes),
		byLabel:  extsort.New(b.cfg.TempDir, b.cfg.RunBytes),
		def:      b.def,
		expiries: extsort.New(b.cfg.TempDir, b.cfg.RunBytes),
	}
	defer w.byTime.Reset()
	defer w.byLabel.Reset()
	defer w.expiries.Reset()

	err := b.sorter.Consume(func(r *extsort.Record) error {
		read++
		return w.add(r)
	})
	if err == nil && read > 0 {
		err = w.finishList(graph.NumSlots)
	}
	if err == nil {
		err = parts.advanceTo(graph.NumSlots)
	}
	return w.written / 2, err
}

// listWriter builds lists from sorted records.
type listWriter struct {
	cfg      *Config
	now      int64
	timeBase int64
	parts    *partWriter
	pages    *edgelist.Builder
	byTime   *extsort.Sorter // edges of the current list, or of one of its labels
	byLabel  *extsort.Sorter // one record for each label of each edge of the current list
	expiries *extsort.Sorter // keys of the current slot's expiry queue entries
	def      *graph.EdgeTypeDef
	buf      []byte

	// The latest edge is held back, because a duplicate may replace it.
	started bool
	key     extsort.Key
	edge    edgelist.Edge
	written uint64
}

func (w *listWriter) add(r *extsort.Record) (err error) {
	switch {
	case !w.started:
		w.started, err = true, w.parts.startList(listOf(r.Key))
	case r.Key[0] != w.key[0] || r.Key[1] != w.key[1]:
		if err = w.finishList(graph.SlotOf(listOf(r.Key).Vertex)); err == nil {
			err = w.parts.startList(listOf(r.Key))
		}
	case r.Key[2] != w.key[2]:
		err = w.writeEdge()
	default:
		return w.merge(r)
	}
	e, _ := w.decode(r)
	w.key = r.Key
	w.setEdge(e)
	return err
}

// decode returns the edge of a record as it would be stored, and the origin that was passed to Add.
func (w *listWriter) decode(r *extsort.Record) (e edgelist.Edge, origin []byte) {
	e = edgelist.Edge{Neighbor: r.Key[2], Time: int64(r.Value), Props: r.Data}
	if e.Time < 0 {
		e.Time = w.timeBase - e.Time
	}
	if w.def.Labels == graph.ManyLabels {
		origin, e.Props, _ = wire.CutBytes(r.Data)
	}
	e.Props = w.def.WithDefaultExpiry(e.Time, e.Props)
	return e, origin
}

// merge combines the edge that is held back with a duplicate.
func (w *listWriter) merge(r *extsort.Record) error {
	next, origin := w.decode(r)
	e, outcome := Merge(&w.def.EdgeOptions, w.edge, next, w.cfg.KeepLast, w.now)
	w.setEdge(e)
	if outcome == graph.Changed {
		w.written++
	} else if outcome == graph.RejectedLabels && len(origin) > 0 {
		return w.cfg.OnLabelLimit(origin)
	}
	return nil
}

// setEdge copies e to w.edge, and reuses the memory of the previous edge's Props.
func (w *listWriter) setEdge(e edgelist.Edge) {
	e.Props = append(w.edge.Props[:0], e.Props...)
	w.edge = e
}

func (w *listWriter) writeEdge() error {
	w.written++
	if len(w.edge.Props) == 0 { // The edge has no expiry and no labels.
		return w.addByID(w.pages, w.edge)
	}

	// The sort is stable, and entries with the same type and time arrive in key order.
	if x, ok := codec.ExpiryOf(w.def, w.parts.list, w.edge); ok {
		r := extsort.Record{Key: extsort.Key{uint64(x.List.Type), uint64(x.Time)}, Data: x.Key()}
		if err := w.expiries.Add(r); err != nil {
			return err
		}
	}

	for _, label := range edgelist.ParseAttributes(w.edge.Props).Labels {
		w.buf = append(binary.BigEndian.AppendUint64(w.buf[:0], uint64(w.edge.Time)), label...)
		r := extsort.Record{Key: edgelist.LabelHash(w.buf[8:]), Value: w.edge.Neighbor, Data: w.buf}
		if err := w.byLabel.Add(r); err != nil {
			return err
		}
	}

	return w.addByID(w.pages, w.edge)
}

func (w *listWriter) addByID(pages *edgelist.Builder, e edgelist.Edge) error {
	if err := pages.Add(e); err != nil {
		return err
	}
	return w.byTime.Add(extsort.Record{Key: extsort.Key{uint64(e.Time), e.Neighbor}, Data: e.Props})
}

// addByTime adds the edges that were passed to addByID again in time order, if they form a tree.
func (w *listWriter) addByTime(pages *edgelist.Builder) error {
	defer w.byTime.Reset()
	if !pages.IsTree() {
		return nil
	}
	return w.byTime.Each(func(r *extsort.Record) error {
		return pages.AddByTime(edgelist.Edge{Time: int64(r.Key[0]), Neighbor: r.Key[1], Props: r.Data})
	})
}

// addLabels builds the label index. The sort is stable, so each label's edges are in order of neighbor.
func (w *listWriter) addLabels() error {
	var pages *edgelist.Builder
	var hash extsort.Key
	finishLabel := func() error {
		if pages == nil {
			return nil
		}
		if err := w.addByTime(pages); err != nil {
			return err
		}
		return pages.Finish(0)
	}

	err := w.byLabel.Each(func(r *extsort.Record) (err error) {
		if pages == nil || r.Key != hash {
			if err := finishLabel(); err != nil {
				return err
			}
			if pages, err = w.pages.StartLabel(r.Data[8:]); err != nil {
				return err
			}
			hash = r.Key
		}
		return w.addByID(pages, edgelist.Edge{Neighbor: r.Value, Time: int64(binary.BigEndian.Uint64(r.Data))})
	})
	if err != nil {
		return err
	}
	return finishLabel()
}

// finishList writes the rest of the current list. next is the slot of the following list.
func (w *listWriter) finishList(next graph.Slot) error {
	err := w.writeEdge()
	if err == nil {
		err = w.addByTime(w.pages)
	}
	if err == nil && w.pages.IsTree() {
		err = w.addLabels()
	}
	if err != nil {
		return err
	}

	w.byLabel.Reset()
	if err := w.pages.Finish(listVersion); err != nil {
		return err
	}

	if next == graph.SlotOf(w.parts.list.Vertex) {
		return nil
	}
	defer w.expiries.Reset()
	return w.expiries.Each(func(r *extsort.Record) error { return w.parts.addExpiry(r.Data) })
}
