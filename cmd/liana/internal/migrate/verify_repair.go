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

// exampleEdges is the number of edges of each side that a doubt about a repair shows.
const exampleEdges = 3

// typeTally describes the edges of one comparedType.
type typeTally struct {
	// source counts the valid rows that were read. stored counts Liana's edges in a full comparison.
	source, stored int
	examples       []edgeID // the first edges of the source
}

func (t *typeTally) addSource(id edgeID) {
	if t.source++; len(t.examples) < exampleEdges {
		t.examples = append(t.examples, id)
	}
}

// repairDoubts returns the reasons to believe that the source is misread, or "". It judges each type
// separately, because the edges of a correct key pattern would otherwise hide a mistyped one.
func (v *verifier) repairDoubts(mismatches []mismatch) string {
	deleted, missing := make([][]edgeID, len(v.types)), make([]int, len(v.types))
	for _, d := range mismatches {
		if d.stored == nil {
			missing[d.id.typeIndex]++
		} else if d.repair.GetOp() == lianav1.MutationOp_DELETE {
			deleted[d.id.typeIndex] = append(deleted[d.id.typeIndex], d.id)
		}
	}
	var doubts []string
	for i, t := range v.types {
		var doubt string
		switch tally := v.tallies[i]; {
		case 2*len(deleted[i]) > tally.stored:
			doubt = fmt.Sprintf("it would delete %d of Liana's %s to a %s",
				len(deleted[i]), cli.Plural(tally.stored, t.name+" edge"), t.to.name)
		case !v.opts.Full && missing[i] > 0 && missing[i] == tally.source:
			doubt = fmt.Sprintf("Liana has none of the %s to a %s",
				cli.Plural(tally.source, "sampled "+t.name+" edge"), t.to.name)
		default:
			continue
		}
		for _, id := range v.tallies[i].examples {
			doubt += "\n  in the source:  " + v.formatEdge(id)
		}
		for _, id := range deleted[i][:min(len(deleted[i]), exampleEdges)] {
			doubt += "\n  only in Liana:  " + v.formatEdge(id)
		}
		doubts = append(doubts, doubt)
	}
	if len(doubts) == 0 {
		return ""
	}
	return strings.Join(doubts, "\nand because ") +
		"\ncheck the key patterns, or --columns and --where; if the source is read correctly, add --yes"
}

// repair makes Liana agree with the source. It first writes local backup files with every edge that
// it will delete or overwrite.
func (v *verifier) repair(ctx context.Context, mismatches []mismatch) error {
	var deletes, writes []mismatch
	replaced := make([][]*lianav1.Edge, len(v.types))
	for _, d := range mismatches {
		if d.repair == nil {
			continue
		}
		if d.repair.Op == lianav1.MutationOp_DELETE {
			deletes = append(deletes, d)
		} else {
			writes = append(writes, d)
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
			return fmt.Errorf("repair stopped because a backup of the affected edges cannot be saved (choose "+
				"another --save-dir): %w", err)
		}
		v.report.Saved = append(v.report.Saved, name)
		if m.def.ConflictWindow > 0 { // The saved edges would lose against the repair.
			v.console.Logf("saved %s to %s; to undo the repair, write them again with newer times",
				cli.Plural(len(edges), "edge"), name)
			continue
		}
		v.console.Logf("saved %s that the repair will delete or overwrite; to undo that, run:\n"+
			"  liana import edges '%s' --addr %s --duplicates last",
			cli.Plural(len(edges), "edge"), strings.ReplaceAll(name, "'", `'\''`), v.target.Addr)
	}
	// Deletions come first, because they make room in lists that have reached max_out_degree.
	for part := range slices.Chunk(append(deletes, writes...), 1000) {
		request := &lianav1.MutateEdgesRequest{Allow1970: true, AllowOld: true}
		for _, d := range part {
			request.Mutations = append(request.Mutations, d.repair)
		}
		resp, err := v.target.Graph.MutateEdges(ctx, request)
		if err != nil {
			return err
		}
		for i, outcome := range resp.GetOutcomes()[:min(len(part), len(resp.GetOutcomes()))] {
			id := part[i].id
			v.lost[id] = outcome == lianav1.Outcome_UNCHANGED && v.types[id.typeIndex].def.ConflictWindow > 0
		}
	}
	return nil
}

// saveEdges writes edges to a new, synced file in the CSV format of an export, and returns its
// path.
func saveEdges(dir, edgeType string, edges []*lianav1.Edge) (string, error) {
	name := filepath.Join(dir, fmt.Sprintf("liana-repair-%s-%s-%.8s.csv",
		edgeType, time.Now().UTC().Format("20060102T150405Z"), rand.Text()))
	return name, cli.WriteFileAtomic(name, func(w io.Writer) error {
		rows := export.NewEdgeWriter("csv", w, false) // There are few enough edges to choose the columns.
		for _, e := range edges {
			if err := rows.Write(e); err != nil {
				return err
			}
		}
		return rows.Flush()
	})
}
