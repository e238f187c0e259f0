package migrate

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// RepairPlan counts the edges that a repair would change.
type RepairPlan struct {
	Add    int `json:"add"`
	Update int `json:"update"`
	Delete int `json:"delete"`
}

func planRepair(found []mismatch) *RepairPlan {
	ops := make(map[lianav1.MutationOp]int)
	for _, d := range found {
		ops[d.repair.GetOp()]++
	}
	return &RepairPlan{ops[lianav1.MutationOp_ADD], ops[lianav1.MutationOp_UPDATE], ops[lianav1.MutationOp_DELETE]}
}

// repair makes Liana agree with the source. It first writes local backup files with every edge that
// it will delete or overwrite.
func (v *verifier) repair(ctx context.Context, mismatches []mismatch) error {
	var deletes, writes []*lianav1.Mutation
	replaced := make([][]*lianav1.Edge, len(v.types))
	for _, d := range mismatches {
		if d.repair == nil {
			continue
		}
		if d.repair.Op == lianav1.MutationOp_DELETE {
			deletes = append(deletes, d.repair)
		} else {
			writes = append(writes, d.repair)
		}
		if d.stored != nil {
			replaced[d.id.typeIndex] = append(replaced[d.id.typeIndex], d.stored)
		}
	}
	for typeIndex, edges := range replaced {
		if len(edges) == 0 {
			continue
		}
		m := v.types[typeIndex]
		name, err := saveEdges(v.opts.SaveDir, m.name, edges)
		if err != nil {
			return fmt.Errorf("repair stopped because a backup of the affected edges cannot be saved (choose another --save-dir): %w", err)
		}
		v.report.Saved = append(v.report.Saved, name)
		v.console.Logf("saved %s that the repair will delete or overwrite; to undo that, run:\n"+
			"  liana import edges '%s' --addr %s --duplicates last",
			cli.Plural(len(edges), "edge"), strings.ReplaceAll(name, "'", `'\''`), v.target.Addr)
	}
	// Deletions come first, because they make room in lists that have reached max_out_degree.
	for part := range slices.Chunk(append(deletes, writes...), 1000) {
		if _, err := v.target.Graph.MutateEdges(ctx, &lianav1.MutateEdgesRequest{Mutations: part, Allow1970: true}); err != nil {
			return err
		}
	}
	return nil
}

// saveEdges writes edges to a new, synced file in the CSV format of an export, and returns its
// path.
func saveEdges(dir, edgeType string, edges []*lianav1.Edge) (string, error) {
	name := filepath.Join(dir, fmt.Sprintf("liana-repair-%s-%s-%.8s.csv", edgeType, time.Now().UTC().Format("20060102T150405Z"), rand.Text()))
	return name, cli.WriteFileAtomic(name, func(w io.Writer) error {
		rows := export.NewEdgeWriter("csv", w)
		for _, e := range edges {
			if err := rows.Write(e); err != nil {
				return err
			}
		}
		return rows.Flush()
	})
}
