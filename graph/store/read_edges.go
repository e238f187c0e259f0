package store

import (
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

const (
	edgesPerCancelCheck = 512 // edges that a long read processes between checks of its context
	usualVariants       = 4   // variants of a list that a read can track on the stack
)

// ListEdges returns one page of a list, limited to q.PageSize edges and about graph.MaxPageBytes.
func (r *Reader) ListEdges(ctx context.Context, opts graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	from, err := r.meta.PageStart(&q)
	if err != nil {
		return graph.ListPage{}, err
	}

	var firstPage *graph.Token
	if from != nil {
		firstPage = from.Token
	}
	tx := r.newReadTxn(opts, firstPage)
	defer tx.close()

	page, more, err := tx.readPage(ctx, &q, from)
	if err != nil {
		return graph.ListPage{}, err
	}

	if page.Token, err = tx.finish(); err != nil {
		return graph.ListPage{}, err
	}
	if more {
		page.Next = r.meta.NextPageToken(&q, &page, firstPage)
	}
	return page, nil
}

// scanQuery converts an order and a time window to an edgelist.Query. It returns false if the window is empty.
func scanQuery(order graph.Order, window graph.Window) (edgelist.Query, bool) {
	q := edgelist.Query{Order: edgelist.ByTime, Descending: order == graph.NewestFirst || order == graph.IDDescending}
	if order == graph.IDAscending || order == graph.IDDescending {
		q.Order = edgelist.ByID
	}
	if !window.IsAll() {
		q.Since, q.Until = window.Since, window.Until
	}
	return q, window.Since != window.Until
}

// openVariants opens one list per neighbor type in neighborTypes for the vertex and edge type of key,
// all from the same view. It appends them to parts and returns their total length. If neighborTypes is
// empty, it opens only the list that key names. It applies withLabel to each list.
func (tx *readTxn) openVariants(
	ctx context.Context, parts []edgelist.Part, key graph.ListKey, neighborTypes []graph.VertexType, label string,
) (_ []edgelist.Part, total uint64, err error) {
	v, err := tx.vertexView(ctx, key.Vertex)
	if err != nil {
		return nil, 0, err
	}

	for i := range max(1, len(neighborTypes)) {
		var part edgelist.Part
		if len(neighborTypes) > 0 {
			part.Tag = uint16(neighborTypes[i])
			if key, err = tx.reader.meta.Schema().VariantList(key, neighborTypes[i]); err != nil {
				return nil, 0, errSchemaDiffers
			}
		}

		if part.List, err = v.List(key); err != nil {
			return nil, 0, err
		}
		if part.List, err = withLabel(part.List, label); err != nil {
			return nil, 0, v.ListError(err, key)
		}

		parts = append(parts, part)
		total += part.List.Count()
	}

	return parts, total, nil
}

// withLabel returns the edges of list that have a label, or all of them if label is empty.
func withLabel(list *edgelist.List, label string) (*edgelist.List, error) {
	if label == "" {
		return list, nil
	}
	return list.WithLabel(label)
}

// variantError passes err, which may be nil, to listError with the key of the merged list that has the given tag.
func (tx *readTxn) variantError(err error, key graph.ListKey, tag uint16) error {
	if err == nil {
		return nil
	}
	if variant, err := tx.reader.meta.Schema().VariantList(key, graph.VertexType(tag)); err == nil {
		key = variant
	}
	return tx.listError(err, key)
}

func (tx *readTxn) readPage(
	ctx context.Context, q *graph.ListQuery, from *graph.PageCursor,
) (page graph.ListPage, more bool, err error) {
	parts, total, err := tx.openVariants(ctx, make([]edgelist.Part, 0, usualVariants), q.List, q.NeighborTypes, q.Label)
	if err != nil {
		return page, false, err
	}

	scan, ok := scanQuery(q.Order, q.Window)
	if !ok {
		return page, false, nil
	}

	scan.Skip = q.Skip
	var fromType graph.VertexType
	if from != nil {
		scan.From = &edgelist.Key{Time: from.Time, ID: from.ID}
		fromType = from.NeighborType
	}

	b := pageBuilder{parts: parts, pageSize: q.PageSize, omitProps: q.OmitProps}
	b.page.Edges = make([]edgelist.Edge, 0, min(uint64(q.PageSize), total))
	if len(parts) > 1 {
		b.page.NeighborTypes = make([]graph.VertexType, 0, cap(b.page.Edges))
	}

	var hidden hiddenLists
	if q.IncludeHidden {
		if hidden, err = tx.openHidden(q.List, parts); err != nil {
			return page, false, err
		}
	}

	it := edgelist.Merge(hidden.appendParts(parts), scan, uint16(fromType))
	for it.Next() {
		if b.mayBeFull() {
			if tag, err := b.fetchProps(); err != nil {
				return page, false, tx.variantError(err, q.List, tag)
			}
			if more = b.isFull(); more {
				break
			}
		}
		b.add(hidden.decode(it.List(), it.Edge()), it.Tag())
	}
	if it.Err() != nil {
		if l := hidden.find(it.List()); l != nil {
			return page, false, tx.listError(it.Err(), l.key)
		}
	}
	if err := tx.variantError(it.Err(), q.List, it.Tag()); err != nil {
		return page, false, err
	}

	if tag, err := b.fetchProps(); err != nil {
		return page, false, tx.variantError(err, q.List, tag)
	}
	return b.page, more || b.truncated, nil
}

// ReadLists stores the result of reads[i] in runs[i]. It stops after graph.MaxRunEdges edges in
// total. The caller must repeat reads[i] if runs[i].Done is false.
func (r *Reader) ReadLists(
	ctx context.Context, opts graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	if err := graph.ValidateListReads(reads); err != nil {
		return nil, err
	}

	tx := r.newReadTxn(opts, nil)
	defer tx.close()

	schema := r.meta.Schema()
	budget := graph.MaxRunEdges
	for i := 0; i < len(reads) && budget > 0; i++ {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		key, err := resolveList(schema, reads[i].List)
		if err != nil {
			return nil, err
		}
		if err := tx.readRun(ctx, &runs[i], key, &reads[i], min(budget, reads[i].Limit)); err != nil {
			return nil, err
		}
		budget -= len(runs[i].Neighbors)
	}

	return tx.finish()
}

func (tx *readTxn) readRun(
	ctx context.Context, run *graph.ListRun, key graph.ListKey, q *graph.ListRead, limit int,
) error {
	parts, total, err := tx.openVariants(ctx, make([]edgelist.Part, 0, usualVariants), key, q.NeighborTypes, "")
	if err != nil {
		return err
	}

	*run = graph.ListRun{Done: true}
	scan, ok := scanQuery(q.Order, q.Window)
	if !ok {
		return nil
	}
	scan.From = q.From

	n := min(uint64(limit), total)
	run.Neighbors = make([]uint64, 0, n)
	run.Times = make([]int64, 0, n)
	if len(parts) > 1 {
		run.NeighborTypes = make([]graph.VertexType, 0, n)
	}

	it := edgelist.Merge(parts, scan, uint16(q.FromType))
	for it.Next() {
		if len(run.Neighbors) == limit {
			run.More = true
			break
		}
		if (len(run.Neighbors)+1)%edgesPerCancelCheck == 0 && ctx.Err() != nil {
			return ctx.Err()
		}

		e := it.Edge()
		run.Neighbors = append(run.Neighbors, e.Neighbor)
		run.Times = append(run.Times, e.Time)
		if len(parts) > 1 {
			run.NeighborTypes = append(run.NeighborTypes, graph.VertexType(it.Tag()))
		}
	}

	return tx.variantError(it.Err(), key, it.Tag())
}

// FindNeighbors sets found[i] to the subset of the neighbor IDs in neighbors that lists[i] contains.
// neighbors must be in ascending order.
func (r *Reader) FindNeighbors(
	ctx context.Context, opts graph.ReadOptions, lists []graph.ListKey, neighbors []uint64,
	found []graph.FoundNeighbors,
) (*graph.Token, error) {
	if err := graph.ValidateSearch(lists, neighbors); err != nil {
		return nil, err
	}
	return r.forEachList(ctx, opts, lists, func(i int, list *edgelist.List) error {
		return findNeighbors(ctx, &found[i], list, neighbors)
	})
}

func findNeighbors(ctx context.Context, found *graph.FoundNeighbors, list *edgelist.List, neighbors []uint64) error {
	if list.Count() == 0 {
		return ctx.Err()
	}

	finder := list.Finder()
	for i, neighbor := range neighbors {
		if i%edgesPerCancelCheck == 0 && ctx.Err() != nil {
			return ctx.Err()
		}

		t, ok, err := finder.Time(neighbor)
		if err != nil {
			return err
		}
		if ok {
			found.Indexes = append(found.Indexes, uint32(i))
			found.Times = append(found.Times, t)
		}
	}

	return nil
}
