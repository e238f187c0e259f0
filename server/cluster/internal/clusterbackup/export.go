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
//
// If q has both Counters and an Owner, the pages have all counters in the slot of that vertex, and may have others.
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

	switch {
	case q.Owner.Type != 0 && q.Counters:
		return c.exportCountersNear(ctx, state, q.Owner, emit)
	case q.Owner.Type != 0:
		return c.exportVertex(ctx, state, q, emit)
	}

	for _, s := range state.GetShards() {
		if err := c.exportShard(ctx, state.GetBackup(), s, q, emit); err != nil {
			return fmt.Errorf("shard %d: %w", s.GetId(), err)
		}
	}
	return nil
}

func shardOf(state *toolsv1.BeginBackupResponse, v graph.Vertex) *toolsv1.BackupShard {
	slot := uint32(graph.SlotOf(v))
	i := slices.IndexFunc(state.GetShards(), func(s *toolsv1.BackupShard) bool {
		return s.GetFirstSlot() <= slot && slot <= s.GetLastSlot()
	})
	return state.GetShards()[i]
}

// exportCountersNear reads the pages that cover the slot of v. The periods of a vertex are in its slot, but not among
// its own rows. The progress is 0 until the last page.
func (c *Coordinator) exportCountersNear(
	ctx context.Context, state *toolsv1.BeginBackupResponse, v graph.Vertex,
	emit func(snapshot.ExportPage, float64) error,
) error {
	slot := graph.SlotOf(v)
	q := snapshot.ExportQuery{Counters: true}
	for from := snapshot.CursorAt(slot); ; {
		page, err := c.readPage(ctx, state.GetBackup(), shardOf(state, v), q, from)
		if err != nil {
			return err
		}

		if page.Done || page.Next.Slot() > slot {
			return emit(page, 1)
		}
		if err := emit(page, 0); err != nil {
			return err
		}
		from = page.Next
	}
}

// exportVertex reads the lists of q.Owner, and the hidden incoming edges from the shards of their sources. Its
// progress is 0 until the last page.
func (c *Coordinator) exportVertex(
	ctx context.Context, state *toolsv1.BeginBackupResponse, q snapshot.ExportQuery,
	emit func(snapshot.ExportPage, float64) error,
) error {
	emitPart := func(page snapshot.ExportPage, _ float64) error { return emit(page, 0) }

	home := shardOf(state, q.Owner)
	err := c.exportShard(ctx, state.GetBackup(), home, q, func(page snapshot.ExportPage, _ float64) error {
		byShard := map[*toolsv1.BackupShard][]snapshot.Stub{}
		for _, stub := range page.Stubs {
			s := shardOf(state, stub.Src)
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
	for part := (snapshot.ExportPage{}); !part.Done; {
		var err error
		if part, err = c.readPage(ctx, backupID, s, q, part.Next); err != nil {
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

// readPage reads one page of a shard's snapshot, and retries if that fails.
func (c *Coordinator) readPage(
	ctx context.Context, backupID uint64, s *toolsv1.BackupShard, q snapshot.ExportQuery, from snapshot.ExportCursor,
) (snapshot.ExportPage, error) {
	source, err := c.cluster.BackupSource(s.GetNode())
	if err != nil {
		return snapshot.ExportPage{}, err
	}

	for attempt := 1; ; attempt++ {
		page, err := source.ReadExport(ctx, snapshot.ID{Backup: backupID, Shard: s.GetId()}, q, from)
		if err == nil || attempt == maxExportAttempts || ctx.Err() != nil || errors.Is(err, graph.ErrSnapshotExpired) {
			return page, err
		}
		_ = wait.Sleep(ctx, exportRetryDelay)
	}
}
