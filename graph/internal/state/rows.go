package state

import (
	"errors"

	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// shardRows provides access to the rows whose keys are prefixed by a shard's ID instead of by a slot.
type shardRows struct {
	store kv.Store
	shard uint32
}

func (r shardRows) key(family byte) []byte { return codec.AppendLocalKey(nil, r.shard, family) }

func (r shardRows) row(family byte, value []byte) kv.Row {
	return kv.Row{Key: r.key(family), Value: value}
}

// scan calls fn with an iterator that is positioned at each row of span in turn.
func (r shardRows) scan(span kv.Span, fn func(it kv.Iterator) error) error {
	it, err := r.store.NewIter(span)
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = fn(it)
	}
	return errors.Join(err, it.Error(), it.Close())
}

// loadRow decodes a shard-local row, such as codec.LocalMeta, into dst. A missing row leaves dst unchanged.
func loadRow[T any](r shardRows, family byte, dst *T, decode func([]byte) (T, error)) error {
	value, err := codec.ReadLocal(r.store, r.shard, family)
	if err != nil {
		return err
	}
	if value == nil {
		return nil
	}

	if *dst, err = decode(value); err != nil && !errors.Is(err, kv.ErrCorruption) {
		return kv.Corruptionf("%w", err)
	}
	return err
}

func setRows(b kv.Batch, rows []kv.Row) error {
	for _, r := range rows {
		if err := b.Set(r.Key, r.Value); err != nil {
			return err
		}
	}
	return nil
}

// reset empties a slice for reuse and releases what its elements refer to.
func reset[T any](s *[]T) {
	clear(*s)
	*s = (*s)[:0]
}
