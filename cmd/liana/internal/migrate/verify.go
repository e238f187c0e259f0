package migrate

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// VerifyOptions configure Verify. The fields correspond to the flags of "liana migrate verify".
type VerifyOptions struct {
	Full        bool
	Repair      bool
	DryRun      bool
	TrustSource bool
	SaveDir     string
	Samples     int
	Tolerance   time.Duration
	Duplicates  string // "first", "last", or empty as in ImportOptions
	MaxListed   int
}

// Validate returns a usage error for invalid options.
func (o *VerifyOptions) Validate() error {
	if !o.Repair && (o.DryRun || o.TrustSource || o.SaveDir != "") {
		return cli.Usagef("--dry-run, --trust-source and --save-dir require --repair")
	}
	if o.Samples < 1 || o.Tolerance < 0 || o.MaxListed < 0 {
		return cli.Usagef("--samples must be at least 1, and --tolerance and --limit must not be negative")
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

// Report is the result of Verify.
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
	// SkippedCounts is the number of edge lists whose length was not verified because it exceeds
	// MaxNeighbors.
	SkippedCounts uint64 `json:"skipped_counts"`
	// Plan describes what a repair would change. It is set only in a dry run.
	Plan *RepairPlan `json:"plan,omitempty"`
	// Saved is the file with copies of the edges that the repair deleted or overwrote, if there are any.
	Saved string `json:"saved_file,omitempty"`
}

// Verify compares source with target, and repairs the target's edges if opts.Repair is set. The
// options must be valid. Differences are returned in the report, not as errors.
func Verify(
	ctx context.Context, source LiveSource, target Target, opts VerifyOptions, console cli.Console,
) (_ Report, err error) {
	if opts.Repair {
		if err := target.checkFence(ctx); err != nil {
			return Report{}, err
		}
		if err := source.requirePrimary(ctx); err != nil {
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
	err = compare(ctx)
	return v.report, err
}

func newVerifier(
	ctx context.Context, source LiveSource, target Target, opts VerifyOptions, console cli.Console,
) (*verifier, error) {
	info := source.info()
	v := &verifier{
		source:      source,
		target:      target,
		opts:        opts,
		console:     console,
		defaultTime: info.defaultTime,
		counters:    &load.CounterSync{Client: target.Counters, ReadSource: info.readCounters},
		inactive:    &inactiveVertices{client: target.Graph},
		shardedBy:   info.shardedBy,
		batch:       make(map[edgeID]*edgeState),
		report:      Report{Full: opts.Full, Differences: []Difference{}},
	}

	if _, err := prepare(ctx, source, target, opts.Duplicates, samplePageRows); err != nil {
		return nil, err
	}
	v.addTypes(info.mappings)
	v.tallies = make([]typeTally, len(v.types))
	return v, nil
}

// addTypes adds each (edge type, destination type) pair in mappings to the types to verify. Edges
// to other destination types are neither compared nor repaired.
func (v *verifier) addTypes(mappings []*Mapping) {
	for _, m := range mappings {
		for _, to := range m.vertices.to {
			if v.typeIndex(m.Type, to.name) < 0 {
				v.types = append(v.types, comparedType{
					name:       m.Type,
					from:       m.vertices.from,
					to:         to,
					def:        m.def,
					properties: m.hasProperties,
					expiry:     m.hasExpiry,
				})
			}

			t := &v.types[v.typeIndex(m.Type, to.name)] // Only some of a type's Redis patterns may have a label.
			t.labels = t.labels || m.hasLabels
			if m.labelRows && m.def.Labels == graph.ManyLabels {
				t.united = true
			}
		}
	}
}

// edgeLookup asks for the rows of an edge. tables is as in sqltable.Lookup.
type edgeLookup struct {
	edgeID
	tables []int
}

// LiveSource is a Source that supports point lookups, so that it can be verified while it changes.
type LiveSource interface {
	Source
	// requirePrimary returns an error if a lookup could miss a current row, because a server is a replica
	// or the source has gained a table.
	requirePrimary(ctx context.Context) error
	// sample reads about n random rows.
	sample(ctx context.Context, n int) (rowReader, error)
	// lookup reads the current rows, if any, of the given edges. It may return other rows too.
	lookup(ctx context.Context, t comparedType, edges []edgeLookup) (rowReader, error)
	// count returns the number of edges of a vertex. known is false if counting would be expensive.
	count(ctx context.Context, t comparedType, d lianav1.Direction, id string) (n uint64, known bool, err error)
	// neighbors returns the IDs of a vertex's neighbors. It may be called only if count returned known=true
	// for the same arguments. It may stop once it reaches the limit, and may return duplicates.
	neighbors(ctx context.Context, t comparedType, d lianav1.Direction, id string, limit int) ([]string, error)
}
