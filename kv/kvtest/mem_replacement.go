package kvtest

import "github.com/lianadb/liana/kv"

// memReplacement implements kv.Replacement with a single batch.
type memReplacement struct {
	m         *Mem
	b         kv.Batch
	validator *kv.ReplacementValidator
}

// Replace implements kv.Store.
func (m *Mem) Replace(spans kv.SpanSet) (kv.Replacement, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return nil, kv.ErrClosed
	}
	r := &memReplacement{m: m, b: m.NewBatch(), validator: kv.NewReplacementValidator(spans)}
	for _, s := range spans.Spans() {
		if err := r.b.DeleteRange(s); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (r *memReplacement) Set(key, value []byte) error {
	if _, err := r.validator.CheckKey(key); err != nil {
		return err
	}
	return r.b.Set(key, value)
}

func (r *memReplacement) Commit(rows []kv.Row) error {
	if err := r.validator.CheckRows(rows); err != nil {
		return err
	}
	for _, row := range rows {
		if err := r.b.Set(row.Key, row.Value); err != nil {
			return err
		}
	}
	if err := r.b.Commit(kv.Sync); err != nil {
		return err
	}
	// Flush so that GetDurable sees the new content. This mimics Pebble, which replaces data by
	// ingesting SSTables that are already durable.
	return r.m.Flush()
}

func (r *memReplacement) Close() error { return r.b.Close() }

// Ingest implements kv.Store.
func (m *Mem) Ingest(rows []kv.Row) error {
	if err := kv.CheckAscending(rows); err != nil {
		return err
	}
	b := m.NewBatch()
	defer b.Close()
	for _, row := range rows {
		if err := b.Set(row.Key, row.Value); err != nil {
			return err
		}
	}
	return b.Commit(kv.NoSync)
}
