package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianad/internal/command"
	"github.com/lianadb/liana/kv/datadir"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// supersededText is part of the message with which a node of an earlier epoch exits.
const supersededText = "the cluster was recovered without this node"

// recoverCommand runs `lianad recover` on a stopped node, which can reach no other node.
func (p *clusterNode) recoverCommand(args ...string) (string, error) {
	host := node.Host{
		Dial: func(context.Context, string) (net.Conn, error) { return nil, errors.New("no route to host") },
	}
	return p.recoverCommandOn(host, args...)
}

func (p *clusterNode) recoverCommandOn(host node.Host, args ...string) (string, error) {
	args = slices.Concat([]string{"recover"}, args, []string{"--data-dir", p.dir})

	var stdout, stderr bytes.Buffer
	if code := command.Run(host, args, &stdout, &stderr); code != exitOK {
		return "", fmt.Errorf("lianad %v: exit code %d: %s%s", args, code, &stdout, &stderr)
	}
	return stdout.String(), nil
}

// writeReports returns the paths of the recovery reports of stopped nodes.
func (tc *testCluster) writeReports(survivors ...*clusterNode) (paths []string, _ error) {
	for _, p := range survivors {
		report, err := p.recoverCommand("report")
		if err != nil {
			return nil, err
		}
		paths = append(paths, testenv.WriteFile(tc.t, "report.json", report))
	}
	return paths, nil
}

func (p *clusterNode) applyRecovery(reports []string) (string, error) {
	return p.recoverCommand(append([]string{"apply", "--yes"}, reports...)...)
}

func (p *clusterNode) mustApplyRecovery(reports []string, wantOutput string) {
	p.cluster.t.Helper()
	if out, err := p.applyRecovery(reports); err != nil || !strings.Contains(out, wantOutput) {
		p.cluster.t.Fatalf("the recovery of node %s printed %q, want %q; error: %v", p.name, out, wantOutput, err)
	}
}

func (p *clusterNode) relaunch() *process { return p.launch("--peer-addr", p.peer) }

// Two nodes are each recovered as the only survivor. Both get epoch 1, but they must stay apart.
func TestSeparateRecoveriesDoNotMix(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLike(1, 1)
		tc.waitForCatchUp()
		for _, p := range tc.nodes {
			p.stop()
		}

		halves := tc.nodes[:2]
		tc.partition(0, 1)
		var tokens []string
		for i, p := range halves {
			p.mustApplyRecovery(nil, "new epoch: 1-")
			p.restart()
			for user := range uint64(i + 1) {
				p.daemon().addLike(10+user, 1)
			}
			resp, err := p.daemon().graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 2)})
			if err != nil {
				t.Fatal(err)
			}
			tokens = append(tokens, resp.GetToken())
		}

		tc.proxy.heal()
		time.Sleep(30 * time.Second)
		for i, p := range halves {
			d := p.daemon()
			if got := d.countLikes(1); got != uint64(i+2) {
				t.Errorf("node %d counts %d likes, want %d", i, got, i+2)
			}

			cluster, err := d.cluster.GetCluster(testCtx(t), &pb.GetClusterRequest{})
			if err != nil || !strings.Contains(cluster.GetHealth().String(), "epoch_conflict") {
				t.Errorf("the health of node %d is %v, want an epoch conflict; error: %v", i, cluster.GetHealth(), err)
			}

			_, err = d.graph.CountEdges(testCtx(t), countWithToken(tokens[1-i]))
			if !hasReason(err, "OLD_TIMELINE") {
				t.Errorf("node %d got a token of the other half and returned %v, want OLD_TIMELINE", i, err)
			}
		}
	})
}

func countWithToken(token string) *pb.CountEdgesRequest {
	return &pb.CountEdgesRequest{Vertex: user(1), Type: "like", Consistency: &pb.Consistency{Token: token}}
}

// An operator's mistakes during a recovery must be noticed, and must be possible to correct.
func TestRecoveryCanBeFinishedAndRepeated(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		tc := startClusterWithReplication(t, 5, 5)
		tc.node(0).addLike(1, 1)
		tc.waitForCatchUp()
		for _, p := range tc.nodes {
			p.stop()
		}
		first, second, leftOut := tc.nodes[0], tc.nodes[1], tc.nodes[2]
		reports, err := tc.writeReports(first, second)
		if err != nil {
			t.Fatal(err)
		}

		// A node whose recovery was interrupted does not start until the command has been repeated.
		first.mustApplyRecovery(reports, "Done.")
		markRecovering(t, first.dir)
		first.relaunch().wantExit(exitFailed, "did not finish")
		first.mustApplyRecovery(reports, "Done.")

		// New reports cannot combine the two epochs.
		mixed, err := tc.writeReports(first, second)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := second.applyRecovery(mixed); err == nil || !strings.Contains(err.Error(), "original reports") {
			t.Errorf("a recovery of two epochs returned %v", err)
		}

		// A survivor that is started too early stops, and can still apply the plan.
		running := first.relaunch()
		second.relaunch().wantExit(exitFailed, supersededText)
		second.mustApplyRecovery([]string{reports[1], reports[0]}, "Done.")
		second.restart()
		first.waitForStart(running)

		// A survivor that was left out cannot be added afterward.
		leftOut.relaunch().wantExit(exitFailed, supersededText)
		if _, err := leftOut.applyRecovery(reports); err == nil || !strings.Contains(err.Error(), "is missing") {
			t.Errorf("the recovery of a node without a report returned %v", err)
		}

		// Repeating the command must not destroy the replicas that the cluster has rebuilt.
		for range 3 {
			tc.join()
		}
		tc.waitForStable()
		for _, p := range []*clusterNode{first, second} {
			p.stop()
			p.mustApplyRecovery(reports, "already applied")
			p.restart()
			if got := p.daemon().countLikes(1); got != 1 {
				t.Errorf("node %s counts %d likes, want 1", p.name, got)
			}
		}

		// A recovery of a superseded node outranks the epoch that it has met.
		if out, err := leftOut.recoverCommand("apply"); err != nil || !strings.Contains(out, "new epoch: 2-") ||
			!strings.Contains(out, "warning: the cluster was already recovered") {
			t.Errorf("the plan for a superseded node is %q; error: %v", out, err)
		}
	})
}

// markRecovering leaves a data directory as if `lianad recover apply` had been killed before its last step.
func markRecovering(t *testing.T, path string) {
	t.Helper()
	dir, err := datadir.Open(path, datadir.Options{})
	if err != nil {
		t.Fatal(err)
	}

	state := datadir.EpochState{Epoch: dir.Identity().Epoch, Recovering: true}
	if err := errors.Join(dir.SaveEpochState(state), dir.Close()); err != nil {
		t.Fatal(err)
	}
}
