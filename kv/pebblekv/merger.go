package pebblekv

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// chainMagic is the prefix of a chain. If a key's value and merge operands fail to merge, they are
// stored together, unmerged, as a chain.
const chainMagic = "\xfdliana.unfolded\x01"

// escapeMagic is prepended to ordinary values that happen to start with chainMagic or escapeMagic, so that
// they are not misinterpreted. Such values can occur because clients control some stored bytes.
const escapeMagic = "\xfdliana.unfolded\x00"

// escape returns v as it must be stored. It prepends escapeMagic if v starts with a reserved prefix.
func escape(v []byte) []byte {
	if isChain(v) || isEscaped(v) {
		return append([]byte(escapeMagic), v...)
	}
	return v
}

func isEscaped(b []byte) bool { return hasPrefix(b, escapeMagic) }

// unescape reverses escape.
func unescape(b []byte) []byte {
	if isEscaped(b) {
		return b[len(escapeMagic):]
	}
	return b
}

// noMerger is the merger name of a store that was opened without a kv.Merger.
const noMerger = "liana.none"

func isChain(b []byte) bool { return hasPrefix(b, chainMagic) }

func hasPrefix(b []byte, magic string) bool {
	return len(b) >= len(magic) && string(b[:len(magic)]) == magic
}

// appendChain encodes entries that failed to merge as one value (a chain) and appends it to dst.
func appendChain(dst []byte, entries [][]byte) []byte {
	dst = append(dst, chainMagic...)
	for _, e := range entries {
		dst = wire.AppendBytes(dst, e)
	}
	return dst
}

// chainEntries decodes b, which appendChain encoded, and appends the entries to dst. They alias b.
func chainEntries(dst [][]byte, b []byte) ([][]byte, error) {
	d := wire.Decoder{Rest: b[len(chainMagic):]}
	for len(d.Rest) > 0 {
		dst = append(dst, d.Bytes())
	}
	return dst, d.Err
}

// mergeAdapter adapts a kv.Merger to Pebble, which does not distinguish values from operands.
type mergeAdapter struct {
	kv.Merger
	// onError is called if the entries of a key cannot be merged.
	onError func(key []byte, err error)
	pool    sync.Pool // of *valueMerger
}

// newMergeAdapter returns an adapter for m. If m is nil, the adapter rejects all operands.
func newMergeAdapter(m *kv.Merger, onError func(key []byte, err error)) *mergeAdapter {
	f := &mergeAdapter{onError: onError}
	if m != nil {
		f.Merger = *m
	} else {
		reject := func([]byte, [][]byte) ([]byte, error) {
			return nil, kv.Corruptionf("found a merge operand in a store that has no merger")
		}
		f.Merger = kv.Merger{
			Name:      noMerger,
			IsOperand: func([]byte) bool { return false },
			Fold:      func(key, _ []byte, ops [][]byte) ([]byte, error) { return reject(key, ops) },
			Combine:   reject,
		}
	}
	f.pool.New = func() any { return &valueMerger{f: f} }
	return f
}

func (a *mergeAdapter) pebble() *pebble.Merger {
	return &pebble.Merger{
		Name: a.Name,
		Merge: func(key, value []byte) (pebble.ValueMerger, error) {
			m := a.pool.Get().(*valueMerger)
			m.key = append(m.key[:0], key...)
			m.bytes, m.ends = append(m.bytes[:0], value...), append(m.ends[:0], len(value))
			m.newestFirst = false
			return m, nil
		},
	}
}

// fold merges a key's entries, given oldest first, into one full value or one merge operand. complete means
// that the key has no older entries, in which case the result is always a full value.
func (a *mergeAdapter) fold(key []byte, entries [][]byte, complete bool) ([]byte, error) {
	if slices.ContainsFunc(entries, isChain) {
		var err error
		if entries, err = expand(entries); err != nil {
			return nil, err
		}
	}

	// Find the newest entry that is a full value, not a merge operand. It supersedes all older
	// entries. Such a value can come from a Set or from a compaction that merged earlier operands.
	first := len(entries)
	for first > 0 && a.IsOperand(entries[first-1]) {
		first--
	}

	operands := entries[first:]
	switch {
	case len(operands) == 0:
		return entries[len(entries)-1], nil
	case first > 0:
		return a.foldOnto(key, entries[first-1], operands)
	case complete:
		return a.foldOnto(key, nil, operands)
	case len(operands) == 1:
		return operands[0], nil
	}

	combined, err := a.Combine(key, operands)
	if err == nil && !a.IsOperand(combined) {
		err = kv.Corruptionf("merger %s: Combine merged %d operands, but IsOperand rejects the result",
			a.Name, len(operands))
	}
	return combined, err
}

func (a *mergeAdapter) foldOnto(key, base []byte, operands [][]byte) ([]byte, error) {
	v, err := a.Fold(key, unescape(base), operands)
	if err == nil && (a.IsOperand(v) || isChain(v)) {
		err = kv.Corruptionf("merger %s: Fold applied %d merge operands, but did not return a fully merged value",
			a.Name, len(operands))
	}
	return v, err
}

// resolve converts the stored bytes b to the value that a read returns. If b holds entries that
// failed to merge earlier, resolve retries the merge. It also removes any escape prefix.
func (a *mergeAdapter) resolve(key, b []byte) ([]byte, error) {
	if !isChain(b) {
		return unescape(b), nil
	}
	v, err := a.fold(key, [][]byte{b}, true)
	if err != nil {
		return nil, fmt.Errorf("apply merge operands to key %x: %w", key, markCorruption(err))
	}
	return unescape(v), nil
}

// expand replaces each chain (an encoded list of entries that failed to merge) with its entries.
func expand(entries [][]byte) ([][]byte, error) {
	var all [][]byte
	for _, e := range entries {
		if !isChain(e) {
			all = append(all, e)
			continue
		}
		var err error
		if all, err = chainEntries(all, e); err != nil {
			return nil, err
		}
	}
	if len(all) == 0 {
		return nil, kv.Corruptionf("stored list of unmerged values and operands is empty")
	}
	return all, nil
}

// valueMerger collects the value and merge operands of one key. It copies them, because Pebble's
// buffers are valid only during each call. Close returns the valueMerger to a pool.
type valueMerger struct {
	f           *mergeAdapter
	key         []byte
	bytes       []byte // concatenated entries, in the order received
	ends        []int  // end offset of each entry within the bytes field
	newestFirst bool
	entries     [][]byte
}

var (
	_ pebble.ValueMerger = (*valueMerger)(nil)
	_ io.Closer          = (*valueMerger)(nil)
)

// MergeNewer implements pebble.ValueMerger.
func (m *valueMerger) MergeNewer(value []byte) error {
	m.bytes = append(m.bytes, value...)
	m.ends = append(m.ends, len(m.bytes))
	return nil
}

// MergeOlder implements pebble.ValueMerger.
func (m *valueMerger) MergeOlder(value []byte) error {
	m.newestFirst = true
	return m.MergeNewer(value)
}

// Finish implements pebble.ValueMerger. If the merge fails, Finish returns the unmerged entries
// encoded as one value, because an error would make Pebble retry the flush forever.
func (m *valueMerger) Finish(includesBase bool) ([]byte, io.Closer, error) {
	m.entries = m.entries[:0]
	from := 0
	for _, end := range m.ends {
		m.entries = append(m.entries, m.bytes[from:end:end])
		from = end
	}
	if m.newestFirst {
		slices.Reverse(m.entries)
	}
	v, err := m.f.fold(m.key, m.entries, includesBase)
	if err != nil {
		m.f.onError(m.key, err)
		return m.unfolded(), m, nil
	}
	return v, m, nil
}

// unfolded packs m.entries into one value, called a chain, without merging them. If an entry is
// itself a chain, it is replaced by its elements, unless any such chain is corrupt.
func (m *valueMerger) unfolded() []byte {
	entries, err := expand(m.entries)
	if err != nil {
		entries = m.entries
	}
	return appendChain(nil, entries)
}

// maxPooled bounds the memory, in bytes, that an idle valueMerger may keep.
const maxPooled = 256 << 10

// Close recycles m, which invalidates the result of Finish.
func (m *valueMerger) Close() error {
	clear(m.entries)
	if cap(m.bytes) <= maxPooled {
		m.f.pool.Put(m)
	}
	return nil
}

// validateMerger rejects incomplete mergers and names that Pebble's OPTIONS file cannot store.
func validateMerger(m *kv.Merger) error {
	if m.Name == "" || m.Name == noMerger || strings.ContainsAny(m.Name, "\n\r=[]") {
		return fmt.Errorf("pebblekv: invalid merger name %q", m.Name)
	}
	if m.IsOperand == nil || m.Fold == nil || m.Combine == nil {
		return fmt.Errorf("pebblekv: merger %s must set IsOperand, Fold and Combine", m.Name)
	}
	return nil
}
