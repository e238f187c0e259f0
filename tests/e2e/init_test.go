package e2e

import (
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// wantNoCluster verifies that a node is not ready, and tells its callers what to do.
func wantNoCluster(t *testing.T, d *daemon) {
	t.Helper()
	if body := d.get("/readyz"); !strings.Contains(body, `"ready":false`) || !strings.Contains(body, "liana restore") {
		t.Errorf("/readyz: %s", body)
	}
	_, err := d.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 1)})
	if !hasReason(err, "NOT_READY") || !strings.Contains(err.Error(), "liana cluster init") {
		t.Errorf("a write returned %v, want an error that names the remedy", err)
	}
}

func TestNodesThatLostAllDataWait(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLike(1, 1)

		var peers []string
		for _, n := range tc.nodes {
			n.destroy()
			peers = append(peers, n.peer)
		}

		// The first node has no peers, as in a cluster that has grown from one.
		for i, n := range tc.nodes {
			n.adopt(n.launch("--peer-addr", n.peer, "--replication", "3", "--join", strings.Join(peers[:i], ",")).
				listening())
		}

		time.Sleep(10 * time.Minute)
		for i := range tc.nodes {
			wantNoCluster(t, tc.node(i))
		}
	})
}

func TestConcurrentInitsCreateOneCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		rng := rand.New(rand.NewSource(seedOf(t, 0)))
		tc := startThreeNodes(t)

		for range 5 {
			tc.loseAllData(1)

			var created atomic.Int32
			var callers sync.WaitGroup
			for i := range tc.nodes {
				rng := forkRand(rng)
				callers.Go(func() {
					for ctx := testCtx(t); ctx.Err() == nil; sleepBetween(rng, 0, 3) {
						_, err := tc.node(i).cluster.InitCluster(ctx, &pb.InitClusterRequest{})
						if err == nil {
							created.Add(1)
						}
						if !hasReason(err, "NOT_READY") {
							return
						}
					}
				})
			}
			callers.Wait()

			if n := created.Load(); n != 1 {
				t.Fatalf("%d requests have created a cluster, want 1", n)
			}
			tc.waitForStable()
		}
	})
}

// A node has no request to go by when it restarts, so its data directory must say what it was creating.
func TestCrashWhileCreatingClusterForRestore(t *testing.T) {
	for _, write := range []int64{1, 4, 12, 30, 60} {
		t.Run(fmt.Sprint("write ", write), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				n := newEmptyCluster(t).addNode("--await-init")
				process := simulation.Machine(n.name).Process()
				var writes atomic.Int64
				process.BeforeDiskWrite(func(string) {
					if writes.Add(1) == write {
						process.CutPower(0)
					}
				})

				// The response may be lost with the node.
				_, _ = n.daemon().cluster.InitCluster(testCtx(t), &pb.InitClusterRequest{ForRestore: true})
				time.Sleep(5 * time.Second)
				process.CutPower(0)
				n.daemon().wait()

				n.start("--peer-addr", n.peer)
				time.Sleep(5 * time.Second)
				_, err := n.daemon().graph.CountEdges(testCtx(t), linearizableCount("like"))
				if !strings.Contains(fmt.Sprint(err), "until `liana restore` has finished") {
					t.Errorf("a read returned %v, want an error about the unfinished restore", err)
				}
			})
		})
	}
}

// Copies that were made during the restore would cost disk space that it has not checked.
func TestStandbyIsFilledAfterRestore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 1)
		tc.loseAllData(2)
		d := tc.node(0)
		if _, err := d.cluster.InitCluster(testCtx(t), &pb.InitClusterRequest{ForRestore: true}); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Minute)
		cluster := tc.overview()
		if len(shardZero(cluster).GetReadReplicas()) > 0 || cluster.GetHealth().GetState() != "unhealthy" {
			t.Errorf("want an unhealthy cluster without copies in the standby: %v", cluster)
		}

		uploads := toolsv1.NewUploadsClient(d.conn)
		begun, err := uploads.BeginRestore(testCtx(t),
			&toolsv1.BeginRestoreRequest{Schema: graph.DefaultSchema().Encode()})
		if err != nil {
			t.Fatal(err)
		}
		commit := &toolsv1.CommitUploadRequest{Upload: begun.GetUpload()}
		if err := commitEmptyUpload(testCtx(t), uploads, begun.GetShards(), commit); err != nil {
			t.Fatal(err)
		}

		tc.waitForRegions("east", "west", 1)
		tc.node(3).awaitReady()
		tc.node(3).addLike(1, 1)
	})
}
