package commands

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/bulkload"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// bulkLoadStatus is the output of "liana import status" and "liana import abort".
type bulkLoadStatus struct {
	id uint64

	Active bool   `json:"active"`
	Type   string `json:"type,omitempty"`
	Phase  string `json:"phase,omitempty"`
	Parts  uint64 `json:"parts"`
}

func summarizeBulkLoad(shards []*lianav1.LoadShard) (s bulkLoadStatus) {
	// The first shard decides whether the load commits. Visit it last, so that its status takes
	// precedence.
	for _, sh := range slices.Backward(shards) {
		if !sh.GetActive() {
			continue
		}
		s.id, s.Active, s.Type, s.Parts = sh.GetLoad(), true, sh.GetType(), s.Parts+sh.GetParts()
		if s.Phase == "" || sh.GetPhase() != "ingested" {
			s.Phase = sh.GetPhase()
		}
	}
	return s
}

func (s bulkLoadStatus) print(w io.Writer) {
	if s.id == 0 {
		fmt.Fprintln(w, "no bulk load is in progress")
		return
	}
	fmt.Fprintf(w, "bulk load of edge type %q: %s, %s uploaded\n", s.Type, s.Phase, cli.Plural(s.Parts, "part"))
}

func newImportStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Short:   "Show the running or interrupted bulk load",
		Example: "  liana import status",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := env.BulkLoad().GetLoad(cmd.Context(), new(lianav1.GetLoadRequest))
			if err != nil {
				return err
			}
			s := summarizeBulkLoad(res.GetShards())
			return env.Out.Value(s, s.print)
		},
	}
}

func newImportAbortCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "abort",
		Short: "Abort the running or interrupted bulk load",
		Long: `Abort a bulk load that has not been committed. The uploaded edges are deleted, and the edge type
accepts writes again. Online imports are not affected.`,
		Example: "  liana import abort",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			env.UseBulkMode()
			res, err := env.BulkLoad().GetLoad(cmd.Context(), new(lianav1.GetLoadRequest))
			if err != nil {
				return err
			}
			s := summarizeBulkLoad(res.GetShards())
			if s.Active {
				if err := bulkload.Abort(cmd.Context(), env.BulkLoad(), s.id); err != nil {
					return err
				}
				s.Active, s.Phase = false, "aborted"
			}
			return env.Out.Value(s, s.print)
		},
	}
}
