package migrate

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/upload"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// bulkLoadStatus is the output of "liana import status" and "liana import abort".
type bulkLoadStatus struct {
	id uint64

	Active bool   `json:"active"`
	Type   string `json:"type,omitempty"`
	Phase  string `json:"phase,omitempty"`
	Parts  uint64 `json:"parts"`
}

func getBulkLoad(ctx context.Context, env *cli.Env) (s bulkLoadStatus, err error) {
	res, err := env.Uploads().GetUpload(ctx, &toolsv1.GetUploadRequest{Kind: toolsv1.UploadKind_UPLOAD_BULK_LOAD})
	// The first shard decides whether the load commits. Visit it last, so that its status takes
	// precedence.
	for _, sh := range slices.Backward(res.GetShards()) {
		if !sh.GetActive() {
			continue
		}
		s.id = sh.GetUpload()
		s.Active = true
		s.Type = sh.GetType()
		s.Parts += sh.GetParts()
		if s.Phase == "" || sh.GetPhase() != "staged" {
			s.Phase = sh.GetPhase()
		}
	}
	return s, err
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
			s, err := getBulkLoad(cmd.Context(), env)
			if err != nil {
				return err
			}
			return env.Out.Value(s, s.print)
		},
	}
}

func newImportAbortCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "abort",
		Short: "Abort the running or interrupted bulk load",
		Long: `Abort a bulk load that has not been committed. The uploaded edges are deleted, and the edge type
accepts writes again. Online imports are not affected.`,
		Example: "  liana import abort",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			env.UseBulkMode()
			s, err := getBulkLoad(cmd.Context(), env)
			if err != nil {
				return err
			}

			if s.Active {
				action := fmt.Sprintf("abort the bulk load and delete the %s edges that it has uploaded", s.Type)
				if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
					return err
				}

				id := &toolsv1.UploadId{Kind: toolsv1.UploadKind_UPLOAD_BULK_LOAD, Id: s.id}
				if err := (upload.Upload{Client: env.Uploads(), ID: id}).Abort(cmd.Context()); err != nil {
					return err
				}
				s.Active = false
				s.Phase = "aborted"
			}

			return env.Out.Value(s, s.print)
		},
	}

	cmdutil.AddYesFlag(cmd, env)
	return cmd
}
