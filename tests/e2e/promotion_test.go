package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/epoch"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/testenv"
)

func previewPromotion(t *testing.T, n *clusterNode, lost ...string) (*pb.PromoteRegionResponse, error) {
	return n.daemon().cluster.PromoteRegion(testCtx(t), &pb.PromoteRegionRequest{Lost: lost})
}

func wantPromotionRefused(t *testing.T, n *clusterNode, want string, lost ...string) {
	t.Helper()
	resp, err := n.daemon().cluster.PromoteRegion(testCtx(t), &pb.PromoteRegionRequest{Apply: true, Lost: lost})
	if !hasReason(err, "CLUSTER_OPERATION_REJECTED") || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, %v; want a refusal with %q", resp, err, want)
	}
}

// addLikes makes the users from first to last like note 1, and gives the standby the time to receive that.
func addLikes(d *daemon, first, last uint64) {
	for user := first; user <= last; user++ {
		d.addLike(user, 1)
	}
	time.Sleep(time.Second)
}

func (tc *testCluster) wantLikes(want uint64, nodes ...*clusterNode) {
	tc.t.Helper()
	for _, n := range nodes {
		n.daemon().awaitReady()
		if got := n.daemon().countLikes(1); got != want {
			tc.t.Errorf("node %s counts %d likes, want %d", n.name, got, want)
		}
	}
}

func (tc *testCluster) killRegion(region string) {
	for _, n := range tc.nodesIn(region) {
		n.kill()
	}
}

func TestPromotionCopiesNothingAndFailsBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 3)
		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		gateway := tc.addNodeIn("west", "--roles", "gateway", "--join", east[0].peer)
		addLikes(east[0].daemon(), 1, 20)
		before := replicaIDs(tc.overview())

		wantPromotionRefused(t, west[0], "liana cluster switch west")
		wantPromotionRefused(t, east[0], "nothing to recover")
		wantPromotionRefused(t, gateway, "not a storage node")

		lostAt := time.Now()
		tc.killRegion("east")
		preview, err := previewPromotion(t, west[1])
		if err != nil || preview.GetState() != pb.PromoteRegionResponse_PREVIEW || len(preview.GetLostNodes()) != 3 ||
			len(preview.GetShards()) != 5 {
			t.Fatalf("got the preview %v, %v", preview, err)
		}
		for _, s := range preview.GetShards()[:4] {
			if age := lostAt.Sub(time.UnixMicro(s.GetLastChangeTime())); age < 0 || age > 3*time.Second {
				t.Errorf("the last change of shard %d was %v before the loss", s.GetId(), age)
			}
		}

		start := time.Now()
		done := tc.promote(west[1])
		west[0].daemon().addLike(21, 1)
		if elapsed := time.Since(start); elapsed > 15*time.Second {
			t.Errorf("the first write succeeded after %v", elapsed)
		}
		if again := tc.promote(west[2]); again.GetEpoch() != done.GetEpoch() {
			t.Errorf("got %v and then %v, want one epoch", done, again)
		}

		tc.waitForRegions("west", "east", 0)
		tc.wantLikes(21, append(west, gateway)...)
		for _, id := range replicaIDs(tc.overview()) {
			if !slices.Contains(before, id) {
				t.Errorf("replica %s is a new copy", id)
			}
		}
		tc.await("the repair has ended", func(a *pb.GetClusterResponse) bool {
			return a.GetHealth().GetCheck().GetShardsToRepair() == 0
		})
		hasRepaired := func(n *clusterNode) bool {
			return strings.Contains(n.daemon().stderr.String(), "repaired what the change logs name")
		}
		if !slices.ContainsFunc(west, hasRepaired) {
			t.Error("no node has run the repair")
		}

		for _, n := range east {
			if err := checkSuperseded(n.relaunch()); err != nil {
				t.Fatal(err)
			}
			tc.forget(n)
			tc.addNodeIn("east", "--join", west[0].peer)
		}
		tc.waitForRegions("west", "east", 3)
		if err := switchRegion(t, west[0].daemon(), "east"); err != nil {
			t.Fatal(err)
		}
		tc.waitForRegions("east", "west", 3)
		tc.wantLikes(21, tc.nodes...)
	})
}

// lostLikes returns the sources of the likes that `lianad recover changes` prints.
func lostLikes(t *testing.T, n *clusterNode) (sources []string) {
	t.Helper()
	out, err := n.recoverCommandOn(node.Host{Dial: dialNode}, "changes")
	if err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(out) {
		var e sink.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if e.Kind == sink.EdgeAdded && e.Type == "like" && e.Dst == "note:1" {
			sources = append(sources, e.Src)
		}
	}
	return sources
}

func TestPromotionOfARegionThatIsCutOff(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		// No node in east has all shards, so some must ask west for string IDs.
		const schema = "{vertices: [{name: user, ids: string}, {name: note, ids: string}],\n" +
			"edges: [{name: like, from: user, to: note}]}"
		tc := startRegions(t, 3, "--read-replicas", "0", "--schema", testenv.WriteFile(t, "schema.yaml", schema))
		tc.addNodeIn("east", "--join", tc.nodes[0].peer)
		tc.waitForBalance()
		tc.connectRegions()

		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		oldGateway := tc.addNodeIn("east", "--roles", "gateway", "--join", east[0].peer)
		gateway := tc.addNodeIn("west", "--roles", "gateway", "--data-dir", "", "--join", east[0].peer)
		addLikes(east[0].daemon(), 1, 10)

		// One copy falls behind, and the last likes reach only the primary.
		for _, n := range east {
			tc.proxy.set(n.name, west[0].name, linkFault{blocked: true})
		}
		for _, n := range west[1:] {
			tc.proxy.set(n.name, west[0].name, linkFault{blocked: true})
		}
		addLikes(east[0].daemon(), 11, 20)
		tc.setRegionLinks(linkFault{blocked: true})
		for _, n := range west[1:] {
			tc.proxy.set(n.name, west[0].name, linkFault{})
		}
		addLikes(east[0].daemon(), 21, 30)
		east[3].kill()

		// Three operators run the command at once.
		var epochs [3]string
		var commands sync.WaitGroup
		for i, n := range west {
			commands.Go(func() {
				resp, err := tryPromote(t.Context(), n.daemon())
				if err != nil {
					t.Errorf("promote through node %s: %v", n.name, err)
				}
				epochs[i] = resp.GetEpoch()
			})
		}
		commands.Wait()
		if len(slices.Compact(epochs[:])) != 1 {
			t.Fatalf("got the epochs %q, want one", epochs)
		}
		addLikes(west[0].daemon(), 101, 105)

		tc.connectRegions()
		for _, n := range east[:3] {
			if err := checkSuperseded(n.markDown().process); err != nil {
				t.Fatal(err)
			}
		}
		tc.waitForRegions("west", "east", 0)
		tc.wantLikes(25, append(west, gateway, oldGateway)...)

		var got, want []string
		for user := 21; user <= 30; user++ {
			want = append(want, slices.Repeat([]string{fmt.Sprint("user:", user)}, 3)...)
		}
		for _, n := range east {
			got = append(got, lostLikes(t, n)...)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("the old nodes print the likes of %v, want %v", got, want)
		}
	})
}

func TestLostChangesSurviveASecondPromotion(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 3)
		east, west := tc.nodesIn("east"), tc.nodesIn("west")
		lost := []string{tc.id(3), tc.id(4)}
		addLikes(east[0].daemon(), 1, 10)

		tc.setRegionLinks(linkFault{blocked: true})
		addLikes(east[0].daemon(), 11, 13)
		tc.killRegion("east")
		tc.promote(west[0])
		tc.waitForRegions("west", "east", 0)

		// After a crash, the survivor has its last changes only in its Raft logs.
		addLikes(west[0].daemon(), 101, 130)
		tc.killRegion("west")
		info := west[2].daemon().info
		survivor := west[2].launch("--peer-addr", west[2].peer, "--grpc-addr", info["grpc"]).connect(info)
		if _, err := tryPromote(t.Context(), survivor, lost...); err != nil {
			t.Fatal(err)
		}
		tc.connectRegions()

		got := lostLikes(t, east[0])
		slices.Sort(got)
		if want := []string{"user:11", "user:12", "user:13"}; !slices.Equal(got, want) {
			t.Errorf("the old node prints the likes of %v, want %v", got, want)
		}

		// The first promotion has trimmed the change logs in west, but they still reach back far enough.
		if got := lostLikes(t, west[0]); slices.Contains(got, "user:101") {
			t.Errorf("a node in west prints the likes of %v, which were kept", got)
		}
	})
}

// startTwoOfFive returns a cluster without regions that has lost three of its five voters.
func startTwoOfFive(t *testing.T) (tc *testCluster, survivors []*clusterNode, lost []string) {
	t.Helper()
	tc = startClusterWithReplication(t, 5, 5)
	addLikes(tc.node(0), 1, 10)
	for _, i := range []int{0, 1, 2} {
		lost = append(lost, tc.id(i))
	}
	for _, n := range tc.nodes[:3] {
		n.kill()
	}
	return tc, tc.nodes[3:], lost
}

func awaitLog(t *testing.T, n *clusterNode, text string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !strings.Contains(n.daemon().stderr.String(), text); {
		if time.Now().After(deadline) {
			t.Fatalf("node %s has not logged %q", n.name, text)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func beginPromotion(t *testing.T, n *clusterNode, lost []string) {
	t.Helper()
	resp, err := n.daemon().cluster.PromoteRegion(testCtx(t), &pb.PromoteRegionRequest{Apply: true, Lost: lost})
	if err != nil || resp.GetState() != pb.PromoteRegionResponse_IN_PROGRESS {
		t.Fatalf("got %v, %v; want a promotion in progress", resp, err)
	}
}

// decideAlone lets the first node apply a promotion whose decision the second one cannot fetch.
func (tc *testCluster) decideAlone(coordinator, other *clusterNode, lost []string) {
	tc.t.Helper()
	tc.proxy.set(other.name, coordinator.name, linkFault{dialBlocked: true})
	beginPromotion(tc.t, coordinator, lost)
	awaitLog(tc.t, coordinator, "applied a promotion")
}

func TestPromotionNeedsAnAdminWhoNamesTheLostNodes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		ids := []string{tc.id(0), tc.id(1), tc.id(2)}
		d := tc.node(2)

		admin := modelKey{id: "admin000"}
		hash := sha256.Sum256([]byte(admin.secret()))
		key := &pb.CreateKeyRequest{Name: admin.id, Id: admin.id, SecretSha256: hash[:], Role: "admin"}
		if _, err := pb.NewAuthClient(d.conn).CreateKey(testCtx(t), key); err != nil {
			t.Fatal(err)
		}
		tc.nodes[0].kill()
		tc.nodes[1].kill()

		if _, err := tryPromote(t.Context(), d, ids[:2]...); status.Code(err) != codes.Unauthenticated {
			t.Fatalf("a promotion without a key returned %v", err)
		}

		ctx := withKey(t.Context(), admin.secret())
		for want, lost := range map[string][]string{
			"--lost " + ids[1]:      ids[:1],
			"so it is not lost":     ids,
			"is not in the cluster": {"stranger"},
		} {
			if _, err := tryPromote(ctx, d, lost...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}

		if _, err := tryPromote(ctx, d, ids[:2]...); err != nil {
			t.Fatal(err)
		}
		if _, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 1)}); err != nil {
			t.Error(err)
		}
		if code := d.authCode(""); code != codes.Unauthenticated {
			t.Errorf("a call without a key returned %v", code)
		}
	})
}

func TestPromotionOfTwoNodesKeepsTwoCopies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 3)
		west := tc.nodesIn("west")
		id := func(n *clusterNode) string { return tc.id(slices.Index(tc.nodes, n)) }
		ids := []string{id(west[0]), id(west[1]), id(west[2])}
		addLikes(west[0].daemon(), 1, 5)

		tc.killRegion("east")
		west[2].kill()
		done := tc.promote(west[0], ids[2])
		time.Sleep(30 * time.Second) // The cluster removes the lost nodes, and the copies that it does not need.

		// The result of that promotion must not pass for the answer to another request.
		wantPromotionRefused(t, west[0], "nothing to recover", ids[1])

		// Two nodes are too few for three voters, so the catalog has one. The other node must survive its loss.
		i := slices.IndexFunc(done.GetShards(), (*pb.PromotedShard).GetCatalog)
		voter := slices.Index(ids, done.GetShards()[i].GetNode())
		survivor := west[1-voter]
		west[voter].kill()
		time.Sleep(10 * time.Second)

		tc.promote(survivor, ids[voter])
		tc.wantLikes(5, survivor)
	})
}

func TestPromotionSurvivesCrashes(t *testing.T) {
	testenv.Integration(t)

	// Each case interrupts a promotion, and returns the nodes that must be in the cluster afterward.
	for name, interrupt := range map[string]func(*testCluster, []*clusterNode, []string) []*clusterNode{
		"a node misses the decision": func(tc *testCluster, nodes []*clusterNode, lost []string) []*clusterNode {
			t := tc.t
			tc.decideAlone(nodes[0], nodes[1], lost)
			nodes[1].kill()
			tc.proxy.heal()
			nodes[1].restart()

			if resp := tc.promote(nodes[1], lost...); !strings.HasPrefix(resp.GetEpoch(), "1-") {
				t.Errorf("got the epoch %s, want the first one", resp.GetEpoch())
			}
			return nodes
		},
		"the coordinator is lost": func(tc *testCluster, nodes []*clusterNode, lost []string) []*clusterNode {
			t := tc.t
			id := tc.id(3)
			tc.decideAlone(nodes[0], nodes[1], lost)
			nodes[0].kill()
			tc.proxy.heal()

			resp := tc.promote(nodes[1], append(lost, id)...)
			if e, _ := epoch.Parse(resp.GetEpoch()); e.Number != 2 {
				t.Errorf("got the epoch %s, want the second one", resp.GetEpoch())
			}
			if err := checkSuperseded(nodes[0].relaunch()); err != nil {
				t.Error(err)
			}
			return nodes[1:]
		},
		"a node loses power": func(tc *testCluster, nodes []*clusterNode, lost []string) []*clusterNode {
			t := tc.t
			victim := nodes[rand.Intn(2)]
			crashAt := 1 + rand.Int63n(150)
			t.Logf("node %s loses power at write %d", victim.name, crashAt)

			var writes atomic.Int64
			process := simulation.Machine(victim.name).Process()
			process.BeforeDiskWrite(func(string) {
				if writes.Add(1) == crashAt {
					process.CutPower(50)
				}
			})
			req := &pb.PromoteRegionRequest{Apply: true, Lost: lost}
			_, _ = nodes[0].daemon().cluster.PromoteRegion(testCtx(t), req)
			time.Sleep(5 * time.Second)
			process.CutPower(50)
			victim.markDown().wait()
			restarted := victim.relaunch()

			// The first call may report that the interrupted attempt was given up.
			other := nodes[1-slices.Index(nodes, victim)]
			_, _ = tryPromote(t.Context(), other.daemon(), lost...)
			tc.promote(other, lost...)
			victim.waitForStart(restarted)
			return nodes
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc, nodes, lost := startTwoOfFive(t)
				nodes = interrupt(tc, nodes, lost)
				addLikes(nodes[0].daemon(), 11, 20)
				tc.wantLikes(20, nodes...)
			})
		})
	}
}

func TestPromotionDuringASwitchKeepsAThirdRegion(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 3)
		west := tc.nodesIn("west")
		north := tc.addNodeIn("north", "--join", west[0].peer)
		tc.connectRegions()
		tc.waitForRegions("east", "north", 1)
		addLikes(tc.node(0), 1, 10)

		if err := switchRegion(t, tc.node(0), "west"); err != nil {
			t.Fatal(err)
		}
		tc.await("a voter has moved", func(a *pb.GetClusterResponse) bool {
			return slices.ContainsFunc(a.GetShards(), func(s *pb.ClusterShard) bool {
				return slices.ContainsFunc(replicasIn(a, s.GetReplicas(), "west"), (*pb.ClusterReplica).GetVoter)
			})
		})
		tc.killRegion("east")

		if resp := tc.promote(west[0]); len(resp.GetLostNodes()) != 3 {
			t.Errorf("got %v, want three lost nodes", resp)
		}
		addLikes(north.daemon(), 11, 20)
		tc.waitForRegions("west", "north", 1)
		tc.wantLikes(20, append(west, north)...)
	})
}
