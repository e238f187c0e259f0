// Package undo adds edges that were deleted by mistake back to a live cluster, without undoing what
// users have done since.
//
// The input is an export of the state before the mistake. The history of the same edges comes from the
// change logs of the live cluster, and from its change archive if the logs no longer reach back to the
// mistake. Without a complete history, [Import] writes nothing.
//
// A delete records only whether a job or a client made it. The caller says which of the two made the
// mistake, and in which period. The first such delete of an edge counts as the mistake's, and every
// other change as a user's. An edge is added if its last change is the mistake's delete, or if it is in
// the export and has no changes, as after the drop of a type or the deletion of a hidden vertex. The
// last version in the history takes precedence over the export, which recovers edges that were written
// between the export's time and their deletion. The import's own adds are changes too, so repeating it
// has no effect.
//
// An add never replaces an edge that a user has just created. But a user can add and delete an edge
// after the import has read the history and before it writes. The import therefore reads the history
// again after each batch, and deletes the edges that it has revived in this way.
//
// A type that resolves conflicts by time remembers the mistake's deletes, which defeat an add with
// the original time. Such an edge gets the time just after the mistake instead. It then wins against
// the mistake and loses against every later write, even a delete that found no edge.
package undo

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// batchSize keeps a request well below gRPC's limit of 4 MiB.
const batchSize = 1000

// Options configure an import.
type Options struct {
	Admin   lianav1.AdminClient
	Graph   lianav1.GraphClient
	Changes lianav1.ChangesClient
	Console cli.Console
	// Filter and EdgeType select the edges that the export contains. An empty EdgeType selects all types.
	Filter   export.Filter
	EdgeType string
	// The mistake's deletes were committed in the period (After, Until], in Unix microseconds.
	After, Until int64
	// ByClient says that a client made the mistake by deleting single edges. Otherwise a job made it.
	ByClient bool
	// Archive, if non-nil, passes the rows of the live cluster's change archive to visit, starting no later
	// than After. It returns the commit time up to which they are complete.
	Archive func(visit func(rows [][]byte) error) (end int64, err error)
	// DryRun counts the edges that the history allows, but writes nothing.
	DryRun bool
}

// Summary counts the edges of the export, and those that only the history has.
type Summary struct {
	Recovered uint64 `json:"recovered"`
	// Skipped edges still exist, have been changed by users or have expired.
	Skipped  uint64 `json:"skipped"`
	Rejected uint64 `json:"rejected"`
	// Retimed counts the edges that were written with a new time.
	Retimed uint64 `json:"retimed"`
}

type importer struct {
	history
	Summary
	batch []*lianav1.Edge
	bar   *cli.Progress
}

// Import recovers the edges of an export in JSON Lines. After an error, it is safe to call it again.
func Import(ctx context.Context, file io.Reader, opts Options) (Summary, error) {
	im := &importer{history: history{Options: &opts}, bar: opts.Console.NewProgress("edges")}
	defer im.bar.Clear()
	if err := im.load(ctx); err != nil {
		return im.Summary, err
	}
	if im.otherDeletes > 0 {
		opts.Console.Logf("%d other deletes in the period are not undone; "+
			"set --by-client only if a program made the mistake by deleting single edges", im.otherDeletes)
	}
	lines := bufio.NewScanner(file)
	for n := 1; lines.Scan(); n++ {
		e := new(lianav1.Edge)
		if protojson.Unmarshal(lines.Bytes(), e) != nil || e.Time == 0 {
			return im.Summary, fmt.Errorf("line %d is not an edge from `liana export edges --format jsonl`", n)
		}
		if !im.selects(e) { // Its history is unknown.
			return im.Summary, fmt.Errorf("line %d: %s is not among the selected edges; "+
				"use the same --vertex, --vertex-type and --type as for the export", n, formatEdge(e))
		}
		if err := im.add(ctx, e); err != nil {
			return im.Summary, err
		}
	}
	if err := cmp.Or(lines.Err(), im.flush(ctx)); err != nil {
		return im.Summary, err
	}
	for _, key := range slices.Collect(maps.Keys(im.edges)) {
		if e := im.edges[key]; e.lost && e.version != nil {
			if err := im.add(ctx, e.version); err != nil {
				return im.Summary, err
			}
		}
	}
	err := im.flush(ctx)
	return im.Summary, err
}

func formatEdge(e *lianav1.Edge) string {
	return cli.FormatVertex(e.GetSrc()) + " " + cli.Escape(e.GetType()) + " " + cli.FormatVertex(e.GetDst())
}

// add appends the version of e that the mistake deleted to the batch, unless the edge must stay as it is.
func (im *importer) add(ctx context.Context, e *lianav1.Edge) error {
	key := im.edgeKey(e)
	past, changed := im.edges[key]
	e = cmp.Or(past.version, e)
	if changed { // Do not add the edge twice, but keep the entry in case the file repeats it.
		im.edges[key] = edgeHistory{hit: true}
	}
	if changed && !past.lost || e.ExpireAt != 0 && e.ExpireAt <= time.Now().UnixMicro() {
		im.Skipped++
		return nil
	}
	def, ok := im.schema.EdgeType(e.Type)
	if ok {
		// The server would reject the whole batch.
		if i := def.IndexUnknownLabel(e.Labels, nil); i >= 0 {
			im.Rejected++
			im.Console.Logf("cannot ADD %s: %v", formatEdge(e), def.UnknownLabelError("labels", e.Labels[i]))
			return nil
		}
	}
	byTime := ok && def.ConflictWindow > 0
	if byTime && !changed && im.Filter.Vertex != nil && im.Until > im.After {
		// The delete of a hidden edge leaves a tombstone, but no change.
		resp, err := im.Graph.HasEdge(ctx, &lianav1.HasEdgeRequest{
			Src: e.Src, Type: e.Type, Dst: e.Dst,
			Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
		})
		if err != nil {
			return err
		}
		past.lost = !resp.Exists
	}
	if byTime && past.lost {
		e.Time = max(e.Time, im.Until) + 1
		im.Retimed++
	}
	if im.batch = append(im.batch, e); len(im.batch) < batchSize {
		return nil
	}
	return im.flush(ctx)
}

// flush writes the batch, and then deletes the edges of it that a user deleted just before.
func (im *importer) flush(ctx context.Context) error {
	batch := im.batch
	im.batch = nil
	if im.DryRun {
		im.Recovered += uint64(len(batch))
		return nil
	}
	added, err := im.write(ctx, lianav1.MutationOp_ADD, batch)
	if err != nil {
		return err
	}
	if err := im.catchUp(ctx); err != nil {
		return err
	}
	var revived []*lianav1.Edge
	for _, e := range added {
		key := im.edgeKey(e)
		if now := im.edges[key]; now.readded && now.version.Time == e.Time {
			im.Console.Logf("%s: a user deleted this edge during the import; deleting it again", formatEdge(e))
			revived = append(revived, &lianav1.Edge{Src: e.Src, Type: e.Type, Dst: e.Dst})
		} else if !now.deletedByUser {
			delete(im.edges, key) // Otherwise the history of a dropped type would grow with the file.
		}
	}
	deleted, err := im.write(ctx, lianav1.MutationOp_DELETE, revived)
	im.Recovered, im.Skipped = im.Recovered+uint64(len(added)-len(revived)), im.Skipped+uint64(len(deleted))
	im.bar.Update(im.Recovered+im.Skipped+im.Rejected, -1)
	return err
}

// write applies op to the edges and returns those that it changed. It counts the others.
func (im *importer) write(
	ctx context.Context, op lianav1.MutationOp, edges []*lianav1.Edge,
) (changed []*lianav1.Edge, err error) {
	if len(edges) == 0 {
		return nil, nil
	}
	request := &lianav1.MutateEdgesRequest{Allow1970: true, AllowOld: true}
	for _, e := range edges {
		request.Mutations = append(request.Mutations, &lianav1.Mutation{
			Op: op, Type: e.Type, SrcType: e.Src.GetType(), SrcId: e.Src.GetId(), DstType: e.Dst.GetType(),
			DstId: e.Dst.GetId(), Time: e.Time, Properties: e.Properties, Labels: e.Labels, ExpireAt: e.ExpireAt,
		})
	}
	resp, err := im.Graph.MutateEdges(ctx, request)
	for _, failure := range resp.GetErrors() {
		if resp.Outcomes[failure.Index] != lianav1.Outcome_INVERSE_PENDING {
			im.Rejected++
			im.Console.Logf("cannot %s %s: %s", op, formatEdge(edges[failure.Index]), failure.Message)
		}
	}
	for i, outcome := range resp.GetOutcomes() {
		switch outcome {
		case lianav1.Outcome_CHANGED, lianav1.Outcome_INVERSE_PENDING:
			changed = append(changed, edges[i])
		case lianav1.Outcome_UNCHANGED:
			im.Skipped++
		}
	}
	return changed, err
}
