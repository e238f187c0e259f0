package commands

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// importFlags are the flags that all imports have.
type importFlags struct {
	waitFlag
	loadFlags
	policy       string
	duplicates   string
	rejectsFile  string
	noResume     bool
	progressFile string
	rate         int
}

// loadFlags are the flags of commands that send many edges.
type loadFlags struct {
	batch, inFlight int
}

func (f *loadFlags) register(cmd *cobra.Command) {
	cmd.Flags().IntVar(&f.batch, "batch", 1000, "edges in one request (1 to 10000)")
	cmd.Flags().IntVar(&f.inFlight, "in-flight", 8, "requests on the way at once (1 to 256)")
}

func (f *loadFlags) check() error {
	if f.batch < 1 || f.batch > maxBatch {
		return usagef("--batch: want 1 to %d, got %d", maxBatch, f.batch)
	}
	if f.inFlight < 1 || f.inFlight > maxInFlight {
		return usagef("--in-flight: want 1 to %d, got %d", maxInFlight, f.inFlight)
	}
	return nil
}

func (f *importFlags) register(cmd *cobra.Command, source string) {
	f.waitFlag.register(cmd)
	f.loadFlags.register(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.policy, "policy", "stop", "at a bad row: stop, or skip it and go on")
	flags.StringVar(&f.duplicates, "duplicates", "first", "of several rows of one edge, and of an edge that is there, the time and properties that stay: first, or last")
	flags.StringVar(&f.rejectsFile, "rejects", "", "write bad rows to this CSV file (default: the standard error)")
	flags.StringVar(&f.progressFile, "progress-file", "", "where progress is kept (default: "+source+".liana-progress)")
	flags.IntVar(&f.rate, "rate", 0, "rows a second at most (0: as fast as it goes)")
	flags.Bool("resume", true, "go on where an earlier import of the same source ended")
	flags.BoolVar(&f.noResume, "no-resume", false, "start from the beginning")
	cmd.MarkFlagsMutuallyExclusive("resume", "no-resume")
}

func (f *importFlags) check(cmd *cobra.Command) error {
	if f.policy != "stop" && f.policy != "skip" {
		return usagef("--policy: want stop or skip, got %q", f.policy)
	}
	if f.duplicates != "first" && f.duplicates != "last" {
		return usagef("--duplicates: want first or last, got %q", f.duplicates)
	}
	if f.rate < 0 {
		return usagef("--rate: want rows a second, or 0 for no limit, got %d", f.rate)
	}
	if resume, _ := cmd.Flags().GetBool("resume"); !resume { // --resume=false
		f.noResume = true
	}
	return f.loadFlags.check()
}

func (c *cli) importCommand() *cobra.Command {
	return group("import", "Add edges from a file, a database or a Redis",
		c.importFileCommand(), c.importTableCommand("mysql"), c.importTableCommand("postgres"), c.importRedisCommand())
}

// origin is what an import reads.
type origin interface {
	// identity tells one origin from others, and from itself after a change that
	// forbids to go on in its middle.
	identity() string
	// batches reads from a place on that a batch told; nil is the beginning.
	batches(ctx context.Context, after json.RawMessage) (batchSource, error)
}

// importJob is one import: what is read, and how it becomes edges.
type importJob struct {
	origin
	// What the origin is called, and one row of it: "file" and "line".
	noun, unit string
	// The flags that give rows their meaning: others are another import.
	mapping any
	// Where progress is kept where no flag says so; empty: nowhere.
	progressName string
	// The time that rows without one get, or 0.
	noTime int64
	// Where the origin has counters.
	counters *counterLoader
	// Refuses files that the import must not write to; may be nil.
	spare func(rejects string, progress progressFile) error
}

// runImport runs one import from the first question to the summary.
func (c *cli) runImport(cmd *cobra.Command, flags *importFlags, job *importJob, ends []*mapping) error {
	ctx := cmd.Context()
	wait, err := flags.wait()
	if err != nil {
		return err
	}
	client, err := c.graph()
	if err != nil {
		return err
	}
	run := &importRun{cli: c, stop: flags.policy == "stop", unit: job.unit, noTime: job.noTime, bar: c.newProgress("rows")}
	if run.checkpoint, err = c.newCheckpoint(ctx, client, job, ends); err != nil {
		return err
	}
	if job.progressName != "" {
		run.progress.name = job.progressName
		if flags.progressFile != "" {
			run.progress.name = flags.progressFile
		}
	}
	if job.spare != nil {
		if err := job.spare(flags.rejectsFile, run.progress); err != nil {
			return err
		}
	}
	if !flags.noResume {
		if err := run.resume(ctx, job.noun); err != nil {
			return err
		}
	}
	if err := run.openRejects(flags.rejectsFile); err != nil {
		return err
	}
	source, err := job.batches(ctx, run.checkpoint.At)
	if err != nil {
		return run.end(err)
	}
	l := &loader{client: client, wait: wait, inFlight: flags.inFlight, timeout: c.timeout,
		stall: c.stallLimit(cmd, loadStall), retryFor: defaultRetryFor, renew: flags.duplicates == "last", counters: job.counters,
		source: throttle(source, flags.rate), settled: run.settled}
	l.onRetry = retryNotice(cmd.ErrOrStderr(), l.retryFor)
	err = l.run(ctx)
	if err == nil {
		err = run.stillThere(ctx, l)
	}
	return run.end(err)
}

// newCheckpoint is where a job begins that none went before.
func (c *cli) newCheckpoint(ctx context.Context, client lianav1.GraphClient, job *importJob, ends []*mapping) (checkpoint, error) {
	described, err := json.Marshal(job.mapping)
	if err != nil {
		return checkpoint{}, fmt.Errorf("describing the import: %w", err)
	}
	admin, err := c.admin()
	if err != nil {
		return checkpoint{}, err
	}
	status, err := call(ctx, c, admin.GetStatus, new(lianav1.GetStatusRequest))
	if err != nil {
		return checkpoint{}, err
	}
	for _, m := range ends {
		if err := c.probe(ctx, client, m); err != nil {
			return checkpoint{}, err
		}
	}
	token, err := c.tokenAfter(ctx, "")
	return checkpoint{Source: job.identity(), Mapping: string(described), Cluster: status.GetClusterId(), Token: token}, err
}

// tokenAfter returns a token of the cluster as it is now, if that goes on from an earlier one.
// Any counter has one, there or not.
func (c *cli) tokenAfter(ctx context.Context, earlier string) (string, error) {
	answer, err := ask(ctx, c, c.counters, lianav1.CountersClient.Get, &lianav1.GetCounterRequest{
		Counter:     &lianav1.CounterRef{Key: "import"},
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE, Token: earlier},
	})
	return answer.GetToken(), err
}

// probe asks the server whether the types fit its schema before the first row is sent:
// rows carry ids only.
func (c *cli) probe(ctx context.Context, client lianav1.GraphClient, m *mapping) error {
	_, err := call(ctx, c, client.HasEdge, &lianav1.HasEdgeRequest{
		Src: &lianav1.Vertex{Type: m.From, Id: 1}, Type: m.Type, Dst: &lianav1.Vertex{Type: m.To, Id: 1}})
	if err != nil && refused(err) {
		return annotate(err, fmt.Sprintf("--type %s --from %s --to %s", m.Type, m.From, m.To))
	}
	return err
}
