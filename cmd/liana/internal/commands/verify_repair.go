package commands

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// repairPlan counts the edges that a repair would change.
type repairPlan struct {
	Add    int `json:"add"`
	Update int `json:"update"`
	Delete int `json:"delete"`
}

func planRepair(found []dispute) *repairPlan {
	ops := make(map[lianav1.MutationOp]int)
	for _, d := range found {
		ops[d.remedy.GetOp()]++
	}
	return &repairPlan{ops[lianav1.MutationOp_ADD], ops[lianav1.MutationOp_UPDATE], ops[lianav1.MutationOp_DELETE]}
}

// repair makes Liana agree with the source. It changes nothing until all edges that it will
// delete or overwrite are on disk.
func (v *verification) repair(ctx context.Context, found []dispute) error {
	var mutations []*lianav1.Mutation
	replaced := make([][]*lianav1.Edge, len(v.kinds))
	for _, d := range found {
		if d.remedy == nil {
			continue
		}
		mutations = append(mutations, d.remedy)
		if d.own != nil {
			replaced[d.id.kind] = append(replaced[d.id.kind], d.own)
		}
	}
	for kind, edges := range replaced {
		if len(edges) == 0 {
			continue
		}
		m := v.kinds[kind]
		name, err := saveEdges(v.flags.saveDir, m.Type, edges)
		if err != nil {
			return fmt.Errorf("repair stopped because the edges to delete or overwrite cannot be saved (choose another --save-dir): %w", err)
		}
		v.verdict.Saved = append(v.verdict.Saved, name)
		v.console.complain("saved %d edges before deleting or overwriting them; to bring them back, run:\n"+
			"  liana import edges '%s' --addr %s --type %s --from %s --to %s --columns %s --header --duplicates last",
			len(edges), strings.ReplaceAll(name, "'", `'\''`), v.target.Addr, m.Type, m.From, m.To, EdgeColumns)
	}
	for part := range slices.Chunk(mutations, 1000) {
		if _, err := again(ctx, v.target.Graph.MutateEdges, &lianav1.MutateEdgesRequest{Mutations: part}); err != nil {
			return err
		}
	}
	return nil
}

// saveEdges writes edges to a new, synced file in the CSV format of an export, and returns its
// path. A file holds one edge type, because an import reads one.
func saveEdges(dir, edgeType string, edges []*lianav1.Edge) (string, error) {
	name := filepath.Join(dir, fmt.Sprintf("liana-repair-%s-%s-%.8s.csv", edgeType, time.Now().UTC().Format("20060102T150405Z"), rand.Text()))
	return name, writeWhole(name, func(w io.Writer) error {
		rows := NewEdgeWriter("csv", w)
		for _, e := range edges {
			if err := rows.write(e); err != nil {
				return err
			}
		}
		return rows.flush()
	})
}
