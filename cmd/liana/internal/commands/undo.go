package commands

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/undo"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
)

const undoHelp = `

The command reads the lost data from the backups and the change archive in LOCATION, and adds it to the
live cluster. Users' later changes remain, and it is safe to repeat the command. See docs/undo.md.

Without --yes, it shows a preview and asks for confirmation. It exits with code 3 if the cluster rejects
some of the data.`

const undoJobHelp = `To undo an earlier job, set --through to its FINISHED column in "liana vertex jobs --finished".`

func newUndoCommand(env *cli.Env) *cobra.Command {
	return newGroup("undo", "Recover a deleted vertex, a cleared list or a dropped type from the backups",
		configureUndo(env, undo.DeletedVertex, &cobra.Command{
			Use:     "vertex LOCATION VERTEX",
			Short:   "Undo the last deletion of a vertex",
			Example: "  liana undo vertex s3://backups/liana note:7",
			Args:    cobra.ExactArgs(2),
		}),
		configureUndo(env, undo.ClearedList, &cobra.Command{
			Use:     "clear LOCATION VERTEX TYPE",
			Short:   "Undo the last clear of an edge list",
			Example: "  liana undo clear s3://backups/liana note:7 like --in",
			Args:    cobra.ExactArgs(3),
		}),
		configureUndo(env, undo.DroppedType, &cobra.Command{
			Use:     "drop LOCATION NAME",
			Short:   "Undo all drops of the schema change that dropped a type or metric",
			Example: "  liana undo drop s3://backups/liana favorite\n  liana undo drop s3://backups/liana note.views",
			Args:    cobra.ExactArgs(2),
		}),
		configureUndo(env, undo.DeletedEdges, &cobra.Command{
			Use:     "deletes LOCATION TYPE",
			Short:   "Undo all deletes of single edges in a period, including users' own",
			Example: "  liana undo deletes backups like --after 2026-12-17T09:30:00Z --through 2026-12-17T09:31:00Z",
			Args:    cobra.ExactArgs(2),
		}))
}

type undoFlags struct {
	undo.Options
	after, through, tempDir string
	in, dryRun              bool
}

func configureUndo(env *cli.Env, kind undo.Kind, cmd *cobra.Command) *cobra.Command {
	var f undoFlags
	cmd.Long = cmd.Short + "." + undoHelp
	if kind == undo.DeletedVertex || kind == undo.ClearedList {
		cmd.Long += "\n\n" + undoJobHelp
	}

	flags := cmd.Flags()
	if kind == undo.DeletedEdges {
		flags.StringVar(&f.after, "after", "", "the last `TIME` before the first delete (required)")
		flags.StringVar(&f.through, "through", "", "the `TIME` of the last delete (required)")
		_, _ = cmd.MarkFlagRequired("after"), cmd.MarkFlagRequired("through")
	} else {
		flags.StringVar(&f.through, "through", "now", "undo the last such mistake that had started by this `TIME`")
	}
	if kind == undo.ClearedList {
		flags.BoolVar(&f.in, "in", false, "the incoming edges were cleared")
	}

	addYesFlag(cmd, env)
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the preview and change nothing")
	cmd.MarkFlagsMutuallyExclusive("yes", "dry-run")
	flags.BoolVar(&f.IgnoreOtherJobs, "ignore-other-jobs", false,
		"also recover data of other vertices that have been deleted or cleared since")
	flags.IntVar(&f.Examples, "limit", 5, "how many skipped edges to name for each reason")
	addTempDirFlag(cmd, &f.tempDir)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := f.parseTarget(kind, args[1:])
		if err != nil {
			return err
		}

		repo, err := openRepository(cmd, env, args[0], backup.ReadOnly)
		if err != nil {
			return err
		}
		defer repo.Close()

		env.UseBulkMode()
		f.Admin = env.Admin()
		f.Graph = env.Graph()
		f.Counters = env.Counters()
		f.Changes = env.Changes()
		f.Console = env.Console
		return f.run(cmd.Context(), env, repo, target)
	}
	return withLocation(cmd)
}

func (f *undoFlags) parseTarget(kind undo.Kind, args []string) (t *undo.Target, err error) {
	t = &undo.Target{Kind: kind, Dir: graph.Out}

	now := time.Now()
	if t.Until, err = cli.ParseEdgeTime("--through", f.through, now); err != nil {
		return nil, err
	}
	if t.Until > now.UnixMicro() {
		return nil, cli.Usagef("--through: %s is in the future", cli.FormatTime(t.Until))
	}

	if f.in {
		t.Dir = graph.In
	}
	if kind != undo.DeletedVertex {
		t.Type = args[len(args)-1]
	}

	switch kind {
	case undo.DeletedVertex, undo.ClearedList:
		t.Vertex, err = cli.ParseVertex("VERTEX", args[0])
	case undo.DeletedEdges:
		t.After, err = cli.ParseEdgeTime("--after", f.after, now)
		if err == nil && t.After >= t.Until {
			err = cli.Usagef("--after: want a time before --through, got %s", cli.FormatTime(t.After))
		}
	}
	return t, err
}

func (f *undoFlags) run(ctx context.Context, env *cli.Env, repo *backup.Repository, target *undo.Target) error {
	m, point, err := findMistake(ctx, env, repo, target)
	if err != nil {
		return err
	}
	if m.Earlier != 0 {
		env.Logf("there is also an earlier %s; select it with --through %s", target, cli.FormatTime(m.Earlier))
	}

	data, err := unpackBackup(ctx, env, repo, point, f.tempDir)
	if err != nil {
		return fmt.Errorf("backup %s cannot be read, so nothing was changed: %w", point.Name, err)
	}
	defer func() {
		if err := data.close(); err != nil {
			env.Logf("warning: cannot remove the temporary files: %v", err)
		}
	}()

	f.Archive = func(visit func([][]byte) error) (int64, error) {
		return readArchiveAfter(ctx, env, repo, point.Manifest, visit)
	}
	u, err := undo.Prepare(ctx, m, data.Archive, f.Options)
	if err != nil {
		return err
	}

	info := undoInfo{Mistake: target.String(), Start: cli.FormatTime(m.Start), End: cli.FormatTime(m.End)}
	if !env.Yes {
		if err := f.preview(ctx, env, u, info); err != nil {
			return err
		}
		if f.dryRun {
			return nil
		}
		if err := env.RequireConfirmation(ctx, "recover this data"); err != nil {
			return err
		}
	}

	if info.Summary, err = u.Apply(ctx); err != nil {
		return fmt.Errorf("the undo is incomplete, and it is safe to repeat it: %w", err)
	}

	err = env.Out.Value(info, info.print)
	if err == nil && info.Rejected > 0 {
		return &cli.ExitError{Code: exitPartial}
	}
	return err
}

// preview prints what the undo would recover.
func (f *undoFlags) preview(ctx context.Context, env *cli.Env, u *undo.Undo, info undoInfo) (err error) {
	info.Preview = true
	if info.Summary, err = u.Preview(ctx); err != nil {
		return err
	}
	return env.Out.Value(info, info.print)
}

// undoInfo is the output of an undo or of its preview.
type undoInfo struct {
	Mistake string `json:"mistake"`
	Start   string `json:"start"`
	End     string `json:"end"`
	Preview bool   `json:"preview"`
	undo.Summary
}

func (u undoInfo) print(w io.Writer) {
	fmt.Fprintf(w, "mistake\t%s\ntime\t%s to %s\n", u.Mistake, u.Start, u.End)
	for _, line := range u.SchemaChanges {
		fmt.Fprintf(w, "schema\t%s\n", line)
	}

	label := "recovered"
	if u.Preview {
		label = "to recover"
	}
	fmt.Fprintf(w, "%s\t%s and %s\n", label, cli.Plural(u.Edges, "edge"), cli.Plural(u.Counters, "counter"))

	for _, reason := range slices.Sorted(maps.Keys(u.Skipped)) {
		fmt.Fprintf(w, "skipped\t%d %s\n", u.Skipped[reason].Count, reason)
		for _, example := range u.Skipped[reason].Examples {
			fmt.Fprintf(w, "\t  %s\n", example)
		}
	}

	if u.Rejected > 0 {
		fmt.Fprintf(w, "rejected\t%d\n", u.Rejected)
	}
	if u.Retimed > 0 {
		fmt.Fprintln(w, "note\tthe edges of types with conflicts.by_time get the time just after the mistake")
	}
	if u.Unhidden > 0 {
		fmt.Fprintf(w, "note\t%d of the edges were hidden, but recovered edges are visible\n", u.Unhidden)
	}
}
