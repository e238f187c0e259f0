package migrate_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

const (
	guideUsers   = 200
	guideTargets = 30 // number of posts, and of comments
	guideAuthors = 4  // user n%guideAuthors published post n
)

// votingApp is an application that stores votes in PostgreSQL and is migrating to Liana.
type votingApp struct {
	db   *databaseServer
	rng  *rand.Rand
	want sinktest.Data // what Liana must contain
}

var voteTargetTypes = map[string]string{"Post": "note", "Comment": "comment"}

func voteKey(user int, targetType string, target int) sinktest.EdgeKey {
	return sinktest.EdgeKey{
		Src: fmt.Sprint("user:", user), Type: "like", Dst: fmt.Sprint(voteTargetTypes[targetType], ":", target),
	}
}

// setLiked updates the expected edges, and the expected likes of the post's author.
func (a *votingApp) setLiked(user int, targetType string, target int, at time.Time, liked bool) {
	key := voteKey(user, targetType, target)
	_, was := a.want.Edges[key]
	delta := int64(0)
	switch {
	case liked && !was:
		a.want.Edges[key], delta = sinktest.Edge{Time: at.UnixMicro()}, 1
	case !liked && was:
		delete(a.want.Edges, key)
		delta = -1
	}
	if targetType == "Post" {
		a.want.Counters[fmt.Sprintf("user:%d likes_received", target%guideAuthors)] += delta
	}
}

// createTable mixes posts and comments with the same IDs, upvotes, downvotes and withdrawn votes.
func (a *votingApp) createTable() {
	var rows []string
	for n := range guideUsers * guideTargets * 2 {
		user, target, targetType := n%guideUsers, n/guideUsers%guideTargets,
			[]string{"Post", "Comment"}[n/guideUsers/guideTargets]
		if a.rng.IntN(4) > 0 {
			continue
		}
		at, score, deletedAt := time.Unix(1_700_000_000+int64(n), 0).UTC(), 1, "NULL"
		switch a.rng.IntN(5) {
		case 0:
			score = -1
		case 1:
			deletedAt = "now()"
		default:
			a.setLiked(user, targetType, target, at, true)
		}
		rows = append(rows, fmt.Sprintf("(%d, '%s', %d, %d, '%s', %s)",
			user, targetType, target, score, at.Format(time.RFC3339), deletedAt))
	}
	a.db.exec("root", "shop",
		`CREATE TABLE votes (id serial PRIMARY KEY, user_id bigint, target_type text, target_id bigint, score int,
			created_at timestamptz, deleted_at timestamptz)`,
		"INSERT INTO votes (user_id, target_type, target_id, score, created_at, deleted_at) VALUES "+
			strings.Join(rows, ","))
}

// writeToBoth adds or withdraws random likes in the database and in Liana.
func (a *votingApp) writeToBoth(nodes []*clitest.Process, n int) {
	for i := range n {
		user, targetType, target := a.rng.IntN(guideUsers), []string{"Post", "Comment"}[i%2], a.rng.IntN(guideTargets)
		key, at := voteKey(user, targetType, target), time.Unix(1_750_000_000+a.rng.Int64N(1e6), 0).UTC()
		node, edge := nodes[i%len(nodes)], key.Src+" like "+key.Dst
		_, liked := a.want.Edges[key]
		if liked {
			a.db.exec("root", "shop", fmt.Sprintf(
				"UPDATE votes SET deleted_at = now() WHERE (user_id, target_type, target_id) = (%d, '%s', %d)",
				user, targetType, target))
			node.Retry("edge delete " + edge)
		} else {
			a.db.exec("root", "shop", fmt.Sprintf("INSERT INTO votes (user_id, target_type, target_id, score, "+
				"created_at) VALUES (%d, '%s', %d, 1, '%s')",
				user, targetType, target, at.Format(time.RFC3339)))
			node.Retry("edge add " + edge + " --time " + at.Format(time.RFC3339))
		}
		a.setLiked(user, targetType, target, at, !liked)
	}
}

// args returns a command line for the source in the section "Select rows" in docs/import.md.
func (a *votingApp) args(command string, node *clitest.Process, more ...string) []string {
	return tableArgs(a.db, command, node.Addr, settings{
		"table":   "votes",
		"where":   "score = 1 AND deleted_at IS NULL",
		"columns": "src=user_id,dst=target_id,dst_type=target_type,time=created_at",
		"to":      "note=Post,comment=Comment",
	}, more...)
}

// checkCounts compares the number of likes of every user, post and comment, and every counter.
func (a *votingApp) checkCounts(t *testing.T, node *clitest.Process) {
	t.Helper()
	counts := map[string]uint64{}
	for key := range a.want.Edges {
		if key.Type == "like" {
			counts[key.Src]++
			counts[key.Dst]++
		}
	}
	conn := node.Dial()
	compare := func() error {
		for typ, n := range map[string]int{"user": guideUsers, "note": guideTargets, "comment": guideTargets} {
			req := &lianav1.CountEdgesRequest{Type: "like", Direction: lianav1.Direction_IN}
			if typ == "user" {
				req.Direction = lianav1.Direction_OUT
			}
			for id := range n {
				req.Vertex = &lianav1.Vertex{Type: typ, Id: fmt.Sprint(id)}
				got, err := lianav1.NewGraphClient(conn).CountEdges(t.Context(), req)
				if want := counts[fmt.Sprint(typ, ":", id)]; err != nil || got.Count != want {
					return fmt.Errorf("%s:%d has %d likes and error %v, want %d", typ, id, got.GetCount(), err, want)
				}
			}
		}
		for name, want := range a.want.Counters {
			vertex, metric, _ := strings.Cut(name, " ")
			typ, id, _ := strings.Cut(vertex, ":")
			ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: typ, Id: id}, Metric: metric}
			got, err := lianav1.NewCountersClient(conn).Get(t.Context(), &lianav1.GetCounterRequest{Counter: ref})
			if err != nil || got.Counters[0].Value != want {
				return fmt.Errorf("counter %s is %v with error %v, want %d", name, got.GetCounters(), err, want)
			}
		}
		return nil
	}
	if err := clitest.SlowPoll.Retry(compare); err != nil { // Followers and derived counters can lag.
		t.Fatal(err)
	}
}

// The test migrates with writes to both databases, publishes to Kafka, and recovers from the loss of the whole
// cluster with a backup in S3.
func TestMigratePublishAndRestore(t *testing.T) {
	s3test.Start(t)
	const location = "s3://" + s3test.Bucket + "/liana"
	app := &votingApp{db: startPostgres(t), rng: rand.New(rand.NewPCG(1, 2)), want: sinktest.NewData()}
	app.createTable()
	broker := sinktest.StartBroker(t)
	topicMatches := func(c *sinktest.Copy) error { return c.Equal(app.want) }
	config := testenv.WriteFile(t, "liana.yaml", broker.Config())
	nodes := clitest.StartThreeNodes(t, "--config", config)
	for n := range guideTargets {
		author, note := fmt.Sprint("user:", n%guideAuthors), fmt.Sprint("note:", n)
		nodes[0].Retry("edge add " + author + " published " + note + " --time 2020-01-01")
		app.want.Edges[sinktest.EdgeKey{
			Src: author, Type: "published", Dst: note,
		}] = sinktest.Edge{Time: 1_577_836_800_000_000}
		nodes[1].Retry(fmt.Sprint("counter set ", note, " views ", 100+n))
		app.want.Counters[note+" views"] = int64(100 + n)
	}

	app.writeToBoth(nodes, 20)
	clitest.MustRun(t, app.args("import", nodes[1], "--progress-file", filepath.Join(t.TempDir(), "progress"))...)
	app.writeToBoth(nodes, 40)
	wantOutput(t, 0, "no differences", app.args("verify", nodes[2], "--full")...)
	app.checkCounts(t, nodes[0])
	broker.Replay(t, topicMatches)

	nodes[0].Retry("backup create " + location)
	wantOutput(t, 0, "clean", "backup", "verify", "--temp-dir", t.TempDir(), location)
	// The topic receives this like, but the backup does not have it.
	nodes[0].Retry("edge add user:9999 like note:1")
	broker.Replay(t, func(c *sinktest.Copy) error {
		if _, ok := c.Edges[voteKey(9999, "Post", 1)]; !ok {
			return errors.New("the like of user 9999 is missing")
		}
		return nil
	})
	for _, node := range nodes {
		node.LoseData()
	}

	nodes = clitest.StartThreeEmptyNodes(t, 3, "--config", config)
	nodes[0].Restore(location)
	for _, node := range nodes {
		app.checkCounts(t, node)
	}
	wantOutput(t, 0, "no differences", app.args("verify", nodes[0], "--full")...)
	nodes[2].Retry("check")

	clitest.Poll.Until(t, "the status names the command that resumes publishing", func() bool {
		return strings.Contains(clitest.Run("status", "--addr", nodes[0].Addr).Stdout, "liana sink resume")
	})
	nodes[2].Retry("sink resume")
	app.writeToBoth(nodes, 20)
	broker.Replay(t, topicMatches)
	app.checkCounts(t, nodes[0])
}
