package catalog

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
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
	err := m.state.writeChanges(b)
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
	m.state = &state{m: *loaded, written: loaded.Version}
	m.failure = nil
	m.unpublished = loaded.Version > m.maps.Map().Version
	return nil
}

// rowsOf splits a map, or a part of one, into the rows that store it.
func rowsOf(d Delta) map[string]*catalogv1.Map {
	p := d.Part.Proto()
	rows := map[string]*catalogv1.Map{rowHeader: p}
	if p.SettingsVersion > d.Base {
		rows[rowSchema] = &catalogv1.Map{Schema: p.Schema}
	}
	if p.KeysVersion > d.Base {
		rows[rowKeys] = &catalogv1.Map{KeysVersion: p.KeysVersion, Keys: p.Keys}
	}

	for i, n := range p.Nodes {
		rows[rowNode+n.Id] = &catalogv1.Map{Nodes: p.Nodes[i : i+1]}
	}
	for i, s := range p.Shards {
		rows[string(binary.BigEndian.AppendUint32([]byte(rowShard), s.Id))] = &catalogv1.Map{Shards: p.Shards[i : i+1]}
	}

	// The header row keeps only the fields that have no row of their own.
	p.Schema = nil
	p.KeysVersion = 0
	p.Keys = nil
	p.Nodes = nil
	p.Shards = nil
	return rows
}

// writeChanges writes the rows that changed since the last call.
func (w *state) writeChanges(b kv.Batch) error {
	if w.written == w.m.Version {
		return nil
	}

	d := w.m.Since(w.written)
	if d.Base == 0 { // The store may have rows of nodes that the map lacks.
		if err := b.DeleteRange(Parts().Data); err != nil {
			return err
		}
	}

	rows := rowsOf(d)
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		value, err := marshal(rows[key])
		if err == nil {
			err = b.Set([]byte(key), value)
		}
		if err != nil {
			return err
		}
	}

	w.written = w.m.Version
	return nil
}

// load reads the cluster map from the store. It returns an uninitialized map if there are no rows.
func load(r kv.Reader) (*Map, error) {
	rows, err := readRows(r)
	if err != nil {
		return &Map{}, err
	}
	if len(rows) == 0 {
		return &Map{}, nil
	}

	merged := &catalogv1.Map{}
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		proto.Merge(merged, rows[key])
	}

	// The catalog's own group has no slots and must come first.
	slices.SortFunc(merged.Shards, func(a, b *catalogv1.Shard) int {
		return cmp.Or(cmp.Compare(a.Last, b.Last), cmp.Compare(b.Id, a.Id))
	})

	m := mapFromProto(merged)
	if err := m.Validate(); err != nil {
		return nil, corrupt(err)
	}
	if !maps.EqualFunc(rows, rowsOf(m.Since(0)), func(a, b *catalogv1.Map) bool { return proto.Equal(a, b) }) {
		return nil, corruptf("a stored row is missing, has an unknown kind or does not match its key")
	}
	return &m, nil
}

func readRows(r kv.Reader) (map[string]*catalogv1.Map, error) {
	rows := map[string]*catalogv1.Map{}
	err := kv.ForEach(r, Parts().Data, func(key, value []byte) error {
		row := &catalogv1.Map{}
		if err := unmarshal(value, row); err != nil {
			return fmt.Errorf("row %x: %w", key, err)
		}
		rows[string(key)] = row
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	return rows, nil
}
