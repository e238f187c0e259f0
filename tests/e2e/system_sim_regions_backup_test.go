package e2e

import (
	"context"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/kvtest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// memoryBackup is a backup that has been unpacked in memory, as `liana restore` does on disk.
type memoryBackup struct {
	*restore.Archive
	store       kv.Store
	shards      []restore.Shard
	needsRepair bool
}

// takeBackup takes a backup as soon as the cluster allows it.
func (s *systemRun) takeBackup(rng *rand.Rand) (b *memoryBackup, _ error) {
	err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
		store := kvtest.NewMem(graph.Merger())
		b = &memoryBackup{Archive: restore.New(store), store: store}
		return b.download(ctx, toolsv1.NewBackupClient(d.conn))
	})
	if err != nil {
		return nil, fmt.Errorf("taking a backup: %w", err)
	}

	if err := b.DeliverOutboxes(s.ctx); err != nil {
		return nil, fmt.Errorf("unpacking a backup: %w", err)
	}
	b.needsRepair, err = b.NeedsRepair()
	return b, err
}

func (b *memoryBackup) download(ctx context.Context, client toolsv1.BackupClient) error {
	start, err := client.BeginBackup(ctx, &toolsv1.BeginBackupRequest{})
	if err != nil {
		return err
	}
	defer func() {
		_, _ = client.RenewBackupLease(ctx, &toolsv1.RenewBackupLeaseRequest{Backup: start.GetBackup(), Done: true})
	}()

	for _, s := range start.GetShards() {
		shard := restore.Shard{
			ID:       s.GetId(),
			First:    graph.Slot(s.GetFirstSlot()),
			Last:     graph.Slot(s.GetLastSlot()),
			Position: graph.Position(s.GetPosition()),
			Time:     s.GetTime(),
		}
		req := &toolsv1.ReadBackupRequest{Backup: start.GetBackup(), Shard: s.GetId(), Node: s.GetNode()}
		err := b.Load(shard, func(add func(key, value []byte) error) error {
			for {
				block, err := client.ReadBackup(ctx, req)
				if err != nil || block.GetRows() == 0 {
					return err
				}
				if err := backup.EachRow(block.GetContent(), add); err != nil {
					return err
				}
				req.After = block.GetLast()
			}
		})
		if err != nil {
			return err
		}
		b.shards = append(b.shards, shard)
	}
	return nil
}

// verifyAndRepair applies the rules of `liana restore`. It returns the number of faults that the backup had.
func (b *memoryBackup) verifyAndRepair(ctx context.Context) (faults uint64, _ error) {
	const maxRounds = 8
	for round := 0; ; round++ {
		report, err := b.Check(ctx, nil)
		if err != nil {
			return 0, err
		}
		if round == 0 {
			faults = report.Faults
		}

		tolerated := report.StaleTotals
		if b.needsRepair {
			tolerated = report.Repairable
		}
		switch {
		case report.Faults > tolerated || report.Skipped > 0:
			return 0, fmt.Errorf("a backup is rejected, with %d skipped items: %q", report.Skipped, report.Findings)
		case report.Faults == report.StaleTotals:
			return faults, nil
		case round == maxRounds:
			return 0, fmt.Errorf("a backup cannot be repaired: %q", report.Findings)
		}

		if err := b.Repair(ctx, &report); err != nil {
			return 0, fmt.Errorf("repairing a backup: %w", err)
		}
	}
}

// restore fills the cluster of d with the backup, as `liana restore` does. Its parts are much smaller, so that faults
// hit between them.
func (b *memoryBackup) restore(ctx context.Context, d *daemon) error {
	const partBytes = 2000

	schema, position, err := b.Schema()
	if err != nil {
		return err
	}
	uploads := toolsv1.NewUploadsClient(d.conn)
	begun, err := uploads.BeginRestore(ctx, &toolsv1.BeginRestoreRequest{Schema: schema, Position: uint64(position)})
	if err != nil {
		return err
	}

	for _, shard := range begun.GetShards() {
		parts := []*backup.Builder{{}}
		err := b.Rows(graph.Slot(shard.GetFirstSlot()), graph.Slot(shard.GetLastSlot()), func(key, value []byte) error {
			if len(parts[len(parts)-1].Content) >= partBytes {
				parts = append(parts, new(backup.Builder))
			}
			parts[len(parts)-1].Add(key, value)
			return nil
		})
		if err != nil {
			return err
		}

		for i, part := range parts {
			_, err := uploads.StageUpload(ctx, &toolsv1.StageUploadRequest{
				Upload: begun.GetUpload(), Shard: shard.GetId(), Part: uint64(i), Last: i == len(parts)-1,
				Rows: part.Content,
			})
			if err != nil {
				return err
			}
			time.Sleep(100 * time.Millisecond)
		}
	}

	_, err = uploads.CommitUpload(ctx, &toolsv1.CommitUploadRequest{Upload: begun.GetUpload()})
	return err
}

// restoredData is what a restore would upload. The check has already compared the inverse edges and the derived
// counters with these edges.
type restoredData struct {
	edges  map[string]taggedEdge // by tag, including the hidden ones
	visits map[vertexName]int64
	hasJob map[vertexName]bool
}

// read returns the data of a backup. It fails if an edge that no job is changing has the wrong visibility.
func (b *memoryBackup) read(ctx context.Context) (*restoredData, error) {
	scan := func(_ context.Context, _ uint32, span kv.Span, fn func(key, value []byte) error) error {
		return kv.ForEach(b.store, span, func(key, value []byte) error { return fn(key, slices.Clone(value)) })
	}
	lookup, err := restore.NewLookup(ctx, b.shards, scan)
	if err != nil {
		return nil, err
	}

	data := &restoredData{map[string]taggedEdge{}, map[vertexName]int64{}, map[vertexName]bool{}}
	err = b.Edges(ctx, lookup.Schema.EdgeTypes(), func(e restore.Edge) error {
		var ends []vertexName
		hidden := false
		for _, v := range []graph.Vertex{{Type: e.Type.From, ID: e.Src}, {Type: e.Type.To, ID: e.Dst}} {
			name, err := b.nameOf(lookup.Schema, v)
			if err != nil {
				return err
			}
			job, err := lookup.Job(ctx, v)
			if err != nil {
				return err
			}

			ends = append(ends, name)
			data.hasJob[name] = job.Running
			hidden = hidden || job.State.HidesEdges()
		}

		attributes, err := graph.DecodeAttributes(e.Props)
		edge := taggedEdge{ends[0], userEdge{e.Type.Name, ends[1]}, attributes.Properties["tag"]}
		data.edges[edge.tag] = edge
		if err == nil && e.Hidden != hidden && !data.hasJob[edge.src] && !data.hasJob[edge.dst] {
			return fmt.Errorf("the edge %v of a restored backup is hidden: %t, want %t", edge, e.Hidden, hidden)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	return data, b.Metrics(ctx, lookup.Schema, func(c graph.CounterValue) error {
		def, _ := lookup.Schema.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric)
		if def.Derived || c.Counter.Period != 0 {
			return nil
		}

		name, err := b.nameOf(lookup.Schema, c.Counter.Vertex)
		data.visits[name] = c.Value
		return err
	})
}

func (b *memoryBackup) nameOf(schema *graph.Schema, v graph.Vertex) (vertexName, error) {
	kind := schema.VertexTypeName(v.Type)
	if !schema.StringIDs(v.Type) {
		return vertexName{kind, v.ID}, nil
	}

	id, err := b.StringID(v)
	return vertexOf(&pb.Vertex{Type: kind, Id: id}), err
}

// restoreFirstBackup takes the first backup that is possible after a promotion, and returns its repaired data.
func (r *regionRun) restoreFirstBackup(rng *rand.Rand) (*restoredData, error) {
	b, err := r.takeBackup(rng)
	if err != nil {
		return nil, err
	}
	faults, err := b.verifyAndRepair(r.ctx)
	if err != nil {
		return nil, err
	}

	r.logf("  the first backup needs a repair: %t; it has %d faults", b.needsRepair, faults)
	if b.needsRepair {
		r.count("backup before the end of a repair")
	}
	if faults > 0 {
		r.count("backup that its restore repaired")
	}
	return b.read(r.ctx)
}

// checkUser returns an error unless the data has one of the possible states of a user.
func (data *restoredData) checkUser(u *modelUser, possible []survivingPrefix, mayLack edgePredicate) error {
	got := observedUser{destinations: map[string]vertexName{}, visits: data.visits[u.vertexName]}
	for tag, e := range data.edges {
		if e.src == u.vertexName {
			got.destinations[tag] = e.dst
		}
	}

	explains := func(p survivingPrefix) bool {
		return p.visits == got.visits && p.hasEdges(got.destinations, mayLack)
	}
	lacksID := slices.Contains(slices.Collect(maps.Values(got.destinations)), lostPost())
	if lacksID || !slices.ContainsFunc(possible, explains) {
		return fmt.Errorf("%v has %+v in a restored backup; want one of %+v", u, got, possible)
	}
	return nil
}

// checkRestoredNote returns an error unless the data has the edges of a note whose job has been resolved.
func (r *regionRun) checkRestoredNote(data *restoredData, n *popularNote) error {
	for _, e := range n.edges {
		if data.edges[e.tag] != e && !r.uncertain[e.tag] {
			return fmt.Errorf("a restored backup lacks the edge %v", e)
		}
	}

	// Only the change logs name the lost deletions of a job that had ended, and a backup has no change logs.
	isRestored := func(e taggedEdge) bool { return data.edges[e.tag] == e }
	if slices.ContainsFunc(n.erased, isRestored) && !data.hasJob[n.vertexName] {
		r.count("ended job that the first backup has only in part")
	}
	return nil
}
