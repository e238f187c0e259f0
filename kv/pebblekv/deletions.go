package pebblekv

import (
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
)

const (
	// flushDelay is the time from a range deletion to the decision whether to flush.
	flushDelay = 10 * time.Second
	// Range deletions justify a flush once they cover 1/deletedDivisor of the store or the size of a
	// memtable, but at least minDeletedBytes.
	deletedDivisor  = 16
	minDeletedBytes = 256 << 10
	// maxRangeDeletions justify a flush whatever they cover. Pebble sorts all range deletions of a
	// memtable again after each new one.
	maxRangeDeletions = 256
)

// deletions flushes a store after large range deletions, whose space cannot be freed before that.
//
// Pebble's FlushDelayDeleteRange would also flush after the small deletions that trim a log. Each
// tiny table would overlap the whole base level, so a few of them would cause that level to be rewritten.
type deletions struct {
	mu    sync.Mutex
	spans []kv.Span // deleted since the last call of flushIfLarge

	// These totals cover the deletions since flushIfLarge last flushed.
	count int
	bytes uint64
}

// rangesDeleted records the range deletions of a committed batch.
func (s *Store) rangesDeleted(spans []kv.Span) {
	d := &s.deletions
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.spans == nil {
		time.AfterFunc(flushDelay, s.flushIfLarge)
	}
	d.spans = append(d.spans, spans[:min(len(spans), maxRangeDeletions-len(d.spans))]...)
}

// flushIfLarge ignores errors. Either the store is closed, or Pebble reports the fault itself.
func (s *Store) flushIfLarge() {
	d := &s.deletions
	d.mu.Lock()
	spans := d.spans
	d.spans = nil
	d.mu.Unlock()

	var deleted uint64
	for _, span := range spans {
		n, _ := s.EstimateDiskUsage(span)
		deleted += n
	}
	total, _ := s.EstimateDiskUsage(kv.Span{})
	threshold := max(min(total/deletedDivisor, s.options.MemTableSize), minDeletedBytes)

	d.mu.Lock()
	d.count += len(spans)
	d.bytes += deleted
	large := d.count >= maxRangeDeletions || d.bytes >= threshold
	if large {
		d.count = 0
		d.bytes = 0
	}
	d.mu.Unlock()
	if large {
		_ = s.Flush()
	}
}
