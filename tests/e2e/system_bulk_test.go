package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// bulkRound empties some edge types and fills them again with bulk loads. During the loads, the clients write other
// edge types and read all of them.
type bulkRound struct {
	kinds       []modelEdgeType
	edges       map[*systemClient][]edgeMutation
	resumeToken string // a position in the change stream before the load
}

const bulkLoadName = "bulk load"

func bulkLoadOp() adminOp {
	b := new(bulkRound)
	return adminOp{
		name:   bulkLoadName,
		rpcs:   "Uploads.BeginLoad Uploads.InternLoadIds Uploads.StageUpload Uploads.CommitUpload Uploads.GetUpload",
		before: b.prepare, run: b.load, after: b.resynchronize, usesCLI: true,
	}
}

// possibleEdges returns all edges of some types, with any destination type, that the client could write.
func (m *systemModel) possibleEdges(types ...modelEdgeType) (edges []modelEdge) {
	for _, t := range m.schema.edgeTypes() {
		if !slices.ContainsFunc(types, func(o modelEdgeType) bool { return o.name == t.name }) {
			continue
		}
		for _, src := range m.ids[t.from] {
			for _, dst := range m.ids[t.to] {
				edges = append(edges, t.edge(src, dst))
			}
		}
	}
	return edges
}

// prepare meets the requirements of a bulk load: no vertex is hidden, and the edge types have no edges.
func (b *bulkRound) prepare(s *systemRun, rng *rand.Rand) error {
	b.kinds, b.edges = s.drawToolEdgeTypes(rng), map[*systemClient][]edgeMutation{}
	if err := b.useNewTypeAfterSplit(s, rng); err != nil {
		return err
	}
	for _, c := range s.clients {
		c.rng = forkRand(rng)
		if err := c.unhideAll(); err != nil {
			return err
		}
		var deletes []edgeMutation
		for _, e := range c.model.possibleEdges(b.kinds...) {
			if c.model.stored[e].exists() && !slices.ContainsFunc(deletes,
				func(m edgeMutation) bool { return m.edge == e }) {
				deletes = append(deletes, c.deleteOf(e))
			}
		}
		if err := c.writeEdges(edgeWrite{mutations: deletes, requestID: c.newWriteID()}, c.sendBatch); err != nil {
			return err
		}
		for _, t := range b.kinds {
			b.edges[c] = append(b.edges[c], c.drawImport(300, t)...)
		}
		for _, m := range b.edges[c] {
			c.model.allowEdgeValues(m.edge, m.written())
		}
		// Clients neither write an edge that is in doubt, nor hide or delete its vertices.
		for _, e := range c.model.possibleEdges(b.kinds...) {
			c.inDoubt[e] = true
		}
		c.token, c.replays = "", nil
	}
	// A split must not find inverse edges of the type.
	if err := cmp.Or(s.awaitExpiredEdges(rng), s.awaitBackgroundWork(rng)); err != nil {
		return err
	}
	s.watcher.stop()
	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		first, err := watchOnce(ctx, d, "")
		b.resumeToken = first.GetResumeToken()
		return err
	})
}

// useNewTypeAfterSplit adds an edge type to load if a shard has been split. A type that had edges during a split
// does not count as empty when they are deleted.
func (b *bulkRound) useNewTypeAfterSplit(s *systemRun, rng *rand.Rand) error {
	const initialShards = 4
	var shards []*pb.ClusterShard
	err := s.awaitCluster(rng, "healthy", func(cluster *pb.GetClusterResponse) bool {
		shards = cluster.GetShards()
		return clustertest.IsStable(cluster)
	})
	if err != nil || len(slices.DeleteFunc(shards, (*pb.ClusterShard).GetCatalog)) == initialShards {
		return err
	}
	if err := s.extendSchema(rng); err != nil {
		return err
	}
	b.kinds = s.schema.variants(fmt.Sprint("link", s.schema.extensions-1))
	return s.awaitBackgroundWork(rng)
}

// watchOnce returns the first message of a change stream.
func watchOnce(ctx context.Context, d *daemon, resumeToken string) (*pb.WatchResponse, error) {
	stream, err := d.changes.Watch(ctx, &pb.WatchRequest{ResumeToken: resumeToken})
	if err != nil {
		return nil, err
	}
	return stream.Recv()
}

func (b *bulkRound) load(s *systemRun, rng *rand.Rand) error {
	for _, t := range b.kinds {
		if err := b.loadType(s, rng, t); err != nil {
			return err
		}
	}
	defer s.pauseClients()()
	for _, c := range s.clients {
		c.recordToolWrites(b.edges[c])
		for _, e := range c.model.possibleEdges(b.kinds...) {
			delete(c.inDoubt, e)
		}
	}
	return nil
}

func (b *bulkRound) loadType(s *systemRun, rng *rand.Rand, t modelEdgeType) error {
	var all []edgeMutation
	for _, c := range s.clients {
		all = append(all, b.edges[c]...)
	}
	all = slices.DeleteFunc(all, func(m edgeMutation) bool { return m.edge.kind.name != t.name })
	args, err := s.writeImportFile(t, all)
	if err != nil || len(all) == 0 {
		return cmp.Or(err, errors.New("no edges to load"))
	}
	failed, rejected := false, false
	err = s.eventually(rng, func(ctx context.Context, d *daemon) error {
		if failed { // The command may have committed the load. It would then find that the edge type is not empty.
			if got, err := d.latestEdge(ctx, all[0].edge); err != nil || got.exists() {
				return cmp.Or(err, checkNoLoad(ctx, d))
			}
		}
		failed = true
		err := s.runCLIOnce(d, append(args, "--mode", "bulk", "--yes")...)
		if rejected = t.byTime && err != nil && strings.Contains(err.Error(), "remembers deletes"); rejected {
			return nil
		}
		return err
	})
	if rejected { // The rows include edges that earlier deletes must defeat, so only ordinary writes can add them.
		s.count("bulk load rejected because of deletes")
		return s.runCLI(rng, args...)
	}
	s.count("bulk load of " + t.name)
	return err
}

func checkNoLoad(ctx context.Context, d *daemon) error {
	resp, err := toolsv1.NewUploadsClient(d.conn).GetUpload(ctx,
		&toolsv1.GetUploadRequest{Kind: toolsv1.UploadKind_UPLOAD_BULK_LOAD})
	return cmp.Or(err,
		checkOneOf("a load is active", slices.ContainsFunc(resp.GetShards(), (*toolsv1.UploadShard).GetActive), false))
}

// resynchronize checks that a watcher learns of the gap in the change log, and starts a new watcher.
func (b *bulkRound) resynchronize(s *systemRun, rng *rand.Rand) error {
	err := s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, err := receiveAll(d.changes.Watch(ctx, &pb.WatchRequest{ResumeToken: b.resumeToken}))
		return err
	})
	if !hasReason(err, "CHANGES_TRIMMED") {
		return fmt.Errorf("watching from before the load: got error %v, want CHANGES_TRIMMED", err)
	}
	return s.startWatcher(rng)
}
