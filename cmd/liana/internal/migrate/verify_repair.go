package migrate

import (
	"context"
	"crypto/rand"
	"errors"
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

func (p *RepairPlan) add(found []mismatch) {
	ops := make(map[lianav1.MutationOp]int)
	for _, d := range found {
		ops[d.repair.GetOp()]++
	}
	p.Add += ops[lianav1.MutationOp_ADD]
	p.Update += ops[lianav1.MutationOp_UPDATE]
	p.Delete += ops[lianav1.MutationOp_DELETE]
}

// exampleEdges is the number of edges of each side that a doubt about a repair shows.
const exampleEdges = 3

// typeTally describes the edges of one comparedType.
type typeTally struct {
	// source counts the valid rows that were read. stored counts Liana's edges in a full comparison.
	source, stored int
	examples       []edgeID // the first edges of the source
	// extra counts the edges that only Liana has after the recheck, and missing those that it lacks.
	extra, missing int
	extraExamples  []edgeID
}

// A repair may delete this percentage of a type's edges without confirmation, or this many if that is more.
const unconfirmedPercent, unconfirmedDeletes = 1, 10

// deletesTooMany reports whether so many edges exist only in Liana that the source may lack a shard.
func (t *typeTally) deletesTooMany() bool {
	allowed := max(t.stored*unconfirmedPercent/100, unconfirmedDeletes)
	return t.extra > min(allowed, t.stored/2)
}

func (t *typeTally) addExtra(id edgeID) {
	t.extra++
	if len(t.extraExamples) < exampleEdges {
		t.extraExamples = append(t.extraExamples, id)
	}
}

func (t *typeTally) addSource(id edgeID) {
	t.source++
	if len(t.examples) < exampleEdges {
		t.examples = append(t.examples, id)
	}
}

func (t *typeTally) addMismatch(d mismatch) {
	if d.stored == nil {
		t.missing++
	} else if d.repair.GetOp() == lianav1.MutationOp_DELETE {
		t.addExtra(d.id)
	}
}

// limitRepair judges a repair as a whole, after the recheck. It cancels the repair of a full comparison if more
// than MaxRepairs edges differ. found is their number.
func (v *verifier) limitRepair(found uint64) error {
	if !v.opts.Repair {
		return nil
	}

	if !v.opts.Full || found <= uint64(v.opts.MaxRepairs) {
		return v.checkRepair()
	}

	var extra int
	for _, t := range v.tallies {
		extra += t.extra
	}
	v.console.Logf("nothing was repaired because %d edges differ, and --max-repairs is %d; a repair would "+
		"delete up to %d of them\ncheck that the source is the right one and that these edges have no other "+
		"source, then raise --max-repairs above %[1]d", found, v.opts.MaxRepairs, extra)
	v.opts.Repair = false
	v.report.Plan = nil
	return nil
}

// checkRepair returns an error if there are reasons to believe that the source is misread. It judges each
// type separately, because the edges of a correct key pattern would otherwise hide a mistyped one.
func (v *verifier) checkRepair() error {
	var doubts []string
	for i, t := range v.types {
		var doubt string
		switch tally := v.tallies[i]; {
		case tally.deletesTooMany():
			doubt = fmt.Sprintf("it would delete %d of Liana's %s to a %s",
				tally.extra, cli.Plural(tally.stored, t.name+" edge"), t.to.name)
		case !v.opts.Full && tally.missing > 0 && tally.missing == tally.source:
			doubt = fmt.Sprintf("Liana has none of the %s to a %s",
				cli.Plural(tally.source, "sampled "+t.name+" edge"), t.to.name)
		default:
			continue
		}

		for _, id := range v.tallies[i].examples {
			doubt += "\n  in the source:  " + v.formatEdge(id)
		}
		for _, id := range v.tallies[i].extraExamples {
			doubt += "\n  only in Liana:  " + v.formatEdge(id)
		}
		doubts = append(doubts, doubt)
	}

	text := strings.Join(doubts, "\nand because ") +
		"\ncheck that no shard is missing, and check the key patterns, or the keys columns and where; " +
		"if the source is read correctly, add --trust-source"
	switch {
	case len(doubts) == 0 || v.opts.TrustSource:
	case v.opts.DryRun:
		v.console.Logf("warning: --repair would stop, because %s", text)
	default:
		return errors.New("nothing was repaired, because " + text)
	}
	return nil
}

// repair makes Liana agree with the source. It first writes local backup files with every edge that
// it will delete or overwrite.
func (v *verifier) repair(ctx context.Context, mismatches []mismatch) error {
	// A comparison can take hours, during which the source may fail over or gain a table.
	if err := v.source.requirePrimary(ctx); err != nil {
		return err
	}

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
			"  liana import edges %s --addr %s --duplicates last",
			cli.Plural(len(edges), "edge"), ShellWord(name), v.target.Addr)
	}

	// Deletions come first, because they make room in lists that have reached max_out_degree.
	for part := range slices.Chunk(append(deletes, writes...), 1000) {
		request := &lianav1.MutateEdgesRequest{Allow1970: true, AllowOld: true, Cause: lianav1.Cause_IMPORT}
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
