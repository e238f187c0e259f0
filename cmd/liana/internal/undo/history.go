package undo

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// maxChangedEdges limits the memory of a history.
	maxChangedEdges = 10_000_000
	// watchStallTimeout is many times the interval of a watch's heartbeats.
	watchStallTimeout = time.Minute
)

// A history summarizes the changes of the selected edges in the live cluster.
type history struct {
	*Options
	mistake *Mistake
	schema  *graph.Schema
	edges   map[string]edgeHistory // by edgeKey
	// positions holds the last position that was applied in each slot. A watch can repeat changes, and it
	// overlaps with the archive.
	positions [graph.NumSlots]uint64
	watch     *lianav1.WatchRequest // nil until load is called
}

type edgeHistory struct {
	// version is the last version of the edge in the history, or nil if it has only deletes.
	version *lianav1.Edge
	// hit is true if the mistake has deleted the edge, and lost if that is also its last change.
	hit, lost bool
	// deletedByUser is true if the last change is any other delete.
	deletedByUser bool
}

// load reads the history of the given edge types up to now, or of all types if there are none. It fails unless
// the history reaches back to the mistake.
func (h *history) load(ctx context.Context, edgeTypes []string) (err error) {
	h.edges = make(map[string]edgeHistory)
	h.watch = &lianav1.WatchRequest{
		Start:         lianav1.WatchStart_OLDEST,
		UntilCaughtUp: true,
		Vertex:        h.mistake.Vertex,
		EdgeTypes:     edgeTypes,
		Kinds: []lianav1.ChangeKind{
			lianav1.ChangeKind_EDGE_ADDED, lianav1.ChangeKind_EDGE_DELETED, lianav1.ChangeKind_EDGE_UPDATED,
		},
	}

	h.watch.CompleteAfter, err = h.Archive(func(rows [][]byte) error {
		return changelog.EdgeRows(rows, h.mistake.after, func(rows [][]byte) error {
			return cli.Receive(ctx, watchStallTimeout, h.Changes.DecodeChanges,
				&lianav1.DecodeChangesRequest{Filter: h.watch, Rows: rows}, h.receive)
		})
	})
	if err != nil {
		return fmt.Errorf("nothing was recovered: %w", err)
	}

	err = h.catchUp(ctx)
	if cli.ErrorInfo(err).GetReason() == "CHANGES_TRIMMED" {
		return cli.Annotate(err, "nothing was recovered, because it is unknown what users have changed since the "+
			"archive ended at "+cli.FormatTime(h.watch.CompleteAfter))
	}
	return err
}

// edgeKey identifies an edge. A backup and a change may name the vertices of a symmetric edge in
// opposite orders.
func (h *history) edgeKey(e *lianav1.Edge) string {
	src, dst := cli.FormatVertex(e.GetSrc()), cli.FormatVertex(e.GetDst())
	if def, ok := h.schema.EdgeType(e.GetType()); ok && def.Symmetric && src > dst {
		src, dst = dst, src
	}
	return src + "\t" + e.GetType() + "\t" + dst // FormatVertex escapes tabs.
}

// apply adds a change. The changes of an edge must arrive in order.
func (h *history) apply(c *lianav1.Change) error {
	if c.Position <= h.positions[c.Slot] || c.CommitTime <= h.mistake.after {
		return nil
	}
	h.positions[c.Slot] = c.Position

	key := h.edgeKey(c.Edge)
	e := h.edges[key]
	deleted := c.Kind == lianav1.ChangeKind_EDGE_DELETED
	byJob := h.mistake.Kind != DeletedEdges
	e.lost = deleted && !c.Expired && !e.hit && c.ByJob == byJob && c.CommitTime <= h.mistake.until
	e.hit = e.hit || e.lost
	e.deletedByUser = deleted && !e.lost
	if !deleted {
		e.version = c.Edge
	}
	h.edges[key] = e

	if len(h.edges) > maxChangedEdges {
		return fmt.Errorf("more than %d of the affected edges have changed, which is too many for an undo; "+
			"use `liana restore --to-time` instead", maxChangedEdges)
	}
	return nil
}

func (h *history) receive(resp *lianav1.WatchResponse) error {
	for _, c := range resp.GetChanges() {
		if err := h.apply(c); err != nil {
			return err
		}
	}
	h.watch.ResumeToken = cmp.Or(resp.GetResumeToken(), h.watch.ResumeToken)
	return nil
}

// catchUp applies every change that the live cluster has acknowledged.
func (h *history) catchUp(ctx context.Context) error {
	if h.watch == nil {
		return nil
	}
	return cli.Receive(ctx, watchStallTimeout, h.Changes.Watch, h.watch, h.receive)
}
