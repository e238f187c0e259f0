package commands

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// verifyFlags are the flags of all comparisons.
type verifyFlags struct {
	full       bool
	repair     bool
	dryRun     bool
	saveDir    string
	samples    int
	tolerance  time.Duration
	duplicates string
	shown      int
}

func (f *verifyFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.full, "full", false, "compare every edge, both ways, instead of samples")
	flags.BoolVar(&f.repair, "repair", false, "change the edges of Liana that still differ to what the source has")
	flags.BoolVar(&f.dryRun, "dry-run", false, "with --repair: show what would change, and change nothing")
	flags.StringVar(&f.saveDir, "save-dir", "", "with --repair: directory in which edges are saved before they are deleted or overwritten (default: the current one)")
	flags.IntVar(&f.samples, "samples", 1000, "how many edges are drawn without --full")
	flags.DurationVar(&f.tolerance, "tolerance", time.Second, "by how much times may differ")
	flags.StringVar(&f.duplicates, "duplicates", "first", "of several rows of one edge, the one that counts: first, or last")
	flags.IntVar(&f.shown, "limit", 100, "differences to show; all are counted")
	cmd.MarkFlagsMutuallyExclusive("full", "samples")
}

// Validate returns a usage error for invalid options.
func (f *verifyFlags) check() error {
	if !f.repair && (f.dryRun || f.saveDir != "") {
		return usagef("--dry-run and --save-dir require --repair")
	}
	if f.duplicates != "first" && f.duplicates != "last" {
		return usagef("--duplicates: want first or last, got %q", f.duplicates)
	}
	if f.samples < 1 || f.tolerance < 0 || f.shown < 0 {
		return usagef("--samples: want 1 or more; --tolerance and --limit: 0 or more")
	}
	return nil
}

const verifyText = `Without --full, edges at random places are looked up in Liana, and for some of their
vertices the numbers of edges are compared, which also shows edges that only Liana has.

With --full everything is read from both sides, sorted in files of a temporary directory
(48 bytes an edge and side), and merged: edges that only one side has, and times that
differ by more than --tolerance. Times that the source does not know are not compared,
nor are properties unless --columns names some.

Both sides may be written meanwhile: what differs is looked at again, three times, and
only what still differs is told. With --repair Liana is then made to agree: edges that only
it has are deleted, missing ones are added, others get the time of the source. Edges that
the source had and that are not found there again are told, and stay: their rows were just
deleted, or have ids with leading zeros (007), which cannot be looked up. The source speaks
for all edges of the type: do not repair where some came from elsewhere. Where more than
10,000 differ, nothing is repaired.

Before --repair deletes or overwrites edges, it saves them to a new CSV file in --save-dir
and prints the command that imports them again. --repair --dry-run changes nothing.

For a symmetric type, a row in either direction stands for the edge. Edges of vertices that
are hidden, or are being hidden, restored or deleted, are neither compared nor repaired.

Exit codes: 0 no difference, 1 differences found, 2 could not compare.`

func (c *cli) verifyCommand() *cobra.Command {
	return group("verify", "Compare a database or a Redis with Liana",
		c.verifyTableCommand("mysql"), c.verifyTableCommand("postgres"), c.verifyRedisCommand())
}

func (c *cli) verifyTableCommand(scheme string) *cobra.Command {
	flags := new(struct {
		verifyFlags
		tableFlags
	})
	cmd := &cobra.Command{
		Use:   scheme + " URL",
		Short: "Compare a table with the edges of Liana",
		Long: "Compare a table with the edges of Liana. The table is told as in \"import " + scheme + "\".\n\n" + verifyText +
			"\n\nLooking again asks the table for single edges: an index that begins with the column of src\nor dst makes that quick.",
		Example: fmt.Sprintf(`  liana verify %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,time=created_at --type like --from user --to note
  liana verify %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id --type like --from user --to note --full -o json`,
			scheme, scheme, scheme, scheme),
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.verifyFlags.check(); err != nil {
				return err
			}
			if err := flags.tableFlags.check(time.Now()); err != nil {
				return err
			}
			table, err := OpenTable(cmd.Context(), scheme, args[0], &flags.tableFlags, c.complain)
			if err != nil {
				return &exitError{code: exitNotChecked, err: err}
			}
			defer table.Close()
			return c.verify(cmd.Context(), table, flags.verifyFlags)
		},
	}
	flags.verifyFlags.register(cmd)
	flags.tableFlags.register(cmd)
	return cmd
}

func (c *cli) verifyRedisCommand() *cobra.Command {
	flags := new(struct {
		verifyFlags
		keyFlags
	})
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Compare keys of a Redis with the edges and counters of Liana",
		Long: "Compare keys of a Redis with the edges and counters of Liana. The keys are told as in\n\"import redis\". Counters are all compared, with --full.\n\n" +
			verifyText,
		Example: `  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana verify redis redis://cache.example:6379/0 --zset 'likers:{note}=user:like:note' --counter 'views:{note}=note:views' --full
  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note' --full --repair --dry-run`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.verifyFlags.check(); err != nil {
				return err
			}
			if err := flags.keyFlags.check(time.Now()); err != nil {
				return err
			}
			if !flags.full && !flags.HasEdges() {
				return usagef("counters are not sampled: add --full to compare them")
			}
			if !flags.full && flags.HasCounters() {
				c.complain("warning: counters are not sampled: add --full to compare them")
			}
			keys, err := OpenRedis(cmd.Context(), args[0], &flags.keyFlags, c.complain)
			if err != nil {
				return &exitError{code: exitNotChecked, err: err}
			}
			defer keys.Close()
			return c.verify(cmd.Context(), keys, flags.verifyFlags)
		},
	}
	flags.verifyFlags.register(cmd)
	flags.keyFlags.register(cmd)
	return cmd
}

// difference is one thing on which the sides do not agree.
type difference struct {
	// missing (Liana has it not), extra (only Liana has it), time, properties, count or
	// counter.
	Kind string `json:"kind"`
	What string `json:"what"`
	// What each side says.
	Source string `json:"source"`
	Liana  string `json:"liana"`
}

// verdict is the result of a comparison.
type verdict struct {
	Full bool `json:"full"`
	// Edges that the source and Liana were found to have; without --full those drawn.
	Source   uint64 `json:"source_edges"`
	Liana    uint64 `json:"liana_edges"`
	Counts   uint64 `json:"counts"`
	Counters uint64 `json:"counters"`
	// Rows of the source that are no edges.
	Rejected uint64 `json:"rejected_rows"`
	// Found at first, and settled when looked at again.
	Settled   uint64       `json:"settled"`
	Repaired  uint64       `json:"repaired"`
	Different uint64       `json:"different"`
	Shown     []difference `json:"differences"`
	// Edges of the source that were not compared because one of their vertices is inactive.
	Skipped uint64 `json:"skipped_edges"`
	// Counts that were not compared because their lists are longer than maxNeighbors.
	SkippedCounts uint64 `json:"skipped_counts"`
	// What a repair would change; set only by --dry-run.
	Plan *repairPlan `json:"plan,omitempty"`
	// Files with the edges that the repair deleted or overwrote.
	Saved []string `json:"saved_files,omitempty"`
}

func (c *cli) verify(ctx context.Context, source otherSide, opts verifyFlags) error {
	report, err := Verify(ctx, source, c.migrationTarget(), opts, c.Console)
	if err != nil {
		return &exitError{code: exitNotChecked, err: err}
	}
	if err := c.out.value(report, func(w io.Writer) { printVerifyReport(w, report) }); err != nil {
		return err
	}
	if report.Different > 0 {
		return &exitError{code: exitFaults}
	}
	return nil
}

// Verify compares source with target, and repairs the target's edges if opts.Repair is set. The
// options must be valid. Differences are returned in the report, not as errors.
func Verify(ctx context.Context, source otherSide, target Target, opts verifyFlags, console Console) (verdict, error) {
	info := source.info()
	v := &verification{
		side: source, target: target, flags: opts, console: console, defaultTime: info.defaultTime,
		counters: &counterLoader{client: target.Counters, read: info.readCounters},
		inactive: &inactiveVertices{client: target.Graph},
		had:      make(map[edgeID]bool),
		verdict:  verdict{Full: opts.full, Shown: []difference{}},
	}
	if err := v.addKinds(ctx, info.mappings); err != nil {
		return verdict{}, err
	}
	compare := v.compareSamples
	if opts.full {
		compare = v.compareAll
	}
	err := compare(ctx)
	return v.verdict, err
}

// addKinds checks the edge types to compare against the schema, and notes which are symmetric.
func (v *verification) addKinds(ctx context.Context, kinds []*mapping) error {
	response, err := v.target.Admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}
	// An option that this client does not know could change what counts as a difference.
	schema, err := graph.ParseSchema([]byte(response.GetYaml()))
	if err != nil {
		return fmt.Errorf("cannot read the schema of the server; use a client of the same version: %w", err)
	}
	for _, m := range kinds {
		if err := probe(ctx, v.target.Graph, m); err != nil {
			return err
		}
		def, ok := schema.EdgeType(m.Type)
		if !ok {
			return fmt.Errorf("edge type %q was added to the schema just now; run the command again", m.Type)
		}
		if v.kind(m) < 0 {
			v.kinds = append(v.kinds, comparedType{m, def.Symmetric})
		}
	}
	return nil
}

func printVerifyReport(w io.Writer, v verdict) {
	if len(v.Shown) > 0 {
		fmt.Fprintln(w, "DIFFERENCE\tWHAT\tSOURCE\tLIANA")
		for _, d := range v.Shown {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", d.Kind, d.What, d.Source, d.Liana)
		}
	}
	how := "edges drawn from the source"
	if v.Full {
		how = fmt.Sprintf("edges of the source with %d of Liana", v.Liana)
	}
	fmt.Fprintf(w, "compared %d %s", v.Source, how)
	if v.Counts > 0 {
		fmt.Fprintf(w, ", %d counts", v.Counts)
	}
	if v.Counters > 0 {
		fmt.Fprintf(w, ", %d counters", v.Counters)
	}
	fmt.Fprint(w, ": ")
	if v.Different == 0 {
		fmt.Fprint(w, "no difference")
	} else {
		fmt.Fprintf(w, "%d differences", v.Different)
	}
	if v.Settled > 0 {
		fmt.Fprintf(w, " (%d more were gone when looked at again)", v.Settled)
	}
	if v.Repaired > 0 {
		fmt.Fprintf(w, ", %d repaired", v.Repaired)
	}
	if v.Rejected > 0 {
		fmt.Fprintf(w, "; %d rows of the source are no edges", v.Rejected)
	}
	fmt.Fprintln(w)
	if v.Skipped > 0 {
		fmt.Fprintf(w, "not compared: %d edges of vertices that are hidden, or are being hidden, restored or deleted\n", v.Skipped)
	}
	if v.SkippedCounts > 0 {
		fmt.Fprintf(w, "not compared: %d counts of lists with more than %d edges; use --full\n", v.SkippedCounts, maxNeighbors)
	}
	if p := v.Plan; p != nil {
		fmt.Fprintf(w, "dry run: --repair would add %d, update %d and delete %d edges\n", p.Add, p.Update, p.Delete)
	}
}

// otherSide is what Liana is compared with.
type otherSide interface {
	Source
	// sample reads about n rows at random places.
	sample(ctx context.Context, n int) (rowReader, error)
	// look reads the rows of some edges as they are now; there may be none.
	look(ctx context.Context, m *mapping, edges []edgeID) (rowReader, error)
	// count is how many edges a vertex has now, or false where that is not cheap to say.
	count(ctx context.Context, m *mapping, d lianav1.Direction, id uint64) (n uint64, known bool, err error)
	// neighbors returns the ids at the other ends of a list whose count is known. It may stop
	// after limit ids, and may repeat some.
	neighbors(ctx context.Context, m *mapping, d lianav1.Direction, id uint64, limit int) ([]string, error)
}
