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
	schema *graph.Schema
	edges  map[string]edgeHistory // by edgeKey
	// positions holds the last position that was applied in each slot. A watch can repeat changes, and it
	// overlaps with the archive.
	positions [graph.NumSlots]uint64
	watch     *lianav1.WatchRequest
	// otherDeletes counts the deletes in the period of the mistake that are not part of it.
	otherDeletes int
}

type edgeHistory struct {
	// version is the last version of the edge in the history, or nil if it has only deletes.
	version *lianav1.Edge
	// hit is true if the mistake has deleted the edge, and lost if that is also its last change.
	hit, lost bool
	// deletedByUser is true if the last change is any other delete, and readded if it follows such a delete.
	deletedByUser, readded bool
}

// load reads the history up to now. It fails unless the history reaches back to the mistake.
func (h *history) load(ctx context.Context) (err error) {
	if h.schema, err = cli.FetchSchema(ctx, h.Admin); err != nil {
		return err
	}
	if err := cli.CheckClock(ctx, h.Admin); err != nil {
		return err
	}
	h.edges = make(map[string]edgeHistory)
	h.watch = &lianav1.WatchRequest{
		Start: lianav1.WatchStart_OLDEST, CompleteAfter: h.After, UntilCaughtUp: true,
		Vertex: h.Filter.Vertex, VertexTypes: h.Filter.VertexTypes, Kinds: []lianav1.ChangeKind{
			lianav1.ChangeKind_EDGE_ADDED, lianav1.ChangeKind_EDGE_DELETED, lianav1.ChangeKind_EDGE_UPDATED,
		},
	}
	if h.EdgeType != "" {
		if _, ok := h.schema.EdgeType(h.EdgeType); !ok {
			return cli.Usagef("--type: the schema has no edge type %q; if it was dropped, add it again first",
				h.EdgeType)
		}
		h.watch.EdgeTypes = []string{h.EdgeType}
	}
	if h.Archive != nil {
		h.watch.CompleteAfter, err = h.Archive(func(rows [][]byte) error {
			return changelog.EdgeRows(rows, h.After, func(rows [][]byte) error {
				return cli.Receive(ctx, watchStallTimeout, h.Changes.DecodeChanges,
					&lianav1.DecodeChangesRequest{Filter: h.watch, Rows: rows}, h.receive)
			})
		})
		if err != nil {
			return fmt.Errorf("--archive: nothing was imported: %w", err)
		}
	}
	if err = h.catchUp(ctx); cli.ErrorInfo(err).GetReason() == "CHANGES_TRIMMED" {
		return cli.Annotate(err, "nothing was imported, because it is unknown what users have changed since the "+
			"mistake; use --archive with a change archive that is up to date")
	}
	return err
}

func (h *history) selects(e *lianav1.Edge) bool {
	return h.Filter.Matches(e.GetSrc(), e.GetDst()) && (h.EdgeType == "" || e.GetType() == h.EdgeType)
}

// edgeKey identifies an edge. An export and a change may name the vertices of a symmetric edge in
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
	if c.Position <= h.positions[c.Slot] {
		return nil
	}
	h.positions[c.Slot] = c.Position
	key := h.edgeKey(c.Edge)
	e := h.edges[key]
	deleted := c.Kind == lianav1.ChangeKind_EDGE_DELETED
	if c.ByJob && c.CommitTime <= h.After {
		// The job may have only hidden the edge. If it deleted the edge, the export does not have it.
		delete(h.edges, key)
		return nil
	}
	inPeriod := deleted && !c.Expired && c.CommitTime > h.After && c.CommitTime <= h.Until
	if e.lost = inPeriod && !e.hit && c.ByJob != h.ByClient; inPeriod && !e.lost {
		h.otherDeletes++
	}
	e.readded, e.deletedByUser = e.deletedByUser && !deleted, deleted && !e.lost
	if e.hit = e.hit || e.lost; !deleted {
		e.version = c.Edge
	}
	if h.edges[key] = e; len(h.edges) > maxChangedEdges {
		return fmt.Errorf("more than %d of the selected edges have changed; recover one edge type or vertex at a time",
			maxChangedEdges)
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
	return cli.Receive(ctx, watchStallTimeout, h.Changes.Watch, h.watch, h.receive)
}
