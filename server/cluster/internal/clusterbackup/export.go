package clusterbackup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	renewInterval     = 15 * time.Second // how often a running export renews its snapshots
	maxExportAttempts = 4                // per page
	exportRetryDelay  = 200 * time.Millisecond
)

// Export reads what q selects from a consistent snapshot of all shards. It passes each page to
// emit along with the progress, from 0 to 1.
func (c *Coordinator) Export(
	ctx context.Context, q snapshot.ExportQuery, emit func(part snapshot.ExportPage, done float64) error,
) error {
	state, err := c.snapshot(ctx, func(uint32, snapshot.Info) error { return nil })
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	var renewal sync.WaitGroup
	renewal.Go(func() {
		for ctx.Err() == nil {
			c.retain(ctx, state.GetBackup(), true)
			_ = wait.Sleep(ctx, renewInterval)
		}
	})
	defer func() {
		stop()
		renewal.Wait()
		c.retain(context.WithoutCancel(ctx), state.GetBackup(), false)
	}()

	if q.Owner.Type != 0 {
		return c.exportVertex(ctx, state, q, emit)
	}
	for _, s := range state.GetShards() {
		if err := c.exportShard(ctx, state.GetBackup(), s, q, emit); err != nil {
			return fmt.Errorf("shard %d: %w", s.GetId(), err)
		}
	}
	return nil
}

// exportVertex reads the lists of q.Owner, and the hidden incoming edges from the shards of their sources. Its
// progress is 0 until the last page.
func (c *Coordinator) exportVertex(
	ctx context.Context, state *toolsv1.BeginBackupResponse, q snapshot.ExportQuery,
	emit func(snapshot.ExportPage, float64) error,
) error {
	shardOf := func(v graph.Vertex) *toolsv1.BackupShard {
		slot := uint32(graph.SlotOf(v))
		i := slices.IndexFunc(state.GetShards(), func(s *toolsv1.BackupShard) bool {
			return s.GetFirstSlot() <= slot && slot <= s.GetLastSlot()
		})
		return state.GetShards()[i]
	}
	emitPart := func(page snapshot.ExportPage, _ float64) error { return emit(page, 0) }

	err := c.exportShard(ctx, state.GetBackup(), shardOf(q.Owner), q, func(page snapshot.ExportPage, _ float64) error {
		byShard := map[*toolsv1.BackupShard][]snapshot.Stub{}
		for _, stub := range page.Stubs {
			s := shardOf(stub.Src)
			byShard[s] = append(byShard[s], stub)
		}

		for _, s := range state.GetShards() {
			for stubs := range slices.Chunk(byShard[s], snapshot.MaxStubs) {
				lookup := snapshot.ExportQuery{Owner: q.Owner, WithHiddenEdges: q.WithHiddenEdges, Stubs: stubs}
				if err := c.exportShard(ctx, state.GetBackup(), s, lookup, emitPart); err != nil {
					return fmt.Errorf("shard %d: %w", s.GetId(), err)
				}
			}
		}
		return emitPart(page, 0)
	})
	if err != nil {
		return err
	}
	return emit(snapshot.ExportPage{Done: true}, 1)
}

func (c *Coordinator) exportShard(
	ctx context.Context, backupID uint64, s *toolsv1.BackupShard, q snapshot.ExportQuery,
	emit func(snapshot.ExportPage, float64) error,
) error {
	source, err := c.cluster.BackupSource(s.GetNode())
	if err != nil {
		return err
	}

	for part := (snapshot.ExportPage{}); !part.Done; {
		from := part.Next
		for attempt := 1; ; attempt++ {
			part, err = source.ReadExport(ctx, snapshot.ID{Backup: backupID, Shard: s.GetId()}, q, from)
			if err == nil || attempt == maxExportAttempts || ctx.Err() != nil ||
				errors.Is(err, graph.ErrSnapshotExpired) {
				break
			}
			_ = wait.Sleep(ctx, exportRetryDelay)
		}
		if err != nil {
			return err
		}

		slots := s.GetLastSlot() + 1
		if !part.Done {
			slots = uint32(part.Next.Slot())
		}
		if err := emit(part, float64(slots)/graph.NumSlots); err != nil {
			return err
		}
	}
	return nil
}
