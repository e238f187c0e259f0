package verify

import (
	"errors"
	"fmt"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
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
	p.Update += ops[lianav1.MutationOp_UPDATE] + ops[lianav1.MutationOp_UPSERT]
	p.Delete += ops[lianav1.MutationOp_DELETE]
}

// exampleEdges is the number of edges of each side that the refusal of a repair shows.
const exampleEdges = 3

// typeTally describes the edges of one comparedType.
type typeTally struct {
	// source counts the valid rows that were read. stored counts Liana's edges in a full comparison.
	source, stored int
	examples       []edgeID // the first edges of the source
	// After the recheck, extra counts the edges that only Liana has, missing those that it lacks, and outdated
	// those that it has with other values.
	extra, missing, outdated int
	extraExamples            []edgeID
}

// allowed returns the number of edges that a repair may delete, and that it may overwrite, without confirmation.
func (t *typeTally) allowed() int { return max(t.stored/100, 10) }

// deletesTooMany reports whether so many edges exist only in Liana that the source may lack a shard.
func (t *typeTally) deletesTooMany() bool { return t.extra > min(t.allowed(), t.stored/2) }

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
	switch {
	case d.stored == nil:
		t.missing++
	case d.repair.GetOp() == lianav1.MutationOp_DELETE:
		t.addExtra(d.id)
	case d.repair != nil:
		t.outdated++
	}
}

// reasonsToRefuseRepair returns the reasons to believe that the source is misread. It checks each type separately,
// because the edges of a correct key pattern would otherwise hide a mistyped one.
func (v *verifier) reasonsToRefuseRepair() (reasons []string) {
	for i, t := range v.types {
		var reason string
		switch tally := v.tallies[i]; {
		case tally.deletesTooMany():
			reason = fmt.Sprintf("it would delete %d of Liana's %s to a %s",
				tally.extra, cli.Plural(tally.stored, t.name+" edge"), t.to)
		case v.opts.Full && tally.outdated > tally.allowed(): // The time zone may be wrong.
			reason = fmt.Sprintf("it would overwrite %d of Liana's %s to a %s",
				tally.outdated, cli.Plural(tally.stored, t.name+" edge"), t.to)
		case !v.opts.Full && tally.missing > 0 && tally.missing == tally.source:
			reason = fmt.Sprintf("Liana has none of the %s to a %s",
				cli.Plural(tally.source, "sampled "+t.name+" edge"), t.to)
		default:
			continue
		}

		for _, id := range v.tallies[i].examples {
			reason += "\n  in the source:  " + v.formatEdge(id)
		}
		for _, id := range v.tallies[i].extraExamples {
			reason += "\n  only in Liana:  " + v.formatEdge(id)
		}
		reasons = append(reasons, reason)
	}
	return reasons
}

// checkRepair checks a repair as a whole, after the recheck and before the first write.
func (v *verifier) checkRepair() error {
	reasons := v.reasonsToRefuseRepair()
	if !v.opts.Repair || v.opts.TrustSource || len(reasons) == 0 {
		return nil
	}

	text := strings.Join(reasons, "\nand because ") +
		"\nsee the differences without --repair, and check the entry of the source in the migration file; if " +
		"it is right, and the application still writes every edge to the source, add --trust-source"
	if v.opts.DryRun {
		v.console.Logf("warning: --repair would stop, because %s", text)
		return nil
	}
	return errors.New("nothing was repaired, because " + text)
}
