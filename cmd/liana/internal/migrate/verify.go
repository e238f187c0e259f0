package migrate

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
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

// Validate returns a usage error for invalid options.
func (o *VerifyOptions) Validate() error {
	if !o.Repair && (o.DryRun || o.SaveDir != "") {
		return cli.Usagef("--dry-run and --save-dir require --repair")
	}
	if o.Duplicates != "first" && o.Duplicates != "last" {
		return cli.Usagef("--duplicates: want first or last, got %q", o.Duplicates)
	}
	if o.Samples < 1 || o.Tolerance < 0 || o.MaxListed < 0 {
		return cli.Usagef("--samples: want 1 or more; --tolerance and --limit: 0 or more")
	}
	return nil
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

// Verify compares source with target, and repairs the target's edges if opts.Repair is set. The
// options must be valid. Differences are returned in the report, not as errors.
func Verify(ctx context.Context, source LiveSource, target Target, opts VerifyOptions, console cli.Console) (Report, error) {
	info := source.info()
	v := &verifier{
		source: source, target: target, opts: opts, console: console, defaultTime: info.defaultTime,
		counters:     &load.CounterSync{Client: target.Counters, ReadSource: info.readCounters},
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
