package migrate_test

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// The days of forumSchema are those of the time zone of startPostgres.
const forumSchema = `
vertices:
  - name: post
    metrics: [{name: views, periods: {step: 1d, keep: 90d, utc_offset: "+05:30"}}]
  - name: user
    metrics:
      - name: likes_received
        derived: {sum: like, over: wrote}
        periods: {step: 1d, keep: 90d, utc_offset: "+05:30"}
      - {name: views_received, derived: {sum: views, over: wrote}}
edges:
  - {name: like, from: user, to: post}
  - {name: wrote, from: user, to: post}
  - {name: follow, from: user, to: user}
rankings:
  - {name: most_viewed, metric: views, window: 7d}
  - {name: top_authors, metric: likes_received, window: 30d}
`

const forumTables = `
CREATE TABLE users (id int PRIMARY KEY, hidden bool NOT NULL DEFAULT false);
CREATE TABLE posts (id int PRIMARY KEY, author int NOT NULL REFERENCES users);
CREATE TABLE views (post int NOT NULL REFERENCES posts ON DELETE CASCADE, at timestamptz NOT NULL);
CREATE TABLE likes (
	liker int REFERENCES users, post int REFERENCES posts ON DELETE CASCADE, at timestamptz NOT NULL,
	PRIMARY KEY (liker, post));
CREATE TABLE follows (follower int REFERENCES users, followed int REFERENCES users, PRIMARY KEY (follower, followed));

CREATE VIEW active AS SELECT id FROM users WHERE NOT hidden;
CREATE VIEW signed_posts AS SELECT * FROM posts WHERE author IN (TABLE active);
CREATE VIEW visible_likes AS SELECT * FROM likes WHERE liker IN (TABLE active);
CREATE VIEW visible_follows AS SELECT * FROM follows WHERE follower IN (TABLE active) AND followed IN (TABLE active);
CREATE VIEW likes_received AS SELECT author, at FROM visible_likes JOIN signed_posts ON id = post;
CREATE VIEW views_received AS SELECT author, at FROM views JOIN signed_posts ON id = post;`

// Each of these queries returns one page of the forum, as lines of text.
const (
	mostViewedQuery = `
		SELECT concat_ws(' ', post, count(*)) FROM views WHERE at >= date_trunc('day', now() - interval '6 days')
		GROUP BY post ORDER BY count(*) DESC, post`
	topAuthorsQuery = `
		SELECT concat_ws(' ', author, count(*)) FROM likes_received
		WHERE at >= date_trunc('day', now() - interval '29 days')
		GROUP BY author ORDER BY count(*) DESC, author`
	authorPagesQuery = `
		SELECT concat_ws(' ', id,
			(SELECT count(*) FROM likes_received WHERE author = id),
			(SELECT count(*) FROM likes_received
				WHERE author = id AND at >= date_trunc('day', now() - interval '13 days')),
			(SELECT count(*) FROM views_received WHERE author = id),
			(SELECT count(*) FROM visible_follows WHERE followed = id))
		FROM users ORDER BY id`
	siteTotalsQuery = `
		      SELECT 'follow ' || count(*) FROM visible_follows
		UNION SELECT 'like ' || count(*) FROM visible_likes
		UNION SELECT 'likes_received ' || count(*) FROM likes_received
		UNION SELECT 'views ' || count(*) FROM views
		UNION SELECT 'views_received ' || count(*) FROM views_received
		UNION SELECT 'wrote ' || count(*) FROM signed_posts
		ORDER BY 1`
)

const forumUsers = 60

// A forum writes each action to PostgreSQL and to three nodes with four shards. Its boards, its authors' pages and its
// totals must be the same in both.
func TestForumMatchesSQL(t *testing.T) {
	t.Parallel()
	db, err := startPostgres(t).open("root", "shop")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	seed, err := strconv.ParseUint(os.Getenv("LIANA_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("LIANA_SEED=%d", seed)

	nodes := clitest.StartThreeNodes(t, "--schema", testenv.WriteFile(t, "schema.yaml", forumSchema))
	addrs := nodes[0].Addr + "," + nodes[1].Addr + "," + nodes[2].Addr
	env := &cli.Env{Conn: cli.Conn{Addr: addrs, Timeout: time.Minute}, Console: cli.Console{Stderr: io.Discard}}
	defer env.Conn.Close()

	f := &forum{t: t, rng: rand.New(rand.NewPCG(seed, 0)), db: db, graph: env.Graph(), counters: env.Counters()}
	f.exec(forumTables)
	f.exec("INSERT INTO users SELECT generate_series(0, $1::int)", forumUsers-1)
	for range 20 {
		f.addPost()
	}

	// The rankings and the totals must also follow the actions that come after their first reads.
	for _, actions := range []int{2000, 5000} {
		for range actions {
			f.act()
		}
		for _, n := range nodes {
			conn := n.Dial()
			clitest.SlowPoll.UntilSuccess(t, n.Addr+" agrees with SQL", func() error { return f.compare(conn) })
		}
	}
	nodes[0].Want("check --cluster", "clean")
}

// forum applies random actions to both databases.
type forum struct {
	t        *testing.T
	rng      *rand.Rand
	db       *sql.DB
	graph    lianav1.GraphClient
	counters lianav1.CountersClient

	posts    []int // those that have not been deleted
	lastPost int
	hidden   []int
}

func forumUser(id int) *lianav1.Vertex { return &lianav1.Vertex{Type: "user", Id: strconv.Itoa(id)} }
func forumPost(id int) *lianav1.Vertex { return &lianav1.Vertex{Type: "post", Id: strconv.Itoa(id)} }

func (f *forum) act() {
	switch n := f.rng.IntN(100); {
	case n < 30:
		f.view(time.Time{})
	case n < 50: // Some of these views are older than the periods that are kept.
		f.view(f.drawTime([]int{10, 10, 100}[f.rng.IntN(3)]))
	case n < 74:
		f.like()
	case n < 82:
		f.unlike()
	case n < 90:
		f.follow()
	case n < 94:
		f.addPost()
	case n < 97:
		f.changeAuthor()
	case n < 98:
		f.deletePost()
	default:
		f.hideOrUnhide()
	}
}

// must ends the test if a call has failed.
func (f *forum) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *forum) exec(statement string, args ...any) {
	f.t.Helper()
	f.must(f.db.Exec(statement, args...))
}

// drawUser returns a user who is not hidden.
func (f *forum) drawUser() int {
	for {
		if id := f.rng.IntN(forumUsers); !slices.Contains(f.hidden, id) {
			return id
		}
	}
}

// drawPost prefers old posts, so that some become popular.
func (f *forum) drawPost() int { return f.posts[f.rng.IntN(1+f.rng.IntN(len(f.posts)))] }

// drawTime returns a time of the last days.
func (f *forum) drawTime(days int) time.Time {
	age := time.Duration(f.rng.Int64N(int64(days) * int64(24*time.Hour)))
	return time.Now().Add(-time.Minute - age).Truncate(time.Microsecond)
}

// addEdge repeats the call, because it is rejected for a moment after one of the users has been unhidden.
func (f *forum) addEdge(e *lianav1.Edge) {
	clitest.Poll.UntilSuccess(f.t, "the edge has been added", func() error {
		_, err := f.graph.AddEdge(f.t.Context(), &lianav1.AddEdgeRequest{Edge: e})
		return err
	})
}

func (f *forum) deleteEdge(user int, edgeType string, post int) {
	req := &lianav1.DeleteEdgeRequest{Src: forumUser(user), Type: edgeType, Dst: forumPost(post)}
	f.must(f.graph.DeleteEdge(f.t.Context(), req))
}

// view counts a view at the given time. If that is zero, each database uses its own clock.
func (f *forum) view(at time.Time) {
	post := f.drawPost()
	in := &lianav1.Increment{Counter: &lianav1.CounterRef{Vertex: forumPost(post), Metric: "views"}, Delta: 1}
	if at.IsZero() {
		f.exec("INSERT INTO views VALUES ($1, now())", post)
	} else {
		f.exec("INSERT INTO views VALUES ($1, $2)", post, at)
		in.Time = at.UnixMicro()
	}
	f.must(f.counters.IncrBy(f.t.Context(), &lianav1.IncrByRequest{Increment: in}))
}

// like keeps the time of an earlier like of the same user and post.
func (f *forum) like() {
	user, post, at := f.drawUser(), f.drawPost(), f.drawTime(45)
	f.exec("INSERT INTO likes VALUES ($1, $2, $3) ON CONFLICT DO NOTHING", user, post, at)
	f.addEdge(&lianav1.Edge{Src: forumUser(user), Type: "like", Dst: forumPost(post), Time: at.UnixMicro()})
}

// unlike withdraws any like of a post, even that of a hidden user.
func (f *forum) unlike() {
	post := f.drawPost()
	var user int
	err := f.db.QueryRow(`DELETE FROM likes WHERE post = $1 AND liker =
		(SELECT liker FROM likes WHERE post = $1 ORDER BY liker < $2, liker LIMIT 1) RETURNING liker`,
		post, f.rng.IntN(forumUsers)).Scan(&user)
	if errors.Is(err, sql.ErrNoRows) {
		return
	}

	f.must(nil, err)
	f.deleteEdge(user, "like", post)
}

func (f *forum) follow() {
	follower, followed := f.drawUser(), f.drawUser()
	f.exec("INSERT INTO follows VALUES ($1, $2) ON CONFLICT DO NOTHING", follower, followed)
	f.addEdge(&lianav1.Edge{Src: forumUser(follower), Type: "follow", Dst: forumUser(followed)})
}

func (f *forum) addPost() {
	author := f.drawUser()
	f.lastPost++
	f.posts = append(f.posts, f.lastPost)
	f.exec("INSERT INTO posts VALUES ($1, $2)", f.lastPost, author)
	f.addEdge(&lianav1.Edge{Src: forumUser(author), Type: "wrote", Dst: forumPost(f.lastPost)})
}

func (f *forum) changeAuthor() {
	post, author := f.drawPost(), f.drawUser()
	var former int
	f.must(nil, f.db.QueryRow("SELECT author FROM posts WHERE id = $1", post).Scan(&former))
	f.exec("UPDATE posts SET author = $1 WHERE id = $2", author, post)

	f.deleteEdge(former, "wrote", post)
	f.addEdge(&lianav1.Edge{Src: forumUser(author), Type: "wrote", Dst: forumPost(post)})
}

// deletePost does not wait for its job, and neither does hideOrUnhide. The jobs thus overlap with later actions.
func (f *forum) deletePost() {
	post := f.drawPost()
	f.posts = slices.DeleteFunc(f.posts, func(id int) bool { return id == post })
	f.exec("DELETE FROM posts WHERE id = $1", post)
	f.must(f.graph.DeleteVertex(f.t.Context(), &lianav1.DeleteVertexRequest{Vertex: forumPost(post)}))
}

// hideOrUnhide keeps about five users hidden.
func (f *forum) hideOrUnhide() {
	if len(f.hidden) > f.rng.IntN(10) {
		user := f.hidden[0]
		f.hidden = f.hidden[1:]
		f.exec("UPDATE users SET hidden = false WHERE id = $1", user)
		f.must(f.graph.UnhideVertex(f.t.Context(), &lianav1.UnhideVertexRequest{Vertex: forumUser(user)}))
		return
	}

	user := f.drawUser()
	f.hidden = append(f.hidden, user)
	f.exec("UPDATE users SET hidden = true WHERE id = $1", user)
	f.must(f.graph.HideVertex(f.t.Context(), &lianav1.HideVertexRequest{Vertex: forumUser(user)}))
}

// compare returns an error unless a node serves the same pages as SQL.
func (f *forum) compare(conn grpc.ClientConnInterface) (err error) {
	graph := lianav1.NewGraphClient(conn)
	check := func(page, query string, got []string, readErr error) {
		want := clitest.SelectLines(f.t, f.db, query)
		if readErr != nil || len(want) == 0 || !slices.Equal(got, want) {
			err = errors.Join(err, fmt.Errorf("%s: got %q, %v; want %q", page, got, readErr, want))
		}
	}

	for name, query := range map[string]string{"most_viewed": mostViewedQuery, "top_authors": topAuthorsQuery} {
		for _, limit := range []uint32{10, 1000} {
			board, readErr := f.readBoard(graph, name, limit)
			check(name, fmt.Sprint(query, " LIMIT ", limit), board, readErr)
		}
	}

	pages, readErr := f.readAuthorPages(graph)
	check("the authors' pages", authorPagesQuery, pages, readErr)

	totals, readErr := f.readTotals(graph)
	check("the totals", siteTotalsQuery, totals, readErr)
	return err
}

func (f *forum) readBoard(graph lianav1.GraphClient, name string, limit uint32) (lines []string, _ error) {
	resp, err := graph.GetRanking(f.t.Context(), &lianav1.GetRankingRequest{Name: name, Limit: limit})
	for _, entry := range resp.GetEntries() {
		lines = append(lines, fmt.Sprintf("%s %d", entry.Vertex.Id, entry.Count))
	}
	return lines, err
}

func (f *forum) readAuthorPages(graph lianav1.GraphClient) (lines []string, _ error) {
	twoWeeks := &lianav1.Window{Since: new(time.Now().Add(-14 * 24 * time.Hour).UnixMicro())}
	req := &lianav1.GetVerticesRequest{
		Metrics:       []string{"likes_received", "views_received"},
		MetricWindows: []*lianav1.MetricWindow{{Metric: "likes_received", Window: twoWeeks}},
		Counts:        []*lianav1.ListKind{{Type: "follow", Direction: lianav1.Direction_IN}},
	}
	for id := range forumUsers {
		req.Vertices = req.Vertices.Append(forumUser(id))
	}

	resp, err := graph.GetVertices(f.t.Context(), req)
	if err != nil {
		return nil, err
	}
	for id := range forumUsers {
		lines = append(lines, fmt.Sprint(id, resp.Metrics[0].Values[id], resp.MetricWindows[0].Values[id],
			resp.Metrics[1].Values[id], resp.Counts[0].Values[id]))
	}
	return lines, nil
}

func (f *forum) readTotals(graph lianav1.GraphClient) (lines []string, _ error) {
	resp, err := graph.GetTotals(f.t.Context(), &lianav1.GetTotalsRequest{})
	for _, total := range resp.GetEdges() {
		lines = append(lines, fmt.Sprintf("%s %d", total.Type, total.Count))
	}
	for _, total := range resp.GetMetrics() {
		lines = append(lines, fmt.Sprintf("%s %d", total.Metric, total.Sum))
	}

	slices.Sort(lines)
	return lines, err
}
