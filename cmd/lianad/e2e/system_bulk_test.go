package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// bulkRound empties an edge type and fills it again with a bulk load. During the load, the clients write other
// edge types and read all of them.
type bulkRound struct {
	kind        modelEdgeType
	edges       map[*systemClient][]edgeMutation
	resumeToken string // a position in the change stream before the load
}

func bulkLoadOp() adminOp {
	b := new(bulkRound)
	return adminOp{
		name:   "bulk load",
		rpcs:   "Uploads.BeginLoad Uploads.InternLoadIds Uploads.StageUpload Uploads.CommitUpload Uploads.GetUpload",
		before: b.prepare, run: b.load, after: b.resynchronize,
	}
}

// possibleEdges returns all edges of a type that the client could write.
func (m *systemModel) possibleEdges(edgeType string) (edges []modelEdge) {
	for _, t := range m.schema.variants(edgeType) {
		for _, src := range m.ids[t.from] {
			for _, dst := range m.ids[t.to] {
				edges = append(edges, t.edge(src, dst))
			}
		}
	}
	return edges
}

// prepare meets the requirements of a bulk load: no vertex is hidden, and the edge type has no edges.
func (b *bulkRound) prepare(s *systemRun, rng *rand.Rand) error {
	b.kind, b.edges = s.drawToolEdgeType(rng), map[*systemClient][]edgeMutation{}
	if err := b.useNewTypeAfterSplit(s, rng); err != nil {
		return err
	}
	for _, c := range s.clients {
		c.rng = forkRand(rng)
		for _, v := range c.model.vertices("user", "note", "post") {
			if !c.model.hidden[v] {
				continue
			}
			if err := c.runVertexJob(vertexRestore, v); err != nil {
				return err
			}
		}
		var deletes []edgeMutation
		for _, e := range c.model.possibleEdges(b.kind.name) {
			if c.model.stored[e].exists() && !slices.ContainsFunc(deletes,
				func(m edgeMutation) bool { return m.edge == e }) {
				deletes = append(deletes, c.drawMutationOf(e, pb.MutationOp_DELETE))
			}
		}
		if err := c.writeEdges(edgeWrite{mutations: deletes, requestID: c.newWriteID()}, c.sendBatch); err != nil {
			return err
		}
		b.edges[c] = c.drawImport(300, b.kind)
		for _, m := range b.edges[c] {
			c.model.allowEdgeValues(m.edge, m.value)
		}
		// Clients neither write an edge that is in doubt, nor hide or delete its vertices.
		for _, e := range c.model.possibleEdges(b.kind.name) {
			c.inDoubt[e] = true
		}
		c.token, c.replays = "", nil
	}
	if err := s.awaitBackgroundWork(rng); err != nil { // A split must not find inverse edges of the type.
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
		return isStable(cluster)
	})
	if err != nil || len(slices.DeleteFunc(shards, (*pb.ClusterShard).GetCatalog)) == initialShards {
		return err
	}
	if err := s.extendSchema(rng); err != nil {
		return err
	}
	b.kind = s.schema.edgeType(fmt.Sprint("link", s.schema.extensions-1))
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
	var all []edgeMutation
	for _, c := range s.clients {
		all = append(all, b.edges[c]...)
	}
	args, err := s.writeImportFile(b.kind, all)
	if err != nil || len(all) == 0 {
		return cmp.Or(err, errors.New("no edges to load"))
	}
	failed := false
	err = s.eventually(rng, func(ctx context.Context, d *daemon) error {
		if failed { // The command may have committed the load. It would then find that the edge type is not empty.
			if got, err := d.latestEdge(ctx, all[0].edge); err != nil || got.exists() {
				return cmp.Or(err, checkNoLoad(ctx, d))
			}
		}
		failed = true
		return s.runCLIOnce(d, append(args, "--mode", "bulk")...)
	})
	defer s.pauseClients()()
	for _, c := range s.clients {
		c.recordToolWrites(b.edges[c])
		for _, e := range c.model.possibleEdges(b.kind.name) {
			delete(c.inDoubt, e)
		}
	}
	return err
}

func checkNoLoad(ctx context.Context, d *daemon) error {
	resp, err := pb.NewUploadsClient(d.conn).GetUpload(ctx, &pb.GetUploadRequest{Kind: pb.UploadKind_UPLOAD_BULK_LOAD})
	return cmp.Or(err,
		checkOneOf("a load is active", slices.ContainsFunc(resp.GetShards(), (*pb.UploadShard).GetActive), false))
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
