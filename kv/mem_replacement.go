package kv

// memReplacement implements Replacement with a single batch.
type memReplacement struct {
	m         *Mem
	b         Batch
	validator *ReplacementValidator
}

// Replace implements Store.
func (m *Mem) Replace(spans SpanSet) (Replacement, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return nil, ErrClosed
	}
	r := &memReplacement{m: m, b: m.NewBatch(), validator: NewReplacementValidator(spans)}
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

func (r *memReplacement) Commit(rows []Row) error {
	if err := r.validator.CheckRows(rows); err != nil {
		return err
	}
	for _, row := range rows {
		if err := r.b.Set(row.Key, row.Value); err != nil {
			return err
		}
	}
	if err := r.b.Commit(Sync); err != nil {
		return err
	}
	// Flush so that GetDurable sees the new content. This mimics Pebble, which replaces data by
	// ingesting SSTables that are already durable.
	return r.m.Flush()
}

func (r *memReplacement) Close() error { return r.b.Close() }

// Ingest implements Store.
func (m *Mem) Ingest(rows []Row) error {
	if err := CheckAscending(rows); err != nil {
		return err
	}
	b := m.NewBatch()
	defer b.Close()
	for _, row := range rows {
		if err := b.Set(row.Key, row.Value); err != nil {
			return err
		}
	}
	return b.Commit(NoSync)
}
