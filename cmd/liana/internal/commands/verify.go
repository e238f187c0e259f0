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

// VerifyOptions are the flags of all comparisons.
type VerifyOptions struct {
	Full       bool
	Repair     bool
	DryRun     bool
	SaveDir    string
	Samples    int
	Tolerance  time.Duration
	Duplicates string
	MaxListed  int
}

func addVerifyFlags(f *VerifyOptions, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.Full, "full", false, "compare every edge, both ways, instead of samples")
	flags.BoolVar(&f.Repair, "repair", false, "change the edges of Liana that still differ to what the source has")
	flags.BoolVar(&f.DryRun, "dry-run", false, "with --repair: show what would change, and change nothing")
	flags.StringVar(&f.SaveDir, "save-dir", "", "with --repair: directory in which edges are saved before they are deleted or overwritten (default: the current one)")
	flags.IntVar(&f.Samples, "samples", 1000, "how many edges are drawn without --full")
	flags.DurationVar(&f.Tolerance, "tolerance", time.Second, "by how much times may differ")
	flags.StringVar(&f.Duplicates, "duplicates", "first", "of several rows of one edge, the one that counts: first, or last")
	flags.IntVar(&f.MaxListed, "limit", 100, "differences to show; all are counted")
	cmd.MarkFlagsMutuallyExclusive("full", "samples")
}

// Validate returns a usage error for invalid options.
func (o *VerifyOptions) Validate() error {
	if !o.Repair && (o.DryRun || o.SaveDir != "") {
		return Usagef("--dry-run and --save-dir require --repair")
	}
	if o.Duplicates != "first" && o.Duplicates != "last" {
		return Usagef("--duplicates: want first or last, got %q", o.Duplicates)
	}
	if o.Samples < 1 || o.Tolerance < 0 || o.MaxListed < 0 {
		return Usagef("--samples: want 1 or more; --tolerance and --limit: 0 or more")
	}
	return nil
}

const verifyHelp = `Without --full, edges at random places are looked up in Liana, and for some of their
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

func newVerifyCommand(env *Env) *cobra.Command {
	return newGroup("verify", "Compare a database or a Redis with Liana",
		newVerifyTableCommand(env, "mysql"), newVerifyTableCommand(env, "postgres"), newVerifyRedisCommand(env))
}

func newVerifyTableCommand(env *Env, scheme string) *cobra.Command {
	flags := new(struct {
		VerifyOptions
		TableOptions
	})
	cmd := &cobra.Command{
		Use:   scheme + " URL",
		Short: "Compare a table with the edges of Liana",
		Long: "Compare a table with the edges of Liana. The table is told as in \"import " + scheme + "\".\n\n" + verifyHelp +
			"\n\nLooking again asks the table for single edges: an index that begins with the column of src\nor dst makes that quick.",
		Example: fmt.Sprintf(`  liana verify %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,time=created_at --type like --from user --to note
  liana verify %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id --type like --from user --to note --full -o json`,
			scheme, scheme, scheme, scheme),
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.VerifyOptions.Validate(); err != nil {
				return err
			}
			if err := flags.TableOptions.Compile(time.Now()); err != nil {
				return err
			}
			table, err := OpenTable(cmd.Context(), scheme, args[0], &flags.TableOptions, env.Logf)
			if err != nil {
				return &ExitError{Code: exitNotChecked, Err: err}
			}
			defer table.Close()
			return runVerify(cmd.Context(), env, table, flags.VerifyOptions)
		},
	}
	addVerifyFlags(&flags.VerifyOptions, cmd)
	addTableFlags(&flags.TableOptions, cmd)
	return cmd
}

func newVerifyRedisCommand(env *Env) *cobra.Command {
	flags := new(struct {
		VerifyOptions
		RedisOptions
	})
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Compare keys of a Redis with the edges and counters of Liana",
		Long: "Compare keys of a Redis with the edges and counters of Liana. The keys are told as in\n\"import redis\". Counters are all compared, with --full.\n\n" +
			verifyHelp,
		Example: `  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana verify redis redis://cache.example:6379/0 --zset 'likers:{note}=user:like:note' --counter 'views:{note}=note:views' --full
  liana verify redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note' --full --repair --dry-run`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.VerifyOptions.Validate(); err != nil {
				return err
			}
			if err := flags.RedisOptions.Compile(time.Now()); err != nil {
				return err
			}
			if !flags.Full && !flags.HasEdges() {
				return Usagef("counters are not sampled: add --full to compare them")
			}
			if !flags.Full && flags.HasCounters() {
				env.Logf("warning: counters are not sampled: add --full to compare them")
			}
			keys, err := OpenRedis(cmd.Context(), args[0], &flags.RedisOptions, env.Logf)
			if err != nil {
				return &ExitError{Code: exitNotChecked, Err: err}
			}
			defer keys.Close()
			return runVerify(cmd.Context(), env, keys, flags.VerifyOptions)
		},
	}
	addVerifyFlags(&flags.VerifyOptions, cmd)
	addRedisFlags(&flags.RedisOptions, cmd)
	return cmd
}

// Difference is one thing on which the sides do not agree.
type Difference struct {
	// missing (Liana has it not), extra (only Liana has it), time, properties, count or
	// counter.
	Kind string `json:"kind"`
	Item string `json:"what"`
	// What each side says.
	Source string `json:"source"`
	Liana  string `json:"liana"`
}

// Report is the result of a comparison.
type Report struct {
	Full bool `json:"full"`
	// Edges that the source and Liana were found to have; without --full those drawn.
	SourceEdges uint64 `json:"source_edges"`
	LianaEdges  uint64 `json:"liana_edges"`
	Counts      uint64 `json:"counts"`
	Counters    uint64 `json:"counters"`
	// Rows of the source that are no edges.
	Rejected uint64 `json:"rejected_rows"`
	// Found at first, and settled when looked at again.
	Resolved        uint64       `json:"settled"`
	Repaired        uint64       `json:"repaired"`
	DifferenceCount uint64       `json:"different"`
	Differences     []Difference `json:"differences"`
	// Edges of the source that were not compared because one of their vertices is inactive.
	Skipped uint64 `json:"skipped_edges"`
	// Counts that were not compared because their lists are longer than MaxNeighbors.
	SkippedCounts uint64 `json:"skipped_counts"`
	// What a repair would change; set only by --dry-run.
	Plan *RepairPlan `json:"plan,omitempty"`
	// Files with the edges that the repair deleted or overwrote.
	Saved []string `json:"saved_files,omitempty"`
}

func runVerify(ctx context.Context, env *Env, source LiveSource, opts VerifyOptions) error {
	report, err := Verify(ctx, source, migrationTarget(env), opts, env.Console)
	if err != nil {
		return &ExitError{Code: exitNotChecked, Err: err}
	}
	if err := env.Out.Value(report, func(w io.Writer) { printVerifyReport(w, report) }); err != nil {
		return err
	}
	if report.DifferenceCount > 0 {
		return &ExitError{Code: exitFaults}
	}
	return nil
}

// Verify compares source with target, and repairs the target's edges if opts.Repair is set. The
// options must be valid. Differences are returned in the report, not as errors.
func Verify(ctx context.Context, source LiveSource, target Target, opts VerifyOptions, console Console) (Report, error) {
	info := source.info()
	v := &verifier{
		source: source, target: target, opts: opts, console: console, defaultTime: info.defaultTime,
		counters:     &CounterSync{Client: target.Counters, ReadSource: info.readCounters},
		inactive:     &inactiveVertices{client: target.Graph},
		seenInSource: make(map[edgeID]bool),
		report:       Report{Full: opts.Full, Differences: []Difference{}},
	}
	if err := v.addTypes(ctx, info.mappings); err != nil {
		return Report{}, err
	}
	compare := v.compareSamples
	if opts.Full {
		compare = v.compareAll
	}
	err := compare(ctx)
	return v.report, err
}

// addTypes checks the edge types to compare against the schema, and notes which are symmetric.
func (v *verifier) addTypes(ctx context.Context, mappings []*Mapping) error {
	response, err := v.target.Admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}
	// An option that this client does not know could change what counts as a difference.
	schema, err := graph.ParseSchema([]byte(response.GetYaml()))
	if err != nil {
		return fmt.Errorf("cannot read the schema of the server; use a client of the same version: %w", err)
	}
	for _, m := range mappings {
		if err := CheckSchema(ctx, v.target.Graph, m); err != nil {
			return err
		}
		def, ok := schema.EdgeType(m.Type)
		if !ok {
			return fmt.Errorf("edge type %q was added to the schema just now; run the command again", m.Type)
		}
		if v.typeIndex(m) < 0 {
			v.types = append(v.types, comparedType{m, def.Symmetric})
		}
	}
	return nil
}

func printVerifyReport(w io.Writer, v Report) {
	if len(v.Differences) > 0 {
		fmt.Fprintln(w, "DIFFERENCE\tWHAT\tSOURCE\tLIANA")
		for _, d := range v.Differences {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", d.Kind, d.Item, d.Source, d.Liana)
		}
	}
	how := "edges drawn from the source"
	if v.Full {
		how = fmt.Sprintf("edges of the source with %d of Liana", v.LianaEdges)
	}
	fmt.Fprintf(w, "compared %d %s", v.SourceEdges, how)
	if v.Counts > 0 {
		fmt.Fprintf(w, ", %d counts", v.Counts)
	}
	if v.Counters > 0 {
		fmt.Fprintf(w, ", %d counters", v.Counters)
	}
	fmt.Fprint(w, ": ")
	if v.DifferenceCount == 0 {
		fmt.Fprint(w, "no difference")
	} else {
		fmt.Fprintf(w, "%d differences", v.DifferenceCount)
	}
	if v.Resolved > 0 {
		fmt.Fprintf(w, " (%d more were gone when looked at again)", v.Resolved)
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
		fmt.Fprintf(w, "not compared: %d counts of lists with more than %d edges; use --full\n", v.SkippedCounts, MaxNeighbors)
	}
	if p := v.Plan; p != nil {
		fmt.Fprintf(w, "dry run: --repair would add %d, update %d and delete %d edges\n", p.Add, p.Update, p.Delete)
	}
}

// LiveSource is what Liana is compared with.
type LiveSource interface {
	Source
	// sample reads about n rows at random places.
	sample(ctx context.Context, n int) (rowReader, error)
	// lookup reads the rows of some edges as they are now; there may be none.
	lookup(ctx context.Context, m *Mapping, edges []edgeID) (rowReader, error)
	// count is how many edges a vertex has now, or false where that is not cheap to say.
	count(ctx context.Context, m *Mapping, d lianav1.Direction, id uint64) (n uint64, known bool, err error)
	// neighbors returns the ids at the other ends of a list whose count is known. It may stop
	// after limit ids, and may repeat some.
	neighbors(ctx context.Context, m *Mapping, d lianav1.Direction, id uint64, limit int) ([]string, error)
}
