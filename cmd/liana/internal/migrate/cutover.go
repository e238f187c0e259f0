package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// This file and audit.go have the comparisons of a cutover. Package cutover gives their order.

// FullComparison returns the options for a comparison of all edges that repairs nothing.
func FullComparison(duplicates string, tolerance time.Duration) VerifyOptions {
	return VerifyOptions{
		Full:       true,
		Duplicates: duplicates,
		Tolerance:  tolerance,
		Samples:    1,
		MaxListed:  20,
		MaxRepairs: MaxSuspects,
	}
}

// Prove returns an error unless Liana has exactly the edges of source. If policy is "skip", it accepts invalid
// rows. The report is nil unless the comparison has finished.
func Prove(
	ctx context.Context, source LiveSource, target Target, opts VerifyOptions, policy string, console cli.Console,
) (*Report, error) {
	if err := source.requirePrimary(ctx); err != nil {
		return nil, err
	}
	start, err := target.Counters.Get(ctx, tokenRequest(""))
	if err != nil {
		return nil, err
	}

	report, err := Verify(ctx, source, target, opts, console)
	if err != nil {
		return nil, err
	}

	// The source may have failed over or gained a table during the comparison.
	if err := source.requirePrimary(ctx); err != nil {
		return nil, err
	}

	restored, err := target.restoredSince(ctx, start.GetToken())
	switch {
	case restored:
		return nil, errors.New("the cluster was restored from a backup during the comparison")
	case err != nil:
		return nil, err
	case report.DifferenceCount > 0:
		return &report, notCaughtUp(&report)
	case report.Rejected > 0 && policy != "skip":
		return &report, fmt.Errorf("the source has %s that Liana would lose; list them with \"liana import\" and "+
			"--policy skip, and correct them or add that flag here", cli.Plural(report.Rejected, "invalid row"))
	}
	return &report, nil
}

// CheckCaughtUp compares all edges with the table, and returns an error if any differ. Having read all
// events does not prove that, because the connector may have stopped.
func (f *Follower) CheckCaughtUp(ctx context.Context) error {
	report, err := Verify(ctx, f.source, f.v.target, FullComparison(f.v.opts.Duplicates, time.Second), f.v.console)
	if err == nil && report.DifferenceCount > 0 {
		return notCaughtUp(&report)
	}
	return err
}

func notCaughtUp(r *Report) error {
	found := cli.Plural(r.DifferenceCount, "difference")
	if len(r.Differences) > 0 {
		found += fmt.Sprintf(", such as %s (%s)", r.Differences[0].Item, r.Differences[0].Kind)
	}
	return fmt.Errorf("the cluster has not caught up: found %s; check that every write to the source reaches "+
		`Liana, or run "liana verify" with --full --repair`, found)
}

// Databases returns the address of each database of the source.
func (f *Follower) Databases() (addresses []string) {
	for _, d := range f.source.Databases {
		addresses = append(addresses, d.Address)
	}
	return addresses
}

// WriteMarkers calls [sqltable.Set.WriteMarkers].
func (f *Follower) WriteMarkers(ctx context.Context, table string, values func(address string) []string) error {
	return f.source.WriteMarkers(ctx, table, values)
}

// AwaitWriters calls [sqltable.Set.AwaitWriters].
func (f *Follower) AwaitWriters(ctx context.Context) error { return f.source.AwaitWriters(ctx) }

// CheckAwaitWriters calls [sqltable.Set.CheckAwaitWriters].
func (f *Follower) CheckAwaitWriters(ctx context.Context) error {
	return f.source.CheckAwaitWriters(ctx)
}

// Drain is like a final Sync, but writes only the edges that have not changed since the position of a
// ChangeTracker. The cluster accepts the writes of an attempt until it is complete, so only this condition keeps a
// delayed one from undoing a write of the application.
func (f *Follower) Drain(ctx context.Context, changes []Change, position string) (map[RowKey]string, error) {
	client := f.v.target.Graph
	defer func() { f.v.target.Graph = client }()

	f.v.target.Graph = unchangedSinceClient{GraphClient: client, position: position}
	return f.Sync(ctx, changes, true)
}

// unchangedSinceClient makes each mutation fail if its edge has changed since a position.
type unchangedSinceClient struct {
	lianav1.GraphClient
	position string
}

func (c unchangedSinceClient) MutateEdges(
	ctx context.Context, req *lianav1.MutateEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	req.UnchangedSince = c.position
	return c.GraphClient.MutateEdges(ctx, req, opts...)
}

// CompareLate compares the edges of the changes, and writes nothing. It returns a difference in conflicts if its
// edge has changed in Liana, and in late otherwise.
func (f *Follower) CompareLate(
	ctx context.Context, changes []Change, changed *ChangeTracker,
) (late, conflicts []Difference, _ error) {
	f.v.deleteHidden = false
	f.v.beginBatch(nil)
	for _, change := range changes {
		if id, ok := f.identify(change.Key); ok {
			f.v.tables[id] = unite(f.v.tables[id], change.Tables)
		}
	}

	for part := range slices.Chunk(slices.Collect(maps.Keys(f.v.tables)), MaxSuspects) {
		mismatches, err := f.v.compareEdges(ctx, part)
		if err != nil {
			return nil, nil, err
		}
		if _, err := changed.catchUp(ctx); err != nil {
			return nil, nil, err
		}

		for _, d := range mismatches {
			if changed.has(&f.v.types[d.id.typeIndex], d.id) {
				conflicts = append(conflicts, d.Difference)
			} else {
				late = append(late, d.Difference)
			}
		}
	}
	return late, conflicts, nil
}
