package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// orphanID is the ID of both the user and the note of the orphaned edge. No client of the model uses it or the
// IDs that follow it.
const orphanID = 1 << 41

// orphanProcedure deletes a forward edge from all replicas. During the faults, it repeats that like and adds enough
// others to drain the tail. No replica may stop or differ, and a repair must leave the exact count.
func orphanProcedure() procedure {
	const likesPerSide = 700 // before and after the repeated like
	mutate := func(s *systemRun, rng *rand.Rand, op pb.MutationOp, first, n uint64) error {
		const batch = 100
		for done := uint64(0); done < n; done += batch {
			err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
				return d.mutateLikes(ctx, op, orphanID, orphanID+first+done, min(batch, n-done))
			})
			if err != nil {
				return err
			}
		}
		return nil
	}

	before := func(s *systemRun, rng *rand.Rand) error {
		if err := cmp.Or(mutate(s, rng, pb.MutationOp_ADD, 0, likesPerSide), s.checkHealth(rng)); err != nil {
			return err
		}
		s.cluster.overwriteListEverywhere(graph.Vertex{Type: 1, ID: orphanID}, graph.Out, nil)
		return s.awaitRecovery(rng)
	}
	run := func(s *systemRun, rng *rand.Rand) error {
		if err := mutate(s, rng, pb.MutationOp_ADD, 0, 1); err != nil {
			return err
		}
		return mutate(s, rng, pb.MutationOp_ADD, likesPerSide, likesPerSide)
	}
	after := func(s *systemRun, rng *rand.Rand) error {
		if err := s.repairOrphan(rng, 2*likesPerSide); err != nil {
			return err
		}
		if err := mutate(s, rng, pb.MutationOp_DELETE, 0, 2*likesPerSide); err != nil {
			return err
		}

		s.restartNodes(s.cluster.nodes, (*clusterNode).stop) // This resets the metrics of mismatches.
		return nil
	}

	op := adminOp{name: "repeat the like of an orphaned edge", before: before, run: run, after: after}
	return procedure{name: "orphan", rounds: func(faults systemFault) []systemRound {
		return []systemRound{{admin: op, fault: faults}}
	}}
}

// repairOrphan verifies that the replicas agree, repairs the cluster and checks the note's likes on each node.
func (s *systemRun) repairOrphan(rng *rand.Rand, likes uint64) error {
	if err := cmp.Or(s.checkLogs(), s.awaitRecovery(rng)); err != nil {
		return err
	}
	for _, finding := range s.cluster.runFullCheck().GetFindings() {
		if strings.Contains(finding, "checksum mismatch") {
			return fmt.Errorf("the replicas have separated: %s", finding)
		}
	}

	if err := cmp.Or(s.checkAndRepair(rng), s.checkHealth(rng)); err != nil {
		return err
	}
	return s.onEveryNode(rng, func(ctx context.Context, d *daemon) error {
		resp, err := d.graph.CountEdges(ctx, &pb.CountEdgesRequest{
			Vertex:    note(orphanID),
			Type:      "like",
			Direction: pb.Direction_IN,
		})
		return cmp.Or(err, checkOneOf("the likes of the orphan's note", resp.GetCount(), likes))
	})
}

// withoutOrphanReports removes the mismatches that orphanProcedure causes from a log.
func withoutOrphanReports(log string) string {
	report := fmt.Sprintf("the edge to neighbor %d was added although", orphanID)
	if !strings.Contains(log, report) {
		return log
	}

	lines := slices.Collect(strings.Lines(log))
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, report) }), "")
}

// scrubProcedure runs frequent scrubs during the faults, and then while one node after another is down.
func scrubProcedure() procedure {
	before := func(s *systemRun, rng *rand.Rand) error { return s.setScrubInterval(rng, "10s") }
	after := func(s *systemRun, rng *rand.Rand) error {
		if err := cmp.Or(s.awaitRecovery(rng), s.scrubWhileNodesFail(rng), s.checkNoSelfRepair(rng)); err != nil {
			return err
		}
		return s.setScrubInterval(rng, "24h")
	}

	op := adminOp{name: "scrub", before: before, after: after}
	return procedure{name: "scrub", needs: systemConfig{cluster: true}, rounds: func(faults systemFault) []systemRound {
		return []systemRound{{admin: op, fault: faults}}
	}}
}

// setScrubInterval restarts all nodes with another cluster.scrub_interval.
func (s *systemRun) setScrubInterval(rng *rand.Rand, interval string) error {
	path := &s.cluster.commonArgs[slices.Index(s.cluster.commonArgs, "--config")+1]
	text, err := os.ReadFile(*path)
	if err != nil {
		return err
	}

	config := map[string]any{}
	if err := yaml.Unmarshal(text, &config); err != nil {
		return err
	}
	cluster, ok := config["cluster"].(map[string]any)
	if !ok {
		cluster = map[string]any{}
	}
	cluster["scrub_interval"] = interval
	config["cluster"] = cluster
	if text, err = yaml.Marshal(config); err != nil {
		return err
	}

	*path = testenv.WriteFile(s.t, "liana.yaml", string(text))
	s.restartNodes(s.cluster.nodes, (*clusterNode).stop)
	return s.awaitRecovery(rng)
}

// scrubWhileNodesFail kills the next storage node as soon as the previous one is back. Each node is thus down in
// turn, also the catalog leader. A scrub that begins during that time must succeed.
func (s *systemRun) scrubWhileNodesFail(rng *rand.Rand) error {
	const (
		downtime    = 25 * time.Second // enough for an election and an attempt
		maxFailures = 16
	)
	nodes := shuffledCopy(rng, s.storageNodes())

	var first, status *pb.CheckStatus
	for i := range maxFailures {
		victim := nodes[i%len(nodes)]
		endFault := s.recordFault("kill during a scrub")
		victim.kill()
		time.Sleep(downtime)

		err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
			resp, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
			status = resp.GetHealth().GetCheck()
			return cmp.Or(err, checkOneOf("the status has a check", status != nil, true))
		})
		victim.restart()
		endFault()
		if err != nil {
			return err
		}

		first = cmp.Or(first, status)
		if status.GetSuccessTime() > first.GetSuccessTime() {
			return checkOneOf("faults that the scrub left", status.GetFaults(), 0)
		}
	}
	return fmt.Errorf("no scrub has succeeded during %d node failures: %v", maxFailures, status)
}
