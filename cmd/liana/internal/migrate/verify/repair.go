package verify

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/shellword"
)

// A repair runs beside an application that writes each edge to the source, and then to Liana. Such a write can fall
// between the reads of a repair and its own write, which would then undo it. Two rules prevent that:
//
//  1. The cluster rejects the repair of an edge that has changed since before the reads.
//  2. A write that changes nothing in Liana, such as the deletion of a missing edge, escapes the first rule. The
//     repair therefore reads both sides again after each of its writes, and continues until they agree.
//
// If they agree after the repair's last write, any later write of the application also reaches Liana later. A repair
// that is killed before it has read both sides again can leave an edge wrong, as a failed write of the application
// does. The next repair finds that edge.

const (
	// repairChunk is the number of edges that are read and written together. It is small, so that few of them change
	// in between.
	repairChunk = 1000
	// maxRepairAttempts is the number of writes after which an edge that still differs is reported.
	maxRepairAttempts = 3
)

// repairBatch repairs confirmed suspects, and reports those that still differ.
func (v *verifier) repairBatch(ctx context.Context, batch []suspect) error {
	var remaining []edgeID
	for ids := range slices.Chunk(v.beginBatch(batch), repairChunk) {
		left, err := v.repairEdges(ctx, ids)
		if err != nil {
			return err
		}
		remaining = append(remaining, left...)
	}

	mismatches, repaired, err := v.recheck(ctx, remaining, nil)
	if err != nil {
		return err
	}
	v.report.Repaired += repaired

	for _, d := range mismatches {
		if v.state(d.id).lost {
			v.report.Lost++
			d.Liana += " (wins over the repair)"
		}
		v.addDifference(d.Difference)
	}
	return nil
}

// repairEdges compares and repairs edges until they agree. It returns those for which it gives up.
func (v *verifier) repairEdges(ctx context.Context, ids []edgeID) ([]edgeID, error) {
	for attempt := 0; ; attempt++ {
		if err := v.target.History.Advance(ctx); err != nil {
			return nil, err
		}
		position := v.target.History.Token()
		mismatches, err := v.compareEdges(ctx, ids)
		if err != nil {
			return nil, err
		}

		agreeing := uint64(len(ids) - len(mismatches))
		if attempt == 0 {
			v.report.Resolved += agreeing
		} else {
			v.report.Repaired += agreeing
		}

		ids = idsOf(mismatches)
		mismatches = slices.DeleteFunc(mismatches, func(d mismatch) bool { return d.repair == nil })
		if len(mismatches) == 0 || attempt == maxRepairAttempts {
			return ids, nil
		}
		if err := v.writeRepairs(ctx, mismatches, position); err != nil {
			return nil, err
		}
	}
}

// writeRepairs sends the repairs of the edges that have not changed since a position.
func (v *verifier) writeRepairs(ctx context.Context, mismatches []mismatch, position string) error {
	// A comparison can take hours, during which the migration may finish, and the source may fail over or gain
	// a table.
	if err := v.target.CheckCutover(ctx); err != nil {
		return err
	}
	if err := v.source.RequirePrimary(ctx); err != nil {
		return err
	}
	if err := v.saveReplaced(mismatches); err != nil {
		return fmt.Errorf("the repair stopped, because it cannot save the edges that it replaces "+
			"(choose another --save-dir): %w", err)
	}

	// Deletions come first, because they make room in lists that have reached max_out_degree.
	isKept := func(d mismatch) int {
		if d.repair.Op == lianav1.MutationOp_DELETE {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(mismatches, func(a, b mismatch) int { return isKept(a) - isKept(b) })

	req := &lianav1.MutateEdgesRequest{
		Allow1970:      true,
		AllowOld:       true,
		UnchangedSince: position,
		Cause:          lianav1.Cause_IMPORT,
	}
	for _, d := range mismatches {
		req.Mutations = append(req.Mutations, d.repair)
	}
	resp, err := v.target.Graph.MutateEdges(ctx, req)
	if err != nil {
		return err
	}

	// No later attempt can write an invalid edge, so the user must learn why it still differs.
	for _, failure := range resp.GetErrors() {
		if failure.GetReason() == "INVALID_FIELD" {
			return fmt.Errorf("the server rejects an edge of the source: %s", failure.GetMessage())
		}
	}

	// Any other rejected mutation needs no handling, because its edge is compared again.
	for i, outcome := range resp.GetOutcomes()[:min(len(mismatches), len(resp.GetOutcomes()))] {
		id := mismatches[i].id
		v.state(id).lost = outcome == lianav1.Outcome_UNCHANGED && v.types[id.typeIndex].def.ConflictWindow > 0
	}
	return nil
}

// saveReplaced saves Liana's edges that a repair is about to delete or overwrite.
func (v *verifier) saveReplaced(mismatches []mismatch) error {
	var edges []*lianav1.Edge
	for _, d := range mismatches {
		if d.stored != nil {
			edges = append(edges, d.stored)
		}
	}
	if len(edges) == 0 {
		return nil
	}

	if v.report.Saved == "" {
		name := fmt.Sprintf("liana-repair-%s-%.8s.csv", time.Now().UTC().Format("20060102T150405Z"), rand.Text())
		path := filepath.Join(v.opts.SaveDir, name)
		if err := v.saved.create(path); err != nil {
			return err
		}
		v.report.Saved = path

		v.console.Logf("saving the edges that the repair deletes or overwrites; to bring them back, run:\n"+
			"  liana import edges %s --addr %s --duplicates last",
			shellword.Quote(path), shellword.Quote(v.target.Addr))
		if slices.ContainsFunc(v.types, func(t comparedType) bool { return t.def.ConflictWindow > 0 }) {
			v.console.Logf("if their type resolves conflicts by time, write them again with newer times instead")
		}
	}
	return v.saved.append(edges)
}

// savedEdges is a file in the CSV format of an export. The zero value has not been created yet.
type savedEdges struct {
	file *os.File
	rows export.Writer[*lianav1.Edge]
}

func (s *savedEdges) create(path string) error {
	// WriteFileAtomic also syncs the directory.
	if err := cli.WriteFileAtomic(path, 0o644, func(io.Writer) error { return nil }); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}

	s.file = file
	s.rows = export.NewEdgeWriter("csv", file, true)
	return nil
}

// append adds edges to the file, and syncs it.
func (s *savedEdges) append(edges []*lianav1.Edge) error {
	for _, e := range edges {
		if err := s.rows.Write(e); err != nil {
			return err
		}
	}
	if err := s.rows.Flush(); err != nil {
		return err
	}
	return s.file.Sync()
}

func (s *savedEdges) close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}
