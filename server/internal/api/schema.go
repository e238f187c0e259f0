package api

import (
	"context"
	"fmt"
	"strings"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type dropInspector interface {
	// MayLoseData reports whether changing the schema to next might delete data.
	MayLoseData(ctx context.Context, next *graph.Schema) (bool, error)
}

// schemaSyncer coordinates the node's schema with the shards. See router.Router for its methods.
type schemaSyncer interface {
	SyncSchema(ctx context.Context) error
	AwaitSchema(ctx context.Context, version uint64) error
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

		next, err := current.Successor(file)
		switch want := req.GetIfVersion(); {
		case err != nil:
			return nil, err
		case want != 0 && want != current.Version && next != current:
			return nil, fmt.Errorf("%w: if_version: the cluster has version %d, not %d; "+
				"review the change again with a dry run", graph.ErrSchema, current.Version, want)
		case current.Version != firstVersion && next.RenamesOrDrops(current):
			return nil, fmt.Errorf(
				"%w: another change created version %d during this call; review the change again with a dry run",
				graph.ErrSchema, current.Version)
		}

		resp = &pb.PutSchemaResponse{
			Version:  next.Version,
			Changed:  next != current,
			Changes:  abbreviate(next.Diff(current), maxListedChanges),
			Warnings: abbreviate(next.Warnings(), maxListedWarnings),
		}
		if req.GetDryRun() || !req.GetConfirm() {
			resp.ConfirmationReason = s.confirmationReason(ctx, current, next)
		}

		if req.GetDryRun() {
			resp.Version = current.Version
			return current, nil
		}
		if resp.ConfirmationReason != "" {
			return nil, fmt.Errorf("%w: %s; set confirm (--yes) to apply it",
				graph.ErrUnconfirmed, resp.ConfirmationReason)
		}

		applied = next
		return next, nil
	})

	if err == nil && !req.GetDryRun() {
		resp.Pending = s.awaitSchema(ctx, applied)
		if !resp.Pending {
			err = s.confirmPeriods(ctx, applied, resp)
		}
	}
	if err == nil && !resp.Changed && s.schema().Version > resp.Version {
		err = graph.ErrSchemaChanged // The file was compared with an outdated schema.
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// awaitSchema waits for all shards to apply a schema, so that no later write can use the previous
// names or limits. It reports whether a shard has not confirmed that in time.
func (s *adminService) awaitSchema(ctx context.Context, applied *graph.Schema) (pending bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*graph.LeaderTimeout)
	defer cancel()
	return s.schemas.AwaitSchema(ctx, applied.Version) != nil
}

// confirmPeriods records the first complete period of each metric whose periods are pending in applied. All shards must
// have adopted that schema. It updates the version in resp.
func (s *adminService) confirmPeriods(ctx context.Context, applied *graph.Schema, resp *pb.PutSchemaResponse) error {
	probe := applied.WithoutPendingMetrics()
	if probe == nil {
		return nil
	}

	hasValues, err := s.drops.MayLoseData(ctx, probe)
	hasValues = hasValues || err != nil
	confirmed := applied.Confirmed(s.now().UnixMicro(), hasValues)

	err = s.cluster.EditSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		if current.Version != applied.Version {
			confirmed = current // The later change confirms the periods.
		}
		return confirmed, nil
	})
	if err != nil {
		return fmt.Errorf("the schema was applied, but its new periods are not in use yet; repeat the call: %w", err)
	}

	if hasValues {
		resp.Warnings = append(resp.Warnings, "earlier increments are in no period, so windows and rankings start at "+
			"the periods.since that the schema now has; see docs/data-model.md#change-the-periods")
	}

	resp.Changed = true // An earlier call may have applied the first of the two versions.
	resp.Version = confirmed.Version
	resp.Pending = s.awaitSchema(ctx, confirmed)
	return nil
}

// confirmationReason returns why the user must confirm the schema change from current to next, or
// "" if no confirmation is needed.
func (s *adminService) confirmationReason(ctx context.Context, current, next *graph.Schema) string {
	const maxNames = 3
	dropped := next.DroppedSince(current.Version)
	if risks := next.RisksToPeriods(current); len(risks) > 0 {
		for _, description := range dropped {
			risks = append(risks, "it drops "+description)
		}
		return strings.Join(abbreviate(risks, maxNames), ", and ")
	}
	if len(dropped) == 0 {
		return ""
	}
	reason := "it drops " + strings.Join(abbreviate(dropped, maxNames), ", ")
	switch mayLose, err := s.drops.MayLoseData(ctx, next); {
	case err != nil:
		return reason + ", and not all shards could be searched for data that would be lost"
	case mayLose:
		return reason + ", and data may be lost"
	case next.ChangesDefaultDestination(current):
		return reason + ", which changes a default destination type"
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
