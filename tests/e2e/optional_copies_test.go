package e2e

import (
	"strings"
	"testing"
	"time"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
)

// startWithReadReplicas starts three nodes with the voters of one shard, and n more with its read replicas.
func startWithReadReplicas(t *testing.T, n int, config string) *testCluster {
	t.Setenv(simulateDiskEnv, "1")
	tc := startOneShard(t, config)
	for range n {
		tc.join()
	}
	tc.waitForReadReplicas(n)
	return tc
}

func TestFullDiskOfReadReplicaCostsNoUnpublishedChanges(t *testing.T) {
	simulate(t, func(t *testing.T) {
		broker := sinktest.StartSimulated(t, simulation.Network)
		// The default log would hold all changes, whether or not they are unread.
		tc := startWithReadReplicas(t, 1, broker.Config()+"storage: {change_log_entries: 100}")
		tc.node(0).addLike(5000, 7)
		broker.Replay(t, func(c *sinktest.Copy) error { return wantLikes(c, 1) })

		broker.SetDown(true)
		tc.node(0).likeInBatches(0, 3000)
		setDiskFree(t, tc.nodes[3].dir, 0)
		tc.waitForReadReplicas(0)
		tc.node(0).likeInBatches(3000, 4000)

		broker.SetDown(false)
		broker.Replay(t, func(c *sinktest.Copy) error { return wantLikes(c, 5) })
		tc.node(3).awaitHealth(t, "degraded", "non_voter_disk_low", true)
	})
}

func TestReadReplicaServesOlderDataWithoutVoters(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const schema = "{vertices: [{name: user, ids: string}, {name: note}],\n" +
			"edges: [{name: like, from: user, to: note}]}"
		tc := startWithReadReplicas(t, 1, "schema: "+testenv.WriteFile(t, "schema.yaml", schema))
		gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
		added, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(42, 7)})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)

		for _, n := range tc.nodes[:3] {
			n.kill()
		}
		time.Sleep(5 * time.Second)

		session := &pb.Consistency{Token: added.GetToken(), MaxStalenessMs: 60_000}
		has, err := tc.node(3).graph.HasEdge(testCtx(t),
			&pb.HasEdgeRequest{Src: user(42), Type: "like", Dst: note(7), Consistency: session})
		if err != nil || !has.GetExists() {
			t.Errorf("HasEdge: got %v, %v; want the edge", has, err)
		}
		for _, d := range []*daemon{tc.node(3), gateway} {
			page, err := d.graph.ListEdges(testCtx(t),
				&pb.ListEdgesRequest{Vertex: note(7), Type: "like", Direction: pb.Direction_IN, Consistency: session})
			if err != nil || !strings.Contains(page.String(), `"42"`) {
				t.Errorf("ListEdges: got %v, %v; want user 42", page, err)
			}
		}
	})
}

func TestDeadReadReplicasBlockNoOperation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startWithReadReplicas(t, 4, "")
		d := tc.node(0)
		d.addLike(42, 7)
		ids := []string{tc.id(3), tc.id(4)}
		for _, n := range tc.nodes[3:] {
			n.cutSimulatedPower(100)
		}
		check := func(operation string, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", operation, err)
			}
		}

		_, err := d.cluster.ResetClock(testCtx(t), &pb.ResetClockRequest{CallerTime: time.Now().UnixMicro()})
		check("reset the clock", err)

		backups := toolsv1.NewBackupClient(d.conn)
		backup, err := backups.BeginBackup(testCtx(t), &toolsv1.BeginBackupRequest{})
		check("begin a backup", err)
		_, err = backups.RenewBackupLease(testCtx(t),
			&toolsv1.RenewBackupLeaseRequest{Backup: backup.GetBackup(), Done: true})
		check("end the backup", err)
		archiveRound(t, d, nil)

		schema, err := d.admin.GetSchema(testCtx(t), &pb.GetSchemaRequest{})
		check("get the schema", err)
		renamed := strings.Replace(schema.GetYaml(), "name: views", "name: visits", 1)
		_, err = d.admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: renamed, Confirm: true})
		check("change the schema", err)

		tc.split(0, 0)

		_, err = d.cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: ids[0]})
		check("drain a dead node", err)
		_, err = d.cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: ids[1]})
		check("remove a dead node", err)
		tc.await("both nodes are empty", func(a *pb.GetClusterResponse) bool {
			return hasNoReplicas(a, ids[0]) && nodeState(a, ids[1]) == "removed"
		})
	})
}

func TestRestartedNodeIsReadyBeforeItsReadReplica(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startWithReadReplicas(t, 1, "")
		leader := tc.leaderOfShard(tc.overview(), 0)
		tc.nodes[3].kill()
		tc.node(0).likeInBatches(0, 2000)

		// The missing entries need minutes on this link.
		tc.proxy.set(tc.nodes[leader].name, tc.nodes[3].name, linkFault{rate: 1000})
		start := time.Now()
		tc.restart(3)
		if took := time.Since(start); took > 10*time.Second {
			t.Errorf("the node became ready after %v", took)
		}
	})
}
