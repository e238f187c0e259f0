package backup

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// deletionsPerCall stays well below the jobs for which a shard has room.
const deletionsPerCall = 1000

// LostDeletions lets "liana cluster promote" repeat the deletions of vertices that only the change archive has.
type LostDeletions struct{}

// AddFlags adds the flags and the help text for a backup location to cmd.
func (LostDeletions) AddFlags(cmd *cobra.Command) { withLocation(cmd) }

// Repeat starts the deletions that the archive in location has and a promotion has lost, and returns their number. It
// is safe to call it again, because the cluster skips the deletions that it remembers.
func (LostDeletions) Repeat(
	cmd *cobra.Command, env *cli.Env, location string, promotion *lianav1.PromoteRegionResponse,
) (repeated int, _ error) {
	ctx := cmd.Context()
	repo, err := openRepository(cmd, env, location, backup.ReadOnly)
	if err != nil {
		return 0, err
	}

	deletions, err := findLostDeletions(ctx, env, repo, promotion)
	if err != nil {
		return 0, err
	}

	for part := range slices.Chunk(deletions, deletionsPerCall) {
		req := &toolsv1.RepeatDeletionsRequest{Vertices: new(toolsv1.InternalVertices)}
		for _, d := range part {
			req.Vertices.Types = append(req.Vertices.Types, uint32(d.Vertex.Type))
			req.Vertices.Ids = append(req.Vertices.Ids, d.Vertex.ID)
			req.Times = append(req.Times, d.Time)
		}

		resp, err := env.Backup().RepeatDeletions(ctx, req)
		if err != nil {
			return repeated, err
		}
		repeated += int(resp.GetRepeated())
	}
	return repeated, nil
}

// findLostDeletions returns the archived deletions that a promotion may have lost.
func findLostDeletions(
	ctx context.Context, env *cli.Env, repo *backup.Repository, promotion *lianav1.PromoteRegionResponse,
) ([]restore.Deletion, error) {
	cluster, err := env.Cluster().GetCluster(ctx, new(lianav1.GetClusterRequest))
	if err != nil {
		return nil, err
	}
	if level := cluster.GetLevel(); level < graph.DeletionRecordLevel {
		return nil, fmt.Errorf("a cluster at feature level %d does not remember its deletions; repeat them as "+
			"docs/recovery.md#repeat-lost-jobs describes", level)
	}

	chains, err := repo.Chains(ctx)
	if err != nil {
		return nil, err
	}
	own := chains[cluster.GetClusterId()]
	if len(own) == 0 {
		return nil, fmt.Errorf("the location has no changes of cluster %s; name the one that its backup service uses",
			cluster.GetClusterId())
	}

	complete := int64(math.MaxInt64)
	for _, shard := range promotion.GetShards() {
		if !shard.GetCatalog() {
			complete = min(complete, shard.GetLastChangeTime())
		}
	}

	schema, err := cli.FetchSchema(ctx, env.Admin())
	if err != nil {
		return nil, err
	}
	return findDeletions(ctx, env, repo, own, complete, func(s *backup.Segment, c *restore.Change) bool {
		// The cluster has no record of a deletion below that level, so it would repeat one that it has not lost.
		return s.FeatureLevel >= graph.DeletionRecordLevel && schema.HasVertexType(c.Job.Vertex.Type)
	})
}
