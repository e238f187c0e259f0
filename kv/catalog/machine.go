package catalog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/lianadb/liana/kv"
)

// Row key prefixes. The package documentation describes the layout.
const (
	rowPrefix = "\xff\xf1"

	rowHeader = rowPrefix + "m"
	rowNode   = rowPrefix + "n"
	rowShard  = rowPrefix + "s"
	rowSchema = rowPrefix + "y"
	rowKeys   = rowPrefix + "k"
)

// Machine is the catalog's state machine. It runs as shard CatalogShard.
type Machine struct {
	store   kv.Reader
	maps    *MapCache
	leading atomic.Bool

	// Only Apply, WriteBatch, Publish and Restore use the following fields. Those methods never run
	// concurrently, so no lock is needed.
	state       *state
	unpublished bool // state has changes that are not yet in the MapCache
	failure     error
}

// Result is the outcome of a command.
type Result struct {
	Version uint64 // map version after the command
	Changed bool   // false if the edit was rejected or had no effect
	Err     error  // the reason for a rejection
}

// NewMachine loads the catalog from store, which may be empty.
func NewMachine(store kv.Reader) (*Machine, error) {
	m := &Machine{store: store, maps: NewMapCache(nil)}
	if err := m.Restore(); err != nil {
		return nil, err
	}
	m.Publish(0)
	return m, nil
}

// MapCache returns the cache through which readers get this replica's latest cluster map.
func (m *Machine) MapCache() *MapCache { return m.maps }

// IsLeader reports whether this replica is the leader and has applied an entry of its own term.
func (m *Machine) IsLeader() bool { return m.leading.Load() }

// SetLeader implements kv.StateMachine.
func (m *Machine) SetLeader(leading bool) { m.leading.Store(leading) }

// Apply implements kv.StateMachine. Each result is a Result.
func (m *Machine) Apply(e kv.LogEntry) ([]any, error) {
	if m.failure != nil {
		return nil, m.failure
	}
	results := make([]any, len(e.Commands))
	for i, cmd := range e.Commands {
		expected, edit, err := DecodeCommand(cmd)
		if err != nil {
			m.failure = fmt.Errorf("catalog: entry %d, command %d: %w", e.Index, i, err)
			return nil, m.failure
		}
		changed, rejection := m.state.apply(expected, edit)
		m.unpublished = m.unpublished || changed
		results[i] = Result{Version: m.state.m.Version, Changed: changed, Err: rejection}
	}
	return results, nil
}

// WriteBatch implements kv.StateMachine.
func (m *Machine) WriteBatch(b kv.Batch) error {
	err := m.state.writeDirty(b)
	if err != nil {
		m.failure = fmt.Errorf("catalog: write batch: %w", err)
	}
	return m.failure
}

// Publish implements kv.StateMachine.
func (m *Machine) Publish(uint64) {
	if m.unpublished {
		m.unpublished = false
		m.maps.publish(m.state.snapshot())
	}
}

// Parts implements kv.StateMachine.
func (m *Machine) Parts() kv.SpanSet { return Parts() }

// Parts returns the key spans that hold the catalog's state.
func Parts() kv.SpanSet { return kv.SpanSet{Data: kv.PrefixSpan([]byte(rowPrefix))} }

// Restore implements kv.StateMachine: it reads the map from the store.
func (m *Machine) Restore() error {
	loaded, err := load(m.store)
	if err != nil {
		return err
	}
	m.state, m.failure = newState(*loaded), nil
	m.unpublished = loaded.Version > m.maps.Map().Version
	return nil
}

func nodeKey(id string) []byte  { return []byte(rowNode + id) }
func shardKey(id uint32) []byte { return binary.BigEndian.AppendUint32([]byte(rowShard), id) }

// writeDirty writes the rows that changed since the last call.
func (w *state) writeDirty(b kv.Batch) error {
	if !w.headerDirty {
		return nil
	}
	e := newEncoder(formatVersion)
	e.header(&w.m)
	if err := b.Set([]byte(rowHeader), e.b); err != nil {
		return err
	}
	if w.schemaDirty {
		if err := b.Set([]byte(rowSchema), append([]byte{formatVersion}, w.m.Schema...)); err != nil {
			return err
		}
	}
	if w.keysDirty {
		e := newEncoder(formatVersion)
		e.keys(&w.m)
		if err := b.Set([]byte(rowKeys), e.b); err != nil {
			return err
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.dirtyNodes)) {
		if err := w.writeNode(b, id); err != nil {
			return err
		}
	}
	if err := w.writeDirtyShards(b); err != nil {
		return err
	}
	w.headerDirty, w.schemaDirty, w.keysDirty = false, false, false
	clear(w.dirtyNodes)
	clear(w.dirtyShards)
	return nil
}

// writeNode writes the row of a node, or deletes it if the node is not in the map.
func (w *state) writeNode(b kv.Batch, id string) error {
	n := w.m.Node(id)
	if n == nil {
		return b.Delete(nodeKey(id))
	}
	e := newEncoder(formatVersion)
	e.node(n)
	return b.Set(nodeKey(id), e.b)
}

func (w *state) writeDirtyShards(b kv.Batch) error {
	ids := make([]uint32, 0, len(w.dirtyShards))
	for id := range w.dirtyShards {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		e := newEncoder(formatVersion)
		e.shard(w.shard(id))
		if err := b.Set(shardKey(id), e.b); err != nil {
			return err
		}
	}
	return nil
}

// load reads the cluster map from the store. It returns an uninitialized map if the store has no
// header row.
func load(r kv.Reader) (*Map, error) {
	head, err := r.Get(nil, []byte(rowHeader))
	if errors.Is(err, kv.ErrNotFound) {
		return &Map{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	d := newDecoder(head)
	m := d.header()
	if err := d.finish("header row"); err != nil {
		return nil, err
	}
	if m.Schema, err = loadSchema(r); err != nil {
		return nil, err
	}
	if err := m.loadRows(r); err != nil {
		return nil, err
	}
	slices.SortFunc(m.Shards, func(a, b Shard) int { return int(a.First) - int(b.First) })
	if err := m.Validate(); err != nil {
		return nil, corrupt(err)
	}
	return &m, nil
}

func loadSchema(r kv.Reader) ([]byte, error) {
	b, err := r.Get(nil, []byte(rowSchema))
	if err != nil {
		return nil, fmt.Errorf("catalog: schema: %w", err)
	}
	if len(b) == 0 || b[0] != formatVersion {
		return nil, corruptf("schema row of %d bytes has an unsupported format version", len(b))
	}
	return append([]byte(nil), b[1:]...), nil
}

// loadRows reads the rows of nodes and shards.
func (m *Map) loadRows(r kv.Reader) error {
	it, err := r.NewIter(kv.PrefixSpan([]byte(rowPrefix)))
	if err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = m.loadRow(it)
	}
	if err := errors.Join(err, it.Error(), it.Close()); err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	return nil
}

func (m *Map) loadRow(it kv.Iterator) error {
	b, err := it.Value()
	if err != nil {
		return err
	}
	key := string(it.Key())
	d := newDecoder(b)
	switch {
	case strings.HasPrefix(key, rowNode):
		n := d.node()
		d.require(key == string(nodeKey(n.ID)), "node ID in the stored row does not match the row's key")
		m.Nodes = append(m.Nodes, n)
	case strings.HasPrefix(key, rowShard):
		s := d.shard()
		d.require(key == string(shardKey(s.ID)), "shard ID in the stored row does not match the row's key")
		if s.ID == CatalogShard {
			m.Catalog = s
		} else {
			m.Shards = append(m.Shards, s)
		}
	case key == rowKeys:
		d.keys(m, 0)
	case key == rowHeader, key == rowSchema:
		return nil
	default:
		return corruptf("row %x: unknown kind", key)
	}
	return d.finish(fmt.Sprintf("row %x", key))
}
