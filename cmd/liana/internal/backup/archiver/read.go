package archiver

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// CheckLevel returns an error if this binary cannot read data of the given feature level. what names the data.
func CheckLevel(what string, level uint32) error {
	if level > graph.CurrentFeatureLevel {
		return fmt.Errorf("%s requires feature level %d, but this binary supports level %d; upgrade liana",
			what, level, graph.CurrentFeatureLevel)
	}
	return nil
}

// ReadChain passes each segment of a chain to visit, and shows the progress.
func ReadChain(
	ctx context.Context, console cli.Console, repo *backup.Repository, chain backup.Chain,
	visit func(*backup.Segment) error,
) error {
	bar := console.NewProgress("segments")
	defer bar.Clear()

	done := uint64(0)
	return repo.ReadSegments(ctx, chain, func(s *backup.Segment) error {
		if err := CheckLevel("the change archive", s.FeatureLevel); err != nil {
			return err
		}

		done++
		bar.Update(done, cli.Fraction(done, uint64(len(chain))))
		return visit(s)
	})
}

// PositionsToProto returns the positions from which a call of ReadChangeLogs continues a backup or a segment.
func PositionsToProto(positions []backup.LogPosition) (out []*toolsv1.ChangeLogPosition) {
	for _, p := range positions {
		out = append(out, &toolsv1.ChangeLogPosition{
			FirstSlot: uint32(p.FirstSlot),
			LastSlot:  uint32(p.LastSlot),
			Position:  p.Position,
			Timeline:  uint32(p.Timeline()),
		})
	}
	return out
}

// RestoreShard converts a shard of a manifest to the form that package restore takes.
func RestoreShard(s *backup.Shard) restore.Shard {
	return restore.Shard{
		ID:       s.ID,
		First:    graph.Slot(s.FirstSlot),
		Last:     graph.Slot(s.LastSlot),
		Position: graph.Position(s.Position),
		Time:     s.Time,
	}
}

// OpenLookup returns a reader for single vertices of a backup.
func OpenLookup(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (*restore.Lookup, error) {
	var shards []restore.Shard
	byID := map[uint32]*backup.Shard{}
	for i, s := range m.Shards {
		byID[s.ID] = &m.Shards[i]
		shards = append(shards, RestoreShard(&s))
	}

	scanner := repo.NewScanner()
	scan := func(ctx context.Context, shard uint32, span kv.Span, fn func(key, value []byte) error) error {
		return scanner.Scan(ctx, byID[shard], span, fn)
	}
	return restore.NewLookup(ctx, shards, scan)
}

// LastArchived returns the time up to which the archive has changes of the cluster and epoch of m, or 0. It ignores
// other epochs, because the nodes that a recovery has left behind may have gone on for longer.
func LastArchived(chains map[string][]backup.Chain, m *backup.Manifest) (end int64) {
	for _, c := range chains[m.ClusterID] {
		if c.Last().Epoch == m.Epoch {
			end = max(end, c.End())
		}
	}
	return end
}
