package api

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
	"github.com/lianadb/liana/server/internal/schemachange"
)

// schemaSyncer coordinates the node's schema with the shards. See router.Router for its methods.
type schemaSyncer interface {
	schemachange.Shards
	SyncSchema(ctx context.Context) error
	FeatureLevel() uint32
}

// schemaSource implements graph.SchemaSource.
type schemaSource struct {
	LocalBackend
	schemaSyncer
}

func (s *adminService) GetSchema(context.Context, *pb.GetSchemaRequest) (*pb.GetSchemaResponse, error) {
	schema := s.schema()
	return &pb.GetSchemaResponse{
		Yaml:    schema.YAML(),
		Version: schema.Version,
		Time:    s.now().UnixMicro(),
	}, nil
}

// maxListedChanges limits the schema changes listed in a PutSchemaResponse. The message stays below
// gRPC's 4 MiB limit even with the longest type names.
const maxListedChanges = 5000

// maxListedWarnings limits the warnings in a PutSchemaResponse for the same reason.
const maxListedWarnings = 100

func (s *adminService) PutSchema(ctx context.Context, req *pb.PutSchemaRequest) (*pb.PutSchemaResponse, error) {
	file, err := graph.ReadSchema([]byte(req.GetYaml()))
	if err != nil {
		return nil, err
	}

	if file.SavedVersion() > s.schema().Version { // The file may come from a node that has a newer schema.
		if err := s.schemas.SyncSchema(ctx); err != nil {
			return nil, err
		}
	}

	var resp *pb.PutSchemaResponse
	var firstVersion uint64
	var applied *graph.Schema
	err = s.cluster.EditSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		if resp == nil {
			firstVersion = current.Version
		}

		next, err := current.SuccessorAt(file, s.now().UnixMicro())
		switch want := req.GetIfVersion(); {
		case err != nil:
			return nil, err
		case want != 0 && !current.IsCurrent(want) && next != current:
			return nil, fmt.Errorf("%w: if_version: the cluster has version %d, not %d; "+
				"review the change again with a dry run", graph.ErrSchema, current.Version, want)
		case !current.IsCurrent(firstVersion) && next.RenamesOrDrops(current):
			return nil, fmt.Errorf(
				"%w: another change created version %d during this call; review the change again with a dry run",
				graph.ErrSchema, current.Version)
		}

		if next, err = s.markNewCounters(current, next); err != nil {
			return nil, err
		}

		resp = &pb.PutSchemaResponse{
			Version:  next.Version,
			Changed:  next != current,
			Changes:  abbreviate(next.Diff(current), maxListedChanges),
			Warnings: abbreviate(next.Warnings(), maxListedWarnings),
		}
		if req.GetDryRun() || !req.GetConfirm() {
			hasVersion := file.SavedVersion() != 0 || req.GetIfVersion() != 0
			resp.ConfirmationReason = s.confirmationReason(ctx, current, next, hasVersion)
		}

		if req.GetDryRun() {
			resp.Version = current.Version
			return current, nil
		}
		if resp.ConfirmationReason != "" {
			return nil, unconfirmedError(resp.ConfirmationReason)
		}

		applied = next
		return next, nil
	})

	if err == nil && !req.GetDryRun() {
		s.finish(ctx, applied, resp)
	}
	if err == nil && !resp.Changed && s.schema().Version > resp.Version && !s.schema().IsCurrent(resp.Version) {
		err = graph.ErrSchemaChanged // The file was compared with an outdated schema.
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// markNewCounters returns next, the successor of current, with the derived counters that must be computed marked as
// incomplete. It returns an error if the cluster's feature level does not allow the result.
func (s *adminService) markNewCounters(current, next *graph.Schema) (*graph.Schema, error) {
	marked := next.WithNewCountersIncomplete(current)
	if marked == current {
		return current, nil
	}

	err := marked.CheckFeatureLevel(s.schemas.FeatureLevel())
	if err != nil && marked != next {
		return nil, fmt.Errorf("cannot compute a derived counter from existing data yet: %w", err)
	}
	return marked, err
}

const (
	// computationWait is how long PutSchema waits for derived counters, which suffices in a small cluster.
	computationWait         = 2 * time.Second
	computationPollInterval = 50 * time.Millisecond
)

// finish waits for all shards to apply a schema, so that no later write can use the previous names or limits. It also
// finishes what it can in a short time, and leaves the rest to the leader of the catalog. It updates resp.
func (s *adminService) finish(ctx context.Context, applied *graph.Schema, resp *pb.PutSchemaResponse) {
	ctx, cancel := context.WithTimeout(ctx, 2*graph.LeaderTimeout)
	defer cancel()

	finisher := schemachange.Finisher{Catalog: s.cluster, Shards: s.schemas, Now: s.now}
	latest := applied
	for start := time.Now(); ; {
		next, err := finisher.Step(ctx, latest)
		if err != nil {
			resp.Pending = true
			break
		}
		if next.Version != latest.Version {
			latest = next
			continue
		}
		if !latest.IsUnfinished() || time.Since(start) > computationWait {
			break
		}
		_ = wait.Sleep(ctx, computationPollInterval) // The next step reports an expired deadline.
	}

	resp.Version = latest.Version
	if latest.ExcludesPeriods(applied) {
		resp.Warnings = append(resp.Warnings, "earlier increments are in no period, so windows and rankings start at "+
			"the periods.since that the schema now has; see docs/data-model.md#change-the-periods")
	}
	if len(latest.IncompleteCounters()) > 0 {
		resp.Warnings = append(resp.Warnings, "a derived counter cannot be read until `liana jobs` no longer lists it")
	}
}

// unconfirmedError returns the refusal of a change. It keeps room for the remedy within the limit of an error's text.
func unconfirmedError(reason string) error {
	const maxReasonBytes = 850
	if len(reason) > maxReasonBytes {
		reason = rpcerr.Truncate(reason, maxReasonBytes) + " (a dry run lists the other reasons)"
	}
	return fmt.Errorf("%w: %s; set confirm (--yes) to apply it", graph.ErrUnconfirmed, reason)
}

// maxReasons limits the reasons of each kind in a PutSchemaResponse, as maxListedChanges limits its changes.
const maxReasons = 100

// confirmationReason returns why the user must confirm the schema change from current to next, or
// "" if no confirmation is needed. It names all reasons, because one confirmation covers them all.
func (s *adminService) confirmationReason(ctx context.Context, current, next *graph.Schema, hasVersion bool) string {
	reasons := abbreviate(next.RisksToPeriods(current), maxReasons)

	// A search that fails counts as having found data.
	if gaps, probe := next.UncoveredData(current); probe != nil {
		if hasData, err := s.schemas.MayLoseData(ctx, probe); hasData || err != nil {
			reasons = append(reasons, abbreviate(gaps, maxReasons)...)
		}
	}

	if dropped := next.DroppedSince(current.Version); len(dropped) > 0 {
		if risk := s.riskOfDrops(ctx, current, next); risk != "" || len(reasons) > 0 {
			reasons = append(reasons, "it drops "+strings.Join(abbreviate(dropped, maxReasons), ", ")+risk)
		}
	}

	if risk := riskOfUnknownVersion(current, next); risk != "" && !hasVersion {
		reasons = append(reasons, risk)
	}
	return strings.Join(reasons, ", and ")
}

// riskOfUnknownVersion returns why a file that names no version needs confirmation, or "" if it cannot take back a
// change that its author has not seen. It cannot if the cluster still has its first schema.
func riskOfUnknownVersion(current, next *graph.Schema) string {
	reversals := next.Reversals(current)
	if len(reversals) == 0 || current.IsCurrent(1) {
		return ""
	}
	return "the file has no version, so it may take back later changes (" +
		strings.Join(abbreviate(reversals, maxReasons), "; ") + "), unlike an edit of the output of `liana schema get`"
}

// riskOfDrops returns the end of a sentence that says why the drops in next need confirmation, or "" if they need none.
func (s *adminService) riskOfDrops(ctx context.Context, current, next *graph.Schema) string {
	switch mayLose, err := s.schemas.MayLoseData(ctx, next); {
	case err != nil:
		return ", and not all shards could be searched for data that would be lost"
	case mayLose:
		return ", and data may be lost"
	case next.ChangesDefaultDestination(current):
		return ", which changes a default destination type"
	}
	return ""
}

func abbreviate(items []string, limit int) []string {
	if len(items) <= limit {
		return items
	}
	return append(items[:limit:limit], fmt.Sprintf("%d more", len(items)-limit))
}

// encodeDropJob reports the progress of deleting the data of types that were dropped from the
// schema. It returns nil if all shards have finished.
func (sc schemaCodec) encodeDropJob(shards []graph.ShardJobs) *pb.DropJob {
	const maxNames = 100
	var names []string
	done := 1.0
	for _, shard := range shards {
		pending := sc.DroppedSince(shard.Purge.Version)
		if len(pending) > 0 {
			done -= (1 - shard.Purge.Done) * shard.SlotFraction
		}
		if len(pending) > len(names) {
			names = pending
		}
	}
	if len(names) == 0 {
		return nil
	}
	return &pb.DropJob{Dropped: abbreviate(names, maxNames), Done: max(done, 0)}
}
