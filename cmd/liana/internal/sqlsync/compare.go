package sqlsync

import (
	"context"
	"fmt"
	"hash/maphash"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/kv/extsort"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// sortBytes is the size of the records that each sorter holds in memory at once.
	sortBytes = 16 << 20

	// A comparison may delete or reset allowedLosses rows, or one in lossDivisor if that is more. Beyond
	// alwaysAllowedLosses, it may not do so to most rows, which protects small tables.
	alwaysAllowedLosses = 10
	allowedLosses       = 100
	lossDivisor         = 100
)

// A comparison finds the keys whose rows differ from Liana. It queues them on disk, so that it can refuse to
// destroy much data before it has changed any.
type comparison struct {
	env     *cli.Env
	tables  *tables
	tempDir string
	// token is the consistency token of a watch that began before the comparison.
	token    string
	rejected func(error) error

	// These counters show the progress to another goroutine.
	edges, rows, differences, sent atomic.Uint64

	queue  *extsort.Sorter
	losses uint64 // rows that would be deleted, or have a count reset to 0
}

// run sends the keys that differ to out, in batches.
func (c *comparison) run(ctx context.Context, m mapping, trustLiana bool, out chan<- []key) error {
	c.queue = extsort.New(c.tempDir, sortBytes)
	defer c.queue.Reset()

	if err := m.compare(ctx, c); err != nil {
		return err
	}

	rows := c.rows.Load()
	allowed := max(min(max(allowedLosses, rows/lossDivisor), rows/2), alwaysAllowedLosses)
	if c.losses > allowed && !trustLiana {
		return fmt.Errorf("the comparison would delete %d of %d rows or reset their counts to 0, which is more than "+
			"1%%; check that this is the right cluster, and that every edge type and metric in --columns has been "+
			"imported; only then add --trust-liana",
			c.losses, rows)
	}

	batch := map[key]bool{} // Several rows may have the same key.
	flush := func() error {
		select {
		case out <- sortedKeys(batch):
			c.sent.Add(uint64(len(batch)))
			clear(batch)
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	err := c.queue.Consume(func(r *extsort.Record) error {
		batch[decodeKey(r.Data)] = true
		if len(batch) < batchKeys {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

func (c *comparison) progress() string {
	if sent := c.sent.Load(); sent > 0 {
		return fmt.Sprintf("corrected %d of %d differences", sent, c.differences.Load())
	}
	if c.rows.Load() == 0 && c.edges.Load() > 0 {
		return "read " + cli.Plural(c.edges.Load(), "edge")
	}
	return "read " + cli.Plural(c.rows.Load(), "row")
}

// scan passes all rows of the tables to fn. The calls are not concurrent.
func (c *comparison) scan(ctx context.Context, fn func(context.Context, []sqltable.Row) error) error {
	var mu sync.Mutex
	return c.tables.Scan(ctx, func(ctx context.Context, rows []sqltable.Row) error {
		mu.Lock()
		defer mu.Unlock()
		c.rows.Add(uint64(len(rows)))
		return fn(ctx, rows)
	})
}

// export passes all edges of a type to fn.
func (c *comparison) export(ctx context.Context, edgeType string, fn func(*lianav1.Edge) error) error {
	reader := export.Reader{
		Admin:        c.env.Admin(),
		StallTimeout: c.env.StallTimeout,
		Console:      cli.Console{Stderr: io.Discard, HideProgress: true},
	}
	_, err := reader.Edges(ctx, edgeType, func(e *lianav1.Edge) error {
		c.edges.Add(1)
		return fn(e)
	})
	return err
}

// report queues a key that differs. isLoss means that its rows would be deleted, or a count reset to 0.
func (c *comparison) report(k key, isLoss bool) error {
	c.differences.Add(1)
	if isLoss {
		c.losses++
	}
	return c.queue.Add(extsort.Record{Data: encodeKey(k)})
}

// reject reports a row that has no valid key.
func (c *comparison) reject(row sqltable.Row, reason error) error {
	return c.rejected(fmt.Errorf("the row %s is invalid: %w", c.tables.set.Describe(row.Position), reason))
}

// keySeparator is a byte that no UTF-8 text has.
const keySeparator = "\xff"

func encodeKey(k key) []byte { return []byte(strings.Join(k[:], keySeparator)) }

func decodeKey(data []byte) key { return key(strings.SplitN(string(data), keySeparator, len(key{}))) }

// These bits name the two sides of a join.
const (
	inLiana = 1 << iota
	inTable
)

// A join matches edges with rows by sorting them on disk. The sort key is a 128-bit hash of the key, followed
// by a 64-bit hash of the values.
type join struct {
	sorter *extsort.Sorter
	seeds  [2]maphash.Seed
}

func newJoin(tempDir string) *join {
	return &join{
		sorter: extsort.New(tempDir, sortBytes),
		seeds:  [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()},
	}
}

func (j *join) close() { j.sorter.Reset() }

func (j *join) add(side uint64, k key, values []string) error {
	data := encodeKey(k)
	hashes := extsort.Key{
		maphash.Bytes(j.seeds[0], data),
		maphash.Bytes(j.seeds[1], data),
		maphash.String(j.seeds[0], strings.Join(values, keySeparator)),
	}
	return j.sorter.Add(extsort.Record{Key: hashes, Value: side, Data: data})
}

// eachDifference calls fn for each key that only one side has, or whose records have different values.
func (j *join) eachDifference(ctx context.Context, fn func(k key, onlyInTable bool) error) error {
	// These variables describe the records of the current key.
	var (
		first        extsort.Key
		data         []byte
		sides        uint64
		valuesDiffer bool
	)
	finishKey := func() error {
		isEqual := sides == inLiana|inTable && !valuesDiffer
		if sides == 0 || isEqual {
			return ctx.Err()
		}
		return fn(decodeKey(data), sides == inTable)
	}

	err := j.sorter.Consume(func(r *extsort.Record) error {
		if sides == 0 || r.Key[0] != first[0] || r.Key[1] != first[1] {
			if err := finishKey(); err != nil {
				return err
			}
			first = r.Key
			data = append(data[:0], r.Data...)
			sides = 0
		}
		sides |= r.Value
		valuesDiffer = r.Key[2] != first[2] // The last record has the highest hash.
		return nil
	})
	if err != nil {
		return err
	}
	return finishKey()
}
