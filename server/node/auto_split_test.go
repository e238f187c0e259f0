package node_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// splitNode is a node that splits shards after a second.
type splitNode struct {
	feedNode
	t       *testing.T
	conn    *grpc.ClientConn
	cluster pb.ClusterClient
}

// splitConfig returns the configuration of a new cluster with one shard.
func splitConfig(t *testing.T) node.Config {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Shards, cfg.Schema = 1, testenv.WriteFile(t, "schema.yaml", feedSchema)
	cfg.Cluster.AutoSplit.Delay, cfg.Cluster.AutoSplit.Interval = time.Second, time.Second
	return cfg
}

func startSplitNode(t *testing.T, cfg node.Config) splitNode {
	n := startNode(t, cfg)
	conn := checked(grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	t.Cleanup(func() { conn.Close() })
	checked(n.WaitJoined(testContext(t)))(t)
	clients := feedNode{n, pb.NewGraphClient(conn), pb.NewCountersClient(conn)}
	return splitNode{clients, t, conn, pb.NewClusterClient(conn)}
}

// await waits until the cluster has the given number of shards and its status has the text.
func (n splitNode) await(shards int, text string) (status *pb.GetClusterResponse) {
	n.t.Helper()
	untilSuccess(n.t, func() (err error) {
		status, err = n.cluster.GetCluster(n.t.Context(), &pb.GetClusterRequest{})
		if err == nil && (len(status.Shards) != shards+1 || !strings.Contains(fmt.Sprint(status.AutoSplits), text)) {
			err = fmt.Errorf("want %d shards and %q, got %v", shards, text, status)
		}
		return err
	})
	return status
}

// like adds likes of random users for the notes that the function returns.
func (n splitNode) like(likes int, note func() uint64) {
	req := randomLikes(likes, note)
	untilSuccess(n.t, func() error { return errorOf(n.MutateEdges(n.t.Context(), req)) })
}

func randomLikes(likes int, note func() uint64) *pb.MutateEdgesRequest {
	req := &pb.MutateEdgesRequest{RequestId: fmt.Sprint(rand.Uint64())}
	for range likes {
		req.Mutations = append(req.Mutations, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "favorite", SrcId: pb.FormatID(randomID()), DstId: pb.FormatID(note()),
		})
	}
	return req
}

func randomID() uint64 { return rand.Uint64N(1 << 60) }

func TestLargeShardIsSplitAfterUploadsAndBackups(t *testing.T) {
	cfg, ctx := splitConfig(t), testContext(t)
	n := startSplitNode(t, cfg)
	n.like(1000, randomID)
	load := checked(toolsv1.NewUploadsClient(n.conn).BeginLoad(ctx,
		&toolsv1.BeginLoadRequest{Type: "like", Format: graph.LoadFormat}))(t)
	closeNode(t, n.Node) // This flushes the data, which then counts toward the shard's size.

	cfg.Cluster.AutoSplit.ShardBytes, cfg.Cluster.AutoSplit.MaxShards = 1000, 2
	n = startSplitNode(t, cfg)
	n.await(1, "waiting for a bulk load")
	uploads, backups := toolsv1.NewUploadsClient(n.conn), toolsv1.NewBackupClient(n.conn)
	backup := checked(backups.BeginBackup(ctx, &toolsv1.BeginBackupRequest{}))(t)
	checked(uploads.AbortUpload(ctx, &toolsv1.AbortUploadRequest{Upload: load.GetUpload()}))(t)
	n.await(1, "waiting for a backup")
	checked(backups.RenewBackupLease(ctx, &toolsv1.RenewBackupLeaseRequest{Backup: backup.GetBackup(), Done: true}))(t)
	n.await(2, "began to split shard 1 off shard 0 at slot 2048 because its")
}

func TestManualSplitReportsBulkLoad(t *testing.T) {
	n, ctx := startSplitNode(t, splitConfig(t)), testContext(t)
	n.like(1, randomID)
	uploads := toolsv1.NewUploadsClient(n.conn)
	load := checked(uploads.BeginLoad(ctx, &toolsv1.BeginLoadRequest{Type: "like", Format: graph.LoadFormat}))(t)
	stream := checked(n.cluster.SplitShard(ctx, &pb.SplitShardRequest{}))(t)
	for checked(stream.Recv())(t).GetWaitingFor() != "a bulk load" {
	}
	checked(uploads.AbortUpload(ctx, &toolsv1.AbortUploadRequest{Upload: load.GetUpload()}))(t)
	for !checked(stream.Recv())(t).GetDone() {
	}
}
