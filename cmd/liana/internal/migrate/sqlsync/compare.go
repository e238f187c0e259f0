package sqlsync

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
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

	// A comparison may lower the counts of a column by allowedDecrease in total, or by allowedDecreasePercent of
	// their sum if that is more. The margin covers counts that have drifted in the application.
	allowedDecrease        = 100
	allowedDecreasePercent = 10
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
	totals []columnTotals
	// withinLimits is true once the scan has ended without a refusal. After that, only run uses the queue.
	withinLimits bool
}

// columnTotals holds sums over the valid rows of a column. They are floating-point numbers, which cannot overflow.
type columnTotals struct {
	before, after float64
	// magnitude sums the absolute values of the old counts, and decrease sums what those would lose. An increase in
	// one row does not make up for a loss in another.
	magnitude, decrease float64
}

// newComparison returns a comparison whose queue the caller must reset after use.
func newComparison(s *session) *comparison {
	return &comparison{
		worker:  s.worker,
		tables:  s.tables,
		mapping: s.mapping,
		token:   s.readToken,
		queue:   extsort.New(s.config.TempDir, sortBytes),
		totals:  make([]columnTotals, len(s.mapping.columns)-1),
	}
}

// postpone queues the IDs of changed vertices as long as the comparison may still refuse to overwrite their rows.
// It returns the IDs that the caller must write itself.
func (c *comparison) postpone(ids []string) ([]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.withinLimits || c.config.TrustLiana {
		return ids, nil
	}

	for _, id := range ids {
		if err := c.queue.Add(extsort.Record{Data: []byte(id)}); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// checkLimits returns an error if the corrections would destroy much of a column.
func (c *comparison) checkLimits() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	var harms, totals []string
	rows := c.rows.Load()
	if c.losses > max(min(max(allowedLosses, rows/lossDivisor), rows/2), alwaysAllowedLosses) {
		harms = append(harms,
			fmt.Sprintf("reset a count to 0 in %d of %d rows, which is more than 1%%", c.losses, rows))
	}
	for i, t := range c.totals {
		name := c.mapping.columns[1+i].Name
		totals = append(totals,
			fmt.Sprintf("the total of %s is %.0f in MySQL and %.0f in Liana", name, t.before, t.after))
		if t.decrease > max(allowedDecrease, t.magnitude*allowedDecreasePercent/100) {
			harms = append(harms, fmt.Sprintf("remove more than %d%% of %s", allowedDecreasePercent, name))
		}
	}

	if len(harms) > 0 && !c.config.TrustLiana {
		return fmt.Errorf("no count was changed, because the comparison would %s\n  %s\n"+
			"check that this is the right cluster, and that the import of every edge type and metric in --columns "+
			"has finished\nto keep old totals, such as those of anonymous likes, add a new column and name it in "+
			"--columns instead; to overwrite them, add --trust-liana",
			strings.Join(harms, ", and "), strings.Join(totals, "\n  "))
	}
	c.withinLimits = true
	return nil
}

// run sends the IDs that differ, and those that were postponed, to out in batches.
func (c *comparison) run(ctx context.Context, out chan<- []string) error {
	if err := c.tables.Scan(ctx, c.comparePage); err != nil {
		return err
	}
	if err := c.checkLimits(); err != nil {
		return err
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
		if !isValid {
			continue
		}

		c.tally(row, want)
		if row.Holds(want) {
			continue
		}

		c.differences.Add(1)
		if err := c.queue.Add(extsort.Record{Data: row.Values[0]}); err != nil {
			return err
		}
	}
	return nil
}

// tally records what would be lost if the values replaced those of a row. It counts no loss for a counter whose
// weights have changed while this process ran, because the operator has confirmed that its old values are obsolete.
func (c *comparison) tally(row sqltable.Row, values []int64) {
	var isReset bool
	for i, value := range values {
		old, _ := strconv.ParseFloat(string(row.Values[1+i]), 64) // NULL counts as 0.
		t := &c.totals[i]
		t.before += old
		t.after += float64(value)
		if weights, ok := c.syncedWeights[i]; ok && weights != c.mapping.weights[i] {
			continue
		}

		t.magnitude += math.Abs(old)
		if old > 0 {
			t.decrease += max(old-float64(value), 0)
		} else if old < 0 {
			t.decrease += max(float64(value)-old, 0)
		}
		if value == 0 && old != 0 {
			isReset = true
		}
	}

	if isReset {
		c.losses++
	}
}

func (c *comparison) progress() string {
	if sent := c.sent.Load(); sent > 0 {
		return fmt.Sprintf("corrected %d of %d differences", sent, max(sent, c.differences.Load()))
	}
	return "read " + cli.Plural(c.rows.Load(), "row")
}
