package sqlsync

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/kv/extsort"
)

const (
	// sortBytes is the size of the records that the queue holds in memory at once.
	sortBytes = 16 << 20

	// A comparison may reset the counts of allowedLosses rows, or of one in lossDivisor if that is more.
	// Beyond alwaysAllowedLosses, it may not do so to most rows, which protects small tables.
	alwaysAllowedLosses = 10
	allowedLosses       = 100
	lossDivisor         = 100
)

// A comparison finds the vertices whose rows differ from Liana. It queues their IDs on disk, so that it can refuse
// to destroy much data before it has changed any.
type comparison struct {
	*worker
	tables  *tables
	mapping *mapping

	// These counters show the progress to another goroutine.
	rows, differences, sent atomic.Uint64

	// mu guards the remaining fields while the databases are scanned concurrently.
	mu sync.Mutex
	// token is the consistency token of a watch that began before the comparison.
	token  string
	queue  *extsort.Sorter
	losses uint64 // rows that would have a count reset to 0
}

// run sends the IDs that differ to out, in batches.
func (c *comparison) run(ctx context.Context, out chan<- []string) error {
	c.queue = extsort.New(c.config.TempDir, sortBytes)
	defer c.queue.Reset()

	if err := c.tables.Scan(ctx, c.comparePage); err != nil {
		return err
	}

	rows := c.rows.Load()
	allowed := max(min(max(allowedLosses, rows/lossDivisor), rows/2), alwaysAllowedLosses)
	if c.losses > allowed && !c.config.TrustLiana {
		return fmt.Errorf("the comparison would reset a count to 0 in %d of %d rows, which is more than 1%%; "+
			"check that this is the right cluster, and that the import of every edge type and metric in --columns "+
			"has finished; only then add --trust-liana", c.losses, rows)
	}

	batch := map[string]bool{} // Several rows may have the same ID.
	flush := func() error {
		select {
		case out <- slices.Sorted(maps.Keys(batch)):
			c.sent.Add(uint64(len(batch)))
			clear(batch)
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	err := c.queue.Consume(func(r *extsort.Record) error {
		batch[string(r.Data)] = true
		if len(batch) < batchVertices {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// comparePage looks up the vertex of each row. An export would lack the vertices whose counts should be 0.
func (c *comparison) comparePage(ctx context.Context, rows []sqltable.Row) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rows.Add(uint64(len(rows)))

	ids := map[string]bool{}
	for _, row := range rows {
		id := string(row.Values[0])
		if err := c.mapping.checkID(id); err != nil {
			err = fmt.Errorf("the row %s is invalid: %w", c.tables.set.Describe(row.Position), err)
			if err := c.reject(err); err != nil {
				return err
			}
			continue
		}
		ids[id] = true
	}

	values, token, err := c.mapping.read(ctx, c.env.Graph(), slices.Collect(maps.Keys(ids)), c.token)
	if err != nil {
		return err
	}
	c.token = token

	for _, row := range rows {
		want, isValid := values[string(row.Values[0])]
		if !isValid || row.Holds(want) {
			continue
		}

		c.differences.Add(1)
		if c.resetsCount(row, want) {
			c.losses++
		}
		if err := c.queue.Add(extsort.Record{Data: row.Values[0]}); err != nil {
			return err
		}
	}
	return nil
}

// resetsCount reports whether the values would replace a count with 0. It ignores a counter whose weights
// have changed while this process ran, because the operator has confirmed that its old values are obsolete.
func (c *comparison) resetsCount(row sqltable.Row, values []int64) bool {
	for i, value := range values {
		if old, ok := c.syncedWeights[i]; ok && old != c.mapping.weights[i] {
			continue
		}
		if old := string(row.Values[1+i]); value == 0 && old != "0" && old != "" {
			return true
		}
	}
	return false
}

func (c *comparison) progress() string {
	if sent := c.sent.Load(); sent > 0 {
		return fmt.Sprintf("corrected %d of %d differences", sent, c.differences.Load())
	}
	return "read " + cli.Plural(c.rows.Load(), "row")
}
