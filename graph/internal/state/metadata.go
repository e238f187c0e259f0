package state

import (
	"errors"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/dedupe"
)

// metadata is the part of the state that describes the shard. It rarely changes, so all of its rows
// are written together.
type metadata struct {
	rows    shardRows
	restore *restoreState
	clock   dedupe.Clock  // time of the last entry; the Raft layer stores it
	bulk    *graph.Upload // bulk load in progress, or nil; set and persisted by bulkLoader

	// These fields are nil before the first init command.
	schema *graph.Schema
	owners graph.Owners
	own    *graph.ShardDescriptor

	lineage    *codec.Lineage     // nil if the shard has never been part of a split
	origin     *graph.SplitOrigin // nil if the shard was created at bootstrap
	recoveries codec.Recoveries

	featureLevel uint32 // see feature_level.go

	dirty           bool
	ownersPublished bool
}

func (md *metadata) load() error {
	err := errors.Join(
		loadRow(md.rows, codec.LocalSchema, &md.schema, graph.DecodeSchema),
		loadRow(md.rows, codec.LocalOwners, &md.owners, codec.DecodeOwners),
		loadRow(md.rows, codec.LocalLineage, &md.lineage, codec.DecodeLineage),
		loadRow(md.rows, codec.LocalSplitOrigin, &md.origin, codec.DecodeSplitOrigin),
		loadRow(md.rows, codec.LocalRecoveries, &md.recoveries, codec.DecodeRecoveries),
	)
	if err == nil && md.schema != nil && md.owners == nil {
		return kv.Corruptionf("the stored slot ownership table is missing")
	}
	md.own = md.owners.OfShard(md.rows.shard)
	return err
}

func (md *metadata) write(b kv.Batch) error {
	if !md.dirty {
		return nil
	}
	md.dirty = false

	var rows []kv.Row
	if md.schema != nil {
		rows = append(rows,
			md.rows.row(codec.LocalSchema, md.schema.Encode()),
			md.rows.row(codec.LocalOwners, codec.EncodeOwners(md.owners)))
	}
	if md.origin != nil {
		rows = append(rows, md.rows.row(codec.LocalSplitOrigin, codec.EncodeSplitOrigin(*md.origin)))
	}
	if md.featureLevel > graph.FirstFeatureLevel {
		rows = append(rows, md.rows.row(codec.LocalLevel, codec.EncodeFeatureLevel(md.featureLevel)))
	}
	if md.recoveries.Count > 0 || md.recoveries.Incident > 0 {
		rows = append(rows, md.rows.row(codec.LocalRecoveries, md.recoveries.Encode()))
	}
	if md.lineage != nil {
		rows = append(rows, md.rows.row(codec.LocalLineage, md.lineage.Encode()))
	} else if err := b.Delete(md.rows.key(codec.LocalLineage)); err != nil {
		return err
	}

	return setRows(b, rows)
}

// closed reports whether the shard was created for a restore that has not ended yet. See graph.UploadRestore.
func (md *metadata) closed() bool {
	isAwaited := md.schema != nil && md.schema.AwaitsRestore
	return isAwaited || md.restore.Active
}

// serves reports whether the shard accepts writes to slot s.
func (md *metadata) serves(s graph.Slot) bool { return md.own.Owns(s) && !md.closed() }

// loadConnects reports whether a bulk load in progress may add edges to vertices of type t.
func (md *metadata) loadConnects(t graph.VertexType) bool {
	return slices.ContainsFunc(md.schema.EdgeTypes(), func(def *graph.EdgeTypeDef) bool {
		return md.bulk.Locks(def.ID) && (def.From == t || def.To == t)
	})
}

// shardOf returns the shard that owns a vertex, and whether it is this shard.
func (md *metadata) shardOf(v graph.Vertex) (shard uint32, local bool) {
	shard = md.owners.OfSlot(graph.SlotOf(v)).Shard
	return shard, shard == md.rows.shard
}

func (md *metadata) setSchema(s *graph.Schema) { md.schema, md.dirty = s, true }

func (md *metadata) setLineage(l *codec.Lineage) { md.lineage, md.dirty = l, true }

// requireRepair starts an incident that needs at least the given stage. pos is the shard's position, which keeps the
// incident's number unique even if a recovery has lost earlier ones.
func (md *metadata) requireRepair(stage codec.RepairStage, pos graph.Position) {
	r := &md.recoveries

	// The logs do not show which counters have been corrected, so corrections cannot be computed a second time.
	hasCorrected := r.Stage == codec.RepairEnding || r.Loss.Corrected != graph.CounterRef{}
	if hasCorrected || r.Stage == codec.RepairByCheck {
		stage = codec.RepairByCheck
	}

	r.Stage = stage
	md.renewIncident(pos)
}

// renewIncident makes the shard ignore the commands that a repair has based on its earlier state.
func (md *metadata) renewIncident(pos graph.Position) {
	md.recoveries.Incident = max(md.recoveries.Incident, uint64(pos)) + 1
	md.dirty = true
}

func (md *metadata) setOwners(o graph.Owners) {
	md.owners, md.own = o, o.OfShard(md.rows.shard)
	md.dirty = true
	md.ownersPublished = false
}

// publishOwners makes the slot-to-shard assignment visible to readers if it has changed, and
// reports whether it had.
func (md *metadata) publishOwners(views *view.Publisher) bool {
	if md.ownersPublished || md.owners == nil {
		return false
	}
	md.ownersPublished = true
	views.SetRoutes(md.owners)
	return true
}

// split assigns all slots >= at to a child shard and returns the child's metadata. pos is the parent's
// change log position at the split, and totals are the edge counts that the child inherits.
func (md *metadata) split(child shardRows, at graph.Slot, pos graph.Position, totals codec.EdgeCounts) *metadata {
	own := md.own
	if md.lineage == nil {
		md.lineage = &codec.Lineage{Root: own.Shard, First: own.First, Last: own.Last}
	}

	md.setOwners(md.owners.Merge([]graph.ShardDescriptor{
		{First: own.First, Last: at - 1, Shard: own.Shard, Version: own.Version + 1},
		{First: at, Last: own.Last, Shard: child.shard, Version: own.Version + 1},
	}))

	// This split may repeat one that the recovery has lost. No log tells what the first child has sent or received.
	if md.recoveries.NeedsRepair() {
		md.requireRepair(codec.RepairByCheck, pos)
	}

	// The loss stays with the parent, as its change log does.
	recoveries := md.recoveries
	recoveries.Loss = codec.Loss{}

	lineage := *md.lineage
	lineage.Base = totals
	return &metadata{
		rows:         child,
		schema:       md.schema,
		owners:       md.owners,
		lineage:      &lineage,
		recoveries:   recoveries,
		origin:       &graph.SplitOrigin{Parent: own.Shard, Base: pos},
		featureLevel: md.featureLevel,
		dirty:        true,
	}
}
