package backup_test

import (
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// TestRatingsSurviveRestoreAndCrashes imports the MovieTweetings data set, or similar generated data,
// and restores it into three nodes. It then runs more writes and kill -9. Finally, it compares
// every edge count and edge list, in both directions and on every node, with an in-memory model.
func TestRatingsSurviveRestoreAndCrashes(t *testing.T) {
	testenv.Integration(t)
	file := clitest.RatingsFile()
	if file == "" {
		t.Log("LIANA_RATINGS names no file; using generated data")
		file = clitest.GeneratedRatings(t, clitest.AllRatings)
	}
	model := &likeModel{now: time.Now().Add(-time.Minute).UnixMicro()}
	model.out, model.in = clitest.ReadRatings(t, file)
	users, notes := slices.Sorted(maps.Keys(model.out)), slices.Sorted(maps.Keys(model.in))

	source := clitest.StartProcess(t)
	clitest.Run(clitest.ImportArgs(source.Addr, file, "--columns", "src,dst,-,time_s", "--ignore-columns=3",
		"--delimiter=::", "--progress-file", filepath.Join(t.TempDir(), "progress"))...).Expect(t, 0)
	backups := filepath.Join(t.TempDir(), "backups")
	source.Run("backup create " + backups)
	source.Kill()

	nodes := clitest.StartThreeEmptyNodes(t, 4)
	nodes[0].Restore(backups)

	// The first writes all have the same source vertex. When the nodes crash, inverse edges have
	// therefore been sent between shards in only one direction.
	const newUser = 1 << 40
	for chunk := range slices.Chunk(notes[:2000], 500) {
		for _, note := range chunk {
			model.add(newUser, note)
		}
		model.send(t, nodes[0])
	}
	crashAll(t, nodes)

	// Kill each node in turn, so that it misses some writes and must catch up.
	for n, node := range nodes {
		node.Kill()
		for i := 2 + n; i < len(users); i += 20 {
			model.delete(users[i], model.out[users[i]][0].Neighbor)
			model.add(users[i-1], notes[i%len(notes)])
		}
		model.send(t, nodes[(n+1)%len(nodes)])
		if n < len(nodes)-1 {
			node.Restart(t)
		}
	}
	crashAll(t, nodes)

	for _, node := range nodes {
		g := lianav1.NewGraphClient(node.Dial())
		compareReplica(t, g, "user", lianav1.Direction_OUT, model.out)
		compareReplica(t, g, "note", lianav1.Direction_IN, model.in)
	}
	if out := nodes[0].Run("check --cluster"); !strings.Contains(out, "clean") {
		t.Errorf("check printed %s, want a clean result", out)
	}
}

// likeModel holds the expected edge lists, and the mutations that the cluster has not received yet.
type likeModel struct {
	out, in clitest.Lists
	now     int64 // time of the last added like, in microseconds
	pending []*lianav1.Mutation
}

func (m *likeModel) add(user, note uint64) {
	if slices.ContainsFunc(m.out[user], func(e clitest.Entry) bool { return e.Neighbor == note }) {
		return
	}
	m.now++
	insert := func(list []clitest.Entry, neighbor uint64) []clitest.Entry {
		at := 0
		for at < len(list) && list[at].Time > m.now {
			at++
		}
		return slices.Insert(list, at, clitest.Entry{Neighbor: neighbor, Time: m.now})
	}
	m.out[user], m.in[note] = insert(m.out[user], note), insert(m.in[note], user)
	m.pending = append(m.pending, &lianav1.Mutation{
		Op: lianav1.MutationOp_ADD, Type: "like", SrcId: lianav1.FormatID(user), DstId: lianav1.FormatID(note),
		Time: m.now,
	})
}

func (m *likeModel) delete(user, note uint64) {
	m.out[user] = slices.DeleteFunc(m.out[user], func(e clitest.Entry) bool { return e.Neighbor == note })
	m.in[note] = slices.DeleteFunc(m.in[note], func(e clitest.Entry) bool { return e.Neighbor == user })
	m.pending = append(m.pending, &lianav1.Mutation{
		Op: lianav1.MutationOp_DELETE, Type: "like", SrcId: lianav1.FormatID(user), DstId: lianav1.FormatID(note),
	})
}

// send sends the pending mutations to s, and retries until all of them are acknowledged.
func (m *likeModel) send(t *testing.T, s *clitest.Process) {
	t.Helper()
	g := lianav1.NewGraphClient(s.Dial())
	err := clitest.SlowPoll.Retry(func() error {
		resp, err := g.MutateEdges(t.Context(), &lianav1.MutateEdgesRequest{Mutations: m.pending})
		if failed := resp.GetErrors(); len(failed) > 0 {
			return fmt.Errorf("%d of %d mutations failed, first: %v", len(failed), len(m.pending), failed[0])
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	m.pending = nil
}

// compareReplica compares one node's edge counts and lists with want. It uses the default read level, which a
// node serves from its own replicas. A ready node has caught up, so only Unavailable errors are retried.
func compareReplica(t *testing.T, g lianav1.GraphClient, vertexType string, d lianav1.Direction, want clitest.Lists) {
	t.Helper()
	workers, ctx := errgroup.WithContext(t.Context())
	workers.SetLimit(16)
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(want)), 500) {
		workers.Go(func() (err error) {
			_ = clitest.SlowPoll.Retry(func() error { // The result is stored in err.
				err = clitest.CompareCounts(ctx, g, vertexType, d, ids, want, math.MaxInt64)
				for i := 0; err == nil && i < len(ids); i++ {
					err = clitest.CompareList(ctx, g, &lianav1.Vertex{Type: vertexType, Id: lianav1.FormatID(ids[i])},
						d, want[ids[i]])
				}
				if status.Code(err) == codes.Unavailable {
					return err
				}
				return nil
			})
			return err
		})
	}
	if err := workers.Wait(); err != nil {
		t.Fatal(err)
	}
}

// crashAll kills all nodes and restarts them together, because none becomes ready without a quorum.
func crashAll(t *testing.T, nodes []*clitest.Process) {
	t.Helper()
	for _, node := range nodes {
		node.Kill()
	}
	for _, node := range nodes {
		node.Launch(t)
	}
	for _, node := range nodes {
		node.WaitJoined(t)
	}
}
