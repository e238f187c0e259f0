package console

import (
	"context"
	"net/http"

	"golang.org/x/sync/errgroup"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// jobsPage shows the running background jobs.
type jobsPage struct {
	Vertices  []jobRow
	Backfills []*pb.Backfill
	Drop      *pb.DropJob
	Shards    []*pb.ClusterShard // shards that are moving or splitting
}

type jobRow struct {
	*pb.VertexJob
	Link string
}

func (c *Console) loadJobs(ctx context.Context, _ *http.Request) (any, error) {
	var jobs *pb.ListJobsResponse
	var cluster *pb.GetClusterResponse
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		jobs, err = c.graph.ListJobs(ctx, &pb.ListJobsRequest{})
		return err
	})
	g.Go(func() (err error) {
		cluster, err = c.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		return err
	})
	if err := g.Wait(); err != nil {
		return nil, err
	}
	p := jobsPage{Backfills: jobs.GetBackfills(), Drop: jobs.GetDrop()}
	for _, j := range jobs.GetVertices() {
		p.Vertices = append(p.Vertices, jobRow{j, exploreLink(j.GetVertex())})
	}
	for _, s := range cluster.GetShards() {
		if s.GetMovingFrom()+s.GetMovingTo() != "" || s.GetSplittingInto() != 0 {
			p.Shards = append(p.Shards, s)
		}
	}
	return p, nil
}
