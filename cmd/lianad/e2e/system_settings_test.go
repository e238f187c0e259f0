package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"syscall"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// linearizableCount returns a request for the number of user 1's edges of a type.
func linearizableCount(edgeType string) *pb.CountEdgesRequest {
	return &pb.CountEdgesRequest{
		Vertex: user(1), Type: edgeType, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
	}
}

// changeLimits alternately tightens and loosens the limits. The nodes' --schema file keeps the old ones.
// The clients expect the new limits as soon as the call has returned.
func (s *systemRun) changeLimits(rng *rand.Rand) error {
	defer s.pauseClients()()
	if s.schema.slack < 0 {
		s.schema.slack = 5
	} else {
		s.schema.slack = -1 // The values that setCounter writes remain within the bounds.
	}
	for _, c := range s.clients {
		c.model.schema.slack = s.schema.slack
	}
	return s.putSchema(rng, false)
}

func (s *systemRun) checkSettings(rng *rand.Rand) error {
	return s.onEveryNode(rng, s.checkSchemaOf)
}

// checkSchemaOf compares a node's schema with the model, including all settings.
func (s *systemRun) checkSchemaOf(ctx context.Context, d *daemon) error {
	resp, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: s.schema.yaml(), DryRun: true})
	return cmp.Or(err,
		checkOneOf(fmt.Sprint("the schema lacks the changes ", resp.GetChanges()), resp.GetChanged(), false))
}

// restoreIntoNewCluster restores a new backup into a node with the default schema and another number of
// shards. The node must then have the model's schema and data, and enforce the schema's limits.
func (s *systemRun) restoreIntoNewCluster(rng *rand.Rand) error {
	err := cmp.Or(s.awaitRecovery(rng), s.awaitBackgroundWork(rng), s.resolveCounters(rng), s.awaitExpiredEdges(rng))
	if err != nil {
		return err
	}
	dir := s.t.TempDir()
	if err := s.runCLI(rng, "backup", "create", dir); err != nil {
		return err
	}
	dataDir := filepath.Join(s.t.TempDir(), "data")
	d := launch(s.t, testenv.StartArgs(dataDir, "--shards", fmt.Sprint(1+rng.Intn(3)))...).daemon()
	defer func() { d.signal(syscall.SIGKILL); d.wait() }()
	ctx, cancel := context.WithTimeout(s.ctx, systemTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, s.cli, "--addr", d.info["grpc"], "restore", dir,
		"--yes").CombinedOutput(); err != nil {
		return fmt.Errorf("liana restore: %w: %s", err, out)
	}
	if err := cmp.Or(s.checkSchemaOf(ctx, d), s.checkExportOf(ctx, d)); err != nil {
		return err
	}
	const unusedID = 1 << 40
	limit := s.schema.edgeType("follow").maxOutDegree + s.schema.slack
	for i := range limit + 1 {
		_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{
			Edge: &pb.Edge{Src: user(unusedID), Type: "follow", Dst: user(uint64(unusedID + 1 + i))},
		})
		if hasReason(err, "DEGREE_LIMIT_EXCEEDED") != (i == limit) {
			return fmt.Errorf("edge %d with max_out_degree %d: error %v", i+1, limit, err)
		}
	}
	return nil
}
