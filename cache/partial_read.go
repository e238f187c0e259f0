package cache

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
)

// A LookupReader executes lookups, and returns a token for what it has read. The router's Lookup describes the
// arguments.
type LookupReader interface {
	Lookup(
		ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
}

// A PartialRead is a batch of lookups of which a cache serves some rows. It builds the token for those rows, and passes
// the others to the next tier. It reuses its memory from one batch to the next. The zero value is ready to use.
type PartialRead struct {
	// Columns has the same results as the batch, and each of its lookups has IDs.
	Columns []graph.Lookup
	// Done has an element for each result. The cache sets it when it has served the row.
	Done []bool

	joiner graph.RowJoiner
	seen   graph.Token // the positions of the rows that are done

	// These fields hold the request to the next tier.
	missingColumns []graph.Lookup
	missingIDs     []uint64
	missingResults []graph.LookupResult
}

// Start begins a batch in which no row is done. Clear must end it.
func (p *PartialRead) Start(lookups []graph.Lookup) {
	p.Columns = p.joiner.Join(lookups)
	p.Done = append(p.Done[:0], make([]bool, graph.CountRows(lookups))...)
}

// Clear ends a batch, and drops the references to it.
func (p *PartialRead) Clear() {
	p.joiner.Clear()
	p.seen = graph.Token{Seen: p.seen.Seen[:0]}

	clear(p.missingColumns)
	clear(p.missingResults)
	p.missingColumns, p.missingIDs, p.missingResults = p.missingColumns[:0], p.missingIDs[:0], p.missingResults[:0]
}

// Observe adds the position of a served row to the token. Like storage, it lets the token overflow as soon as the
// session would ignore its positions, as it does for a typical feed page. session may be nil.
func (p *PartialRead) Observe(session *graph.Token, slot graph.Slot, at graph.Position) {
	if p.seen.Overflow {
		return
	}

	p.seen.Observe(slot, at)
	if len(p.seen.Seen) > graph.SessionSlots && session != nil && len(session.Pending) == 0 {
		p.seen.Overflow = true
	}
}

// Token returns a token for the observed positions, or nil if there are none.
func (p *PartialRead) Token() *graph.Token {
	switch {
	case p.seen.Overflow:
		return &graph.Token{Overflow: true}
	case len(p.seen.Seen) == 0:
		return nil
	}
	return &graph.Token{Seen: slices.Clone(p.seen.Seen)}
}

// Finish reads the rows that are not done from next, in one call. It returns the token of the whole batch. lookups and
// results are those of the whole batch.
func (p *PartialRead) Finish(
	ctx context.Context, next LookupReader, ro graph.ReadOptions, lookups []graph.Lookup, w graph.Window,
	results []graph.LookupResult,
) (*graph.Token, error) {
	// If the cache has served no row, the next tier can write directly to the caller's results.
	if !slices.Contains(p.Done, true) {
		return next.Lookup(ctx, ro, lookups, w, results)
	}

	p.findMissingRows()
	if len(p.missingIDs) == 0 {
		return p.Token(), nil
	}

	p.missingResults = append(p.missingResults, make([]graph.LookupResult, len(p.missingIDs))...)
	token, err := next.Lookup(ctx, ro, p.missingColumns, w, p.missingResults)
	if err != nil {
		return nil, err
	}

	// The next tier returns the missing rows in their original order.
	missing := p.missingResults
	for i, done := range p.Done {
		if !done {
			results[i] = missing[0]
			missing = missing[1:]
		}
	}

	switch {
	case token == nil:
		return p.Token(), nil
	case p.seen.Overflow:
		token.Overflow = true // The positions of such a token are redundant.
	default:
		token.Merge(&p.seen)
	}
	return token, nil
}

// findMissingRows sets missingColumns to the columns of the batch without the rows that are done.
func (p *PartialRead) findMissingRows() {
	done := p.Done
	for _, column := range p.Columns {
		first := len(p.missingIDs)
		for i, id := range column.IDs {
			if !done[i] {
				p.missingIDs = append(p.missingIDs, id)
			}
		}
		done = done[len(column.IDs):]

		if len(p.missingIDs) > first {
			column.IDs = p.missingIDs[first:]
			p.missingColumns = append(p.missingColumns, column)
		}
	}
}
