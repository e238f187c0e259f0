package backup

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/backup/undo"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
)

const undoHelp = `

The command reads the lost data from the backups and the change archive in LOCATION, and adds it to the
live cluster. Users' later changes remain, and it is safe to repeat the command. See docs/backup.md.

Without --yes, it shows a preview and asks for confirmation. It exits with code 3 if the cluster rejects
some of the data.`

const undoJobHelp = `With --after, it undoes every such job that started in the period. Without it, it undoes the last
job of each given vertex. Vertices and --by-key narrow the selection. "liana jobs --finished"
shows the times and API keys of recent jobs.`

// NewUndoCommand returns the command "liana undo".
func NewUndoCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("undo", "Recover deleted vertices, cleared lists or a dropped type from the backups",
		configureUndo(env, undo.DeletedVertex, &cobra.Command{
			Use:   "vertex LOCATION [VERTEX...]",
			Short: "Undo deletions of vertices",
			Example: `  liana undo vertex s3://backups/liana note:7
  liana undo vertex backups --vertices-file users.txt
  liana undo vertex backups --after 2026-12-17T09:30:00Z --through 2026-12-17T09:45:00Z --by-key cleanup`,
			Args: cobra.MinimumNArgs(1),
		}),
		configureUndo(env, undo.ClearedList, &cobra.Command{
			Use:   "clear LOCATION [VERTEX...] TYPE",
			Short: "Undo clears of edge lists",
			Example: `  liana undo clear s3://backups/liana note:7 like --in
  liana undo clear backups like --in --after -1h --by-key cleanup`,
			Args: cobra.MinimumNArgs(2),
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

// UndoFlags holds the options of an undo command.
type UndoFlags struct {
	undo.Options
	after, through string
	file, tempDir  string
	keys           []string
	in, dryRun     bool
}

func configureUndo(env *cli.Env, kind undo.Kind, cmd *cobra.Command) *cobra.Command {
	var f UndoFlags
	cmd.Long = cmd.Short + "." + undoHelp

	flags := cmd.Flags()
	switch kind {
	case undo.DeletedEdges:
		flags.StringVar(&f.after, "after", "", "the last `TIME` before the first delete (required)")
		flags.StringVar(&f.through, "through", "", "the `TIME` of the last delete (required)")
		_, _ = cmd.MarkFlagRequired("after"), cmd.MarkFlagRequired("through")
	case undo.DroppedType:
		flags.StringVar(&f.through, "through", "", "undo the last such drop up to this `TIME` (default: now)")
		addTempDirFlag(cmd, &f.tempDir)
	default:
		cmd.Long += "\n\n" + undoJobHelp
		flags.StringVar(&f.after, "after", "", "undo all jobs that started after this `TIME`")
		flags.StringVar(&f.through, "through", "", "undo only jobs that had started by this `TIME` (default: now)")
		flags.StringArrayVar(&f.keys, "by-key", nil,
			"undo only the jobs of the API key with this `NAME` or ID (repeatable)")
		cmdutil.AddVerticesFileFlag(cmd, &f.file)
	}
	if kind == undo.ClearedList {
		flags.BoolVar(&f.in, "in", false, "the incoming edges were cleared")
	}
	if kind == undo.DeletedVertex || kind == undo.DroppedType {
		flags.BoolVar(&f.Unhide, "unhide", false, "recover the vertices that were hidden too, as visible ones")
	}

	cmdutil.AddYesFlag(cmd, env)
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the preview and change nothing")
	cmd.MarkFlagsMutuallyExclusive("yes", "dry-run")
	flags.IntVar(&f.Examples, "show", 5, "how many skipped edges to name for each reason")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := rejectEmptyFlags(cmd, "after", "through"); err != nil {
			return err
		}
		target, err := f.parseTarget(kind, args[1:])
		if err != nil {
			return err
		}

		if f.Repo, err = openRepository(cmd, env, args[0], backup.ReadOnly); err != nil {
			return err
		}
		defer f.Repo.Close()

		env.UseBulkMode()
		f.Admin = env.Admin()
		f.Backup = env.Backup()
		f.Counters = env.Counters()
		f.Graph = env.Graph()
		f.Console = env.Console
		return f.Run(cmd.Context(), env, target)
	}
	return withLocation(cmd)
}

func (f *UndoFlags) parseTarget(kind undo.Kind, args []string) (t *undo.Target, err error) {
	t = &undo.Target{Kind: kind, Keys: f.keys, Dir: graph.Out}
	if f.in {
		t.Dir = graph.In
	}
	if kind != undo.DeletedVertex {
		t.Type = args[len(args)-1]
		args = args[:len(args)-1]
	}

	now := time.Now()
	if t.After, err = parsePastTime("--after", f.after, now); err != nil {
		return nil, err
	}
	if t.Until, err = parsePastTime("--through", f.through, now); err != nil {
		return nil, err
	}
	if t.Until != 0 && t.After >= t.Until {
		return nil, cli.Usagef("--after: want a time before --through, got %s", cli.FormatTime(t.After))
	}

	if t.Vertices, err = cmdutil.ReadVertices(args, f.file); err != nil {
		return nil, err
	}
	if kind != undo.DroppedType && len(t.Vertices) == 0 && t.After == 0 {
		return nil, cli.Usagef("select what to undo with VERTEX, --vertices-file or --after")
	}
	return t, nil
}

// rejectEmptyFlags returns a usage error if one of the named flags is set to "". An unset variable in a script
// would otherwise change the selection.
func rejectEmptyFlags(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return cli.Usagef("--%s: must not be empty", name)
		}
	}
	return nil
}

// parsePastTime returns 0 if text is empty.
func parsePastTime(flag, text string, now time.Time) (int64, error) {
	if text == "" {
		return 0, nil
	}

	t, err := cli.ParseExactTime(flag, text, now)
	if err != nil {
		return 0, err
	}
	if t > now.UnixMicro() {
		return 0, cli.Usagef("%s: %s is in the future", flag, cli.FormatTime(t))
	}
	return max(t, 1), nil
}

// Run finds what target selects, asks for confirmation, and recovers the data.
func (f *UndoFlags) Run(ctx context.Context, env *cli.Env, target *undo.Target) (err error) {
	if err := cli.CheckClock(ctx, env.Admin()); err != nil {
		return err
	}
	if f.Backups, err = loadOwnBackups(ctx, env, f.Repo); err != nil {
		return err
	}

	var unpacked *UnpackedBackup
	discard := func() {
		if unpacked == nil {
			return
		}
		if err := unpacked.Close(); err != nil {
			env.Logf("warning: cannot remove the temporary files: %v", err)
		}
		unpacked = nil
	}
	defer discard()

	f.Unpack = func(m *backup.Manifest, rollForward func(*restore.Archive) error) (*restore.Archive, error) {
		discard()
		data, err := UnpackPoint(ctx, env, f.Repo, RestorePoint{Manifest: m, rollForward: rollForward}, f.tempDir)
		if err != nil {
			return nil, err
		}

		unpacked = data
		if err := data.RepairFaults(ctx, env); err != nil {
			return nil, err
		}
		return data.Archive, nil
	}

	if err := env.History().Advance(ctx); err != nil {
		return err
	}
	u, err := undo.Prepare(ctx, target, f.Options)
	if err != nil {
		return fmt.Errorf("nothing was recovered: %w", err)
	}
	return f.confirmAndApply(ctx, env, u)
}

func (f *UndoFlags) confirmAndApply(ctx context.Context, env *cli.Env, u *undo.Undo) error {
	if !env.Yes {
		summary, err := u.Preview(ctx)
		if err != nil {
			return err
		}
		preview := undoInfo{Preview: true, Summary: summary}
		if err := env.Out.Value(preview, preview.print); err != nil {
			return err
		}

		if f.dryRun {
			return nil
		}
		if err := env.RequireConfirmation(ctx, "recover this data"); err != nil {
			return err
		}
	}

	summary, err := u.Apply(ctx)
	if err == nil {
		err = env.History().Advance(ctx)
	}
	if err != nil {
		return fmt.Errorf("the undo is incomplete, and it is safe to repeat it: %w", err)
	}
	info := undoInfo{Summary: summary}
	if err := env.Out.Value(info, info.print); err != nil {
		return err
	}

	if summary.Rejected > 0 || summary.Raced > 0 {
		return &cli.ExitError{Code: cli.ExitPartial}
	}
	return u.CheckUseful(&summary)
}

// undoInfo is the output of an undo or of its preview.
type undoInfo struct {
	Preview bool `json:"preview"`
	undo.Summary
}

func (u undoInfo) print(w io.Writer) {
	fmt.Fprintf(w, "incident\t%s\ntime\t%s to %s\n", u.Incident, u.Start, u.End)
	for _, key := range slices.Sorted(maps.Keys(u.Jobs)) {
		fmt.Fprintf(w, "jobs\t%d by %s\n", u.Jobs[key], cli.Escape(key))
	}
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
	if u.Raced > 0 {
		fmt.Fprintf(w, "to remove\t%d that another job missed during the undo\n", u.Raced)
	}
	if u.Retimed > 0 {
		fmt.Fprintln(w, "note\tthe edges of types with conflicts.by_time get the time just after the mistake")
	}
	if u.Unhidden > 0 {
		fmt.Fprintf(w, "note\t%d of the edges were hidden; they are visible unless a vertex is still hidden\n",
			u.Unhidden)
	}
}
