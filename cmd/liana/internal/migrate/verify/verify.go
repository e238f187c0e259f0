package verify

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
)

// Options configure Run. The fields correspond to the flags of "liana migrate verify".
type Options struct {
	Full        bool
	Repair      bool
	DryRun      bool
	TrustSource bool
	SaveDir     string
	Samples     int
	Tolerance   time.Duration
	Duplicates  string // "first", "last", or empty as in an import
	MaxListed   int
	// RestoreErased lets a repair add the edges of vertices that have been deleted.
	RestoreErased bool
}

// Validate returns a usage error for invalid options.
func (o *Options) Validate() error {
	if !o.Repair && (o.DryRun || o.TrustSource || o.SaveDir != "") {
		return cli.Usagef("--dry-run, --trust-source and --save-dir require --repair")
	}
	if o.RestoreErased && !o.Repair {
		return cli.Usagef("--restore-erased requires --repair")
	}
	if o.Samples < 1 || o.Tolerance < 0 || o.MaxListed < 0 {
		return cli.Usagef("--samples must be at least 1, and --tolerance and --show must not be negative")
	}
	return nil
}

// Difference describes an edge, edge count or counter that differs between the source and Liana.
type Difference struct {
	// Kind is "missing" (only in the source), "extra" (only in Liana), "time", "properties", "labels",
	// "expire_at", "count" or "counter".
	Kind string `json:"kind"`
	Item string `json:"item"`
	// Source and Liana are the values on each side.
	Source string `json:"source"`
	Liana  string `json:"liana"`
}

// Report is the result of Run.
type Report struct {
	Full bool `json:"full"`
	// These fields count the items that were compared. LianaEdges is set only in a full comparison.
	SourceEdges uint64 `json:"source_edges"`
	LianaEdges  uint64 `json:"liana_edges"`
	Counts      uint64 `json:"counts"`
	Counters    uint64 `json:"counters"`
	// Rejected counts the source rows that are not valid edges.
	Rejected uint64 `json:"rejected_rows"`
	// Resolved counts the differences that disappeared when they were rechecked.
	Resolved uint64 `json:"resolved"`
	Repaired uint64 `json:"repaired"`
	// Lost counts the remaining differences whose repair lost against a write or delete that is at least
	// as new. It applies to edge types that resolve conflicts by time.
	Lost uint64 `json:"lost_repairs,omitempty"`
	// DifferenceCount and Differences describe the differences that remain after any repair.
	DifferenceCount uint64       `json:"difference_count"`
	Differences     []Difference `json:"differences"`
	// Skipped counts the edges not compared because a vertex is hidden, or is being unhidden or deleted.
	Skipped uint64 `json:"skipped_edges"`
	// HiddenVertices counts the hidden vertices of the compared types, in a full comparison.
	HiddenVertices uint64 `json:"hidden_vertices"`
	// HiddenDifferences counts the differences that concern their edges.
	HiddenDifferences uint64 `json:"hidden_differences,omitempty"`
	// SkippedCounts is the number of edge lists whose length was not verified because it exceeds
	// MaxNeighbors.
	SkippedCounts uint64 `json:"skipped_counts"`
	// Plan describes what a repair would change. It is set only in a dry run.
	Plan *RepairPlan `json:"plan,omitempty"`
	// Saved is the file with copies of the edges that the repair deleted or overwrote, if there are any.
	Saved string `json:"saved_file,omitempty"`
}

// IsPartial reports whether some of the items that were to be compared could not be.
func (r *Report) IsPartial() bool {
	return r.Rejected > 0 || r.Skipped > 0 || r.SkippedCounts > 0
}

// Run compares source with target, and repairs the target's edges if opts.Repair is set. The
// options must be valid. Differences are returned in the report, not as errors.
func Run(
	ctx context.Context, source datasource.LiveSource, target datasource.Target, opts Options, console cli.Console,
) (_ Report, err error) {
	if opts.Repair {
		if err := target.CheckCutover(ctx); err != nil {
			return Report{}, err
		}
		if err := source.RequirePrimary(ctx); err != nil {
			return Report{}, err
		}
	}

	v, err := newVerifier(ctx, source, target, opts, console)
	if err != nil {
		return Report{}, err
	}
	defer func() { err = errors.Join(err, v.saved.close()) }()
	if opts.DryRun {
		v.report.Plan = new(RepairPlan)
	}

	compare := v.compareSamples
	if opts.Full {
		compare = v.compareAll
	}

	// The result holds only if the cluster still has the edges that were compared or repaired.
	if err := target.History.Advance(ctx); err != nil {
		return Report{}, err
	}
	if err := compare(ctx); err != nil {
		return v.report, err
	}
	return v.report, target.History.Advance(ctx)
}

func newVerifier(
	ctx context.Context, source datasource.LiveSource, target datasource.Target, opts Options, console cli.Console,
) (*verifier, error) {
	info := source.Info()
	v := &verifier{
		source:      source,
		target:      target,
		opts:        opts,
		console:     console,
		defaultTime: info.DefaultTime,
		counters:    &load.CounterSync{Client: target.Counters, ReadSource: info.ReadCounters},
		inactive:    &inactiveVertices{client: target.Graph},
		shardedBy:   info.ShardedBy,
		batch:       make(map[edgeID]*edgeState),
		report:      Report{Full: opts.Full, Differences: []Difference{}},
	}

	first, err := datasource.Prepare(ctx, source, target, opts.Duplicates, pageRows)
	if err != nil {
		return nil, err
	}
	v.schema = first.Schema
	v.addTypes(info.Mappings)
	v.tallies = make([]typeTally, len(v.types))
	return v, nil
}

// addTypes adds each (edge type, destination type) pair in mappings to the types to verify. Edges
// to other destination types are neither compared nor repaired.
func (v *verifier) addTypes(mappings []*datasource.Mapping) {
	for _, m := range mappings {
		provides := m.Attributes()
		for _, variant := range m.Variants() {
			if v.typeIndex(m.Type, variant.DstType) < 0 {
				v.types = append(v.types, comparedType{
					name:       m.Type,
					from:       m.From,
					to:         variant.DstType,
					def:        *m.Def(),
					properties: provides.Properties,
					expiry:     provides.Expiry,
				})
			}

			// Only some of a type's Redis patterns may have a label.
			t := &v.types[v.typeIndex(m.Type, variant.DstType)]
			t.labels = t.labels || provides.Labels
			if provides.LabelRows && t.def.Labels == graph.ManyLabels {
				t.rowPerLabel = true
			}
		}
	}
}
