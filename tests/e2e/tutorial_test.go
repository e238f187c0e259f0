package e2e

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const (
	tutorialReplayed = 2000 // The newest ratings go through the service. The others are bulk loaded.
	tutorialWorkers  = 16
	tutorialAuthors  = 50 // The data has no authors, so user n publishes the movies with ID n modulo 50.
	tutorialSchema   = `
vertices:
  - {name: user%[1]s, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note%[1]s, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: note}
  - {name: favorite, from: user, to: note}
  - {name: published, from: user, to: note}
`
)

// The service in examples/likes must hide the loss of a node from its users. Integer IDs and
// UUIDs are compared with the same model, so they must give the same counts and lists.
func TestTutorialSurvivesNodeFailure(t *testing.T) {
	testenv.Program(t, "redis-server")
	ratings := readMovieRatings(t)
	binary := buildProgram(t, "likes")
	uuid := func(n int) string {
		b := sha256.Sum256([]byte(strconv.Itoa(n)))
		return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
	}
	for _, test := range []struct {
		name, option string
		id           func(int) string
	}{{"integers", "", strconv.Itoa}, {"UUIDs", ", ids: string", uuid}} {
		t.Run(test.name, func(t *testing.T) {
			tc := newEmptyCluster(t, "--redis", redistest.Start(t).Addr, "--spread-leaders=false")
			tc.create("--replication", "3", "--shards", "4",
				"--schema", testenv.WriteFile(t, "schema.yaml", fmt.Sprintf(tutorialSchema, test.option)))
			tc.join()
			tc.join()
			tc.waitForStable()
			addrs := []string{tc.node(0).info["grpc"], tc.node(1).info["grpc"], tc.node(2).info["grpc"]}
			run, loaded := newTutorialRun(t, test.id, ratings), len(ratings)-tutorialReplayed
			run.load(addrs, ratings[:loaded])
			// The users' tokens do not cover the bulk load, so the staleness bound must pass.
			time.Sleep(node.DefaultConfig().Cache.Staleness)

			// The long timeout keeps the test independent of the machine's speed.
			service := launchCommand(t, nil, exec.Command(binary,
				"-liana", strings.Join(addrs, ","), "-listen", "127.0.0.1:0", "-daily-limit", "1000", "-timeout", "1m"))
			select {
			case line := <-service.lines:
				run.url = strings.TrimPrefix(line, "listening on ")
			case <-service.exited:
				t.Fatal("the service exited")
			}
			leader := tc.busiestLeader()
			victim, survivor := tc.node(leader), tc.node((leader+1)%3)
			run.replay(ratings[loaded:], func() { _ = victim.cmd.Process.Kill() })
			if t.Failed() {
				return
			}
			victim.wait()
			run.verify()
			hits := survivor.cacheMetric("redis", "hits_total", "")
			if hits == 0 {
				t.Error("Redis was not used")
			}
			t.Logf("%d requests, the slowest took %v; %v Redis hits on one node", run.requests, run.slowest, hits)
		})
	}
}

type movieRating struct {
	user, movie, stars int
	time               int64 // Unix microseconds
}

// generateMovieRatings returns ratings with a skewed distribution, in time order. A user rates a movie
// at most once, and user 1 has a rating.
func generateMovieRatings() (ratings []movieRating) {
	rng := rand.New(rand.NewPCG(1, 2))
	users, movies := rand.NewZipf(rng, 1.1, 100, 4000), rand.NewZipf(rng, 1.2, 8, 4000)
	start, rated := time.Date(2013, 3, 1, 0, 0, 0, 0, time.UTC).UnixMicro(), map[[2]int]bool{}
	for pair := [2]int{1, 1}; len(ratings) < 20_000; pair = [2]int{1 + int(users.Uint64()), 1 + int(movies.Uint64())} {
		if !rated[pair] {
			rated[pair] = true
			ratings = append(ratings, movieRating{pair[0], pair[1], rng.IntN(11), start + int64(len(ratings))*1e6})
		}
	}
	return ratings
}

// readMovieRatings returns MovieTweetings 100k (MIT license) in time order, or generated ratings if
// LIANA_RATINGS is not set.
func readMovieRatings(t *testing.T) (ratings []movieRating) {
	path := os.Getenv("LIANA_RATINGS")
	if path == "" {
		return generateMovieRatings()
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var r movieRating
		if _, err := fmt.Sscanf(line, "%d::%d::%d::%d", &r.user, &r.movie, &r.stars, &r.time); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		r.time = r.time*1e6 + int64(len(ratings)) // The order of edges with equal times depends on the kind of ID.
		ratings = append(ratings, r)
	}
	slices.SortFunc(ratings, func(a, b movieRating) int { return cmp.Compare(a.time, b.time) })
	return ratings
}

// tutorialRun drives the service and holds the model.
type tutorialRun struct {
	t      *testing.T
	id     func(int) string
	url    string
	users  map[int]*tutorialUser
	movies map[string]int // by vertex ID

	mu       sync.Mutex
	requests int
	slowest  time.Duration
}

// tutorialUser is a browser and the expected lists of its user, oldest first.
type tutorialUser struct {
	id               string
	browser          http.Client
	likes, favorites []string
}

type tutorialNote struct {
	ID               string
	Likes, Favorites int
	Liked, Favorited bool
}

func newTutorialRun(t *testing.T, id func(int) string, ratings []movieRating) *tutorialRun {
	run := &tutorialRun{t: t, id: id, users: map[int]*tutorialUser{}, movies: map[string]int{}}
	transport := &http.Transport{MaxIdleConnsPerHost: tutorialWorkers}
	t.Cleanup(transport.CloseIdleConnections)
	for _, r := range ratings {
		run.movies[id(r.movie)] = r.movie
		if run.users[r.user] == nil {
			jar, _ := cookiejar.New(nil)
			run.users[r.user] = &tutorialUser{id: id(r.user), browser: http.Client{Transport: transport, Jar: jar}}
		}
	}
	return run
}

// load publishes all movies and stores the ratings as likes.
func (run *tutorialRun) load(addrs []string, ratings []movieRating) {
	conn, err := client.Dial(client.Config{Addrs: addrs})
	if err != nil {
		run.t.Fatal(err)
	}
	defer conn.Close()
	var all []*pb.Mutation
	for id, movie := range run.movies {
		all = append(all, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "published", SrcId: run.id(movie % tutorialAuthors), DstId: id,
		})
	}
	for _, r := range ratings {
		u, movie := run.users[r.user], run.id(r.movie)
		u.likes = append(u.likes, movie)
		all = append(all, &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: u.id, DstId: movie, Time: r.time})
	}
	for batch := range slices.Chunk(all, 5000) {
		poll.Until(run.t, "a batch is loaded", func() bool {
			resp, err := pb.NewGraphClient(conn).MutateEdges(testCtx(run.t), &pb.MutateEdgesRequest{Mutations: batch})
			if err != nil {
				run.t.Fatal(err)
			}
			return len(resp.GetErrors()) == 0 // A slow machine can report INVERSE_PENDING.
		})
	}
}

// call sends one request without retrying it, and decodes the response into out.
func (run *tutorialRun) call(u *tutorialUser, method, path string, out any) {
	defer func(start time.Time) {
		run.mu.Lock()
		defer run.mu.Unlock()
		run.requests, run.slowest = run.requests+1, max(run.slowest, time.Since(start))
	}(time.Now())
	req, _ := http.NewRequestWithContext(run.t.Context(), method, run.url+path, nil)
	req.Header.Set("X-User", u.id)
	resp, err := u.browser.Do(req)
	if err != nil {
		run.t.Error(err)
		return
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err = cmp.Or(err, json.Unmarshal(body, out)); err != nil || resp.StatusCode != http.StatusOK {
		run.t.Errorf("%s %s: %s: %s (%v)", method, path, resp.Status, body, err)
	}
}

// checkFeed reads a feed page and checks that it shows the user's own writes.
func (run *tutorialRun) checkFeed(u *tutorialUser, ids []string) (notes []tutorialNote) {
	run.call(u, "GET", "/feed?"+url.Values{"note": ids}.Encode(), &notes)
	if !slices.EqualFunc(notes, ids, func(n tutorialNote, id string) bool {
		return n.ID == id && n.Liked == slices.Contains(u.likes, id) &&
			n.Favorited == slices.Contains(u.favorites, id) &&
			(!n.Liked || n.Likes > 0) && (!n.Favorited || n.Favorites > 0)
	}) {
		run.t.Errorf("user %s with likes %v and favorites %v got the feed %+v", u.id, u.likes, u.favorites, notes)
	}
	return notes
}

// checkLikes compares all pages of the user's likes with the model.
func (run *tutorialRun) checkLikes(u *tutorialUser) {
	var got []string
	for next, more := "", true; more; more = next != "" {
		var page struct {
			Notes []string
			Next  string
		}
		run.call(u, "GET", "/me/likes?page="+next, &page)
		got, next = append(got, page.Notes...), page.Next
	}
	slices.Reverse(got)
	if !slices.Equal(got, u.likes) {
		run.t.Errorf("user %s has the likes %v, want %v", u.id, got, u.likes)
	}
}

// rate likes a movie on a feed page. A high rating also makes it a favorite, and a low one takes
// the like back.
func (run *tutorialRun) rate(r movieRating, page []string) {
	u, movie := run.users[r.user], run.id(r.movie)
	write := func(method, path, field string) {
		var result map[string]any
		run.call(u, method, "/notes/"+movie+path, &result)
		if result[field] != true {
			run.t.Errorf("user %s: %s %s of %s returned %v, want %s to be true",
				u.id, method, path, movie, result, field)
		}
		run.checkFeed(u, page)
	}
	run.checkFeed(u, page) // Cache the state before the write.
	u.likes = append(u.likes, movie)
	write("PUT", "/like", "changed")
	switch {
	case r.stars >= 9:
		u.favorites = append(u.favorites, movie)
		write("POST", "/favorite", "favorited")
	case r.stars <= 5:
		u.likes = u.likes[:len(u.likes)-1]
		write("DELETE", "/like", "changed")
	}
	run.checkLikes(u)
}

// replay sends the ratings through the service, and calls fault after a third of them.
func (run *tutorialRun) replay(ratings []movieRating, fault func()) {
	var done atomic.Int64
	runTutorialWorkers(func(worker int) {
		for i, r := range ratings {
			if r.user%tutorialWorkers != worker || run.t.Failed() {
				continue
			}
			var page []string
			for _, recent := range ratings[max(0, i-19) : i+1] {
				page = append(page, run.id(recent.movie))
			}
			run.rate(r, page)
			if done.Add(1) == int64(len(ratings)/3) {
				fault()
			}
		}
	})
}

// verify compares every list, count and author total with the model.
func (run *tutorialRun) verify() {
	runTutorialWorkers(func(worker int) {
		for n, u := range run.users {
			if n%tutorialWorkers == worker && !run.t.Failed() {
				run.checkLikes(u)
			}
		}
	})
	likes, favorites, totals := map[string]int{}, map[string]int{}, map[int]int{}
	for _, u := range run.users {
		for _, id := range u.likes {
			likes[id]++
			totals[run.movies[id]%tutorialAuthors]++
		}
		for _, id := range u.favorites {
			favorites[id]++
		}
	}
	viewer := run.users[1]
	for ids := range slices.Chunk(slices.Collect(maps.Keys(run.movies)), 1000) {
		poll.Until(run.t, "the counts include the writes of all users", func() bool {
			return run.t.Failed() || !slices.ContainsFunc(run.checkFeed(viewer, ids), func(n tutorialNote) bool {
				return n.Likes != likes[n.ID] || n.Favorites != favorites[n.ID]
			})
		})
	}
	for author, want := range totals {
		poll.Until(run.t, fmt.Sprintf("author %d has %d likes", author, want), func() bool {
			var got struct{ Likes int }
			run.call(viewer, "GET", "/authors/"+run.id(author), &got)
			return run.t.Failed() || got.Likes == want
		})
	}
}

func runTutorialWorkers(work func(worker int)) {
	var wg sync.WaitGroup
	for i := range tutorialWorkers {
		wg.Go(func() { work(i) })
	}
	wg.Wait()
}
