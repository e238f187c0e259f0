package spring

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// bigNote is an ID that a float64 cannot represent.
const bigNote = "9007199254740993"

// system is the example with everything that it depends on.
type system struct {
	*service
	cluster   *clustertest.Cluster
	broker    *sinktest.Broker
	collector *collector
	killed    []*clustertest.Node
	args      []string // of the java command
}

func requireExample(t *testing.T) {
	t.Helper()
	testenv.Integration(t)
	if os.Getenv("LIANA_CLIENTS") != "1" {
		t.Skip("the test needs the example's jar: run make test-clients")
	}
}

func TestSpringService(t *testing.T) {
	requireExample(t)
	sinktest.StartReal(t) // This keeps the shared broker running between the subtests.
	t.Run("alone", func(t *testing.T) {
		s := startSystem(t, "-jar", built(t, "likes.jar"))
		if s.test(t) && t.Run("outbox", s.testOutbox) {
			t.Run("dual writes", s.testDualWrites)
		}
	})
	t.Run("Canal, jetcd, Liana", func(t *testing.T) {
		startSystem(t, "-cp", classPath(t, canal+jetcd, ""), mainClass).test(t)
	})
	t.Run("Liana, jetcd, Canal", func(t *testing.T) {
		startSystem(t, "-cp", classPath(t, "", jetcd+canal), mainClass).test(t)
	})
}

// startSystem takes the arguments with which java finds the example.
func startSystem(t *testing.T, program ...string) *system {
	schema, err := os.ReadFile(exampleDir + "/liana-schema.yaml")
	must(t, err)
	s := &system{broker: sinktest.StartReal(t), collector: startCollector(t)}
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "200") // By default, the nodes export spans only every 5 seconds.
	s.cluster = clustertest.Start(t, clustertest.Options{
		Schema: string(schema), Shards: 4, Args: []string{"--redis", redistest.Start(t).Addr},
		Config: s.broker.Config() + "cache: {memory_percent: 0}\n" +
			fmt.Sprintf("tracing: {endpoint: %q}\n", s.collector.addr),
	})
	s.args = append(program,
		"--liana.addresses="+strings.Join(s.cluster.Addrs(), ","),
		"--likes.topic="+s.broker.Topic,
		patientFeed,
		"--spring.kafka.listener.auto-startup=true",
		"--spring.kafka.bootstrap-servers="+s.broker.Addrs[0],
		"--spring.kafka.consumer.group-id="+s.broker.Topic,
		"--spring.datasource.url=jdbc:h2:file:"+t.TempDir()+"/likes;WRITE_DELAY=0",
		"--management.opentelemetry.tracing.export.otlp.endpoint=http://"+s.collector.addr,
		"--management.opentelemetry.tracing.export.otlp.transport=grpc",
		"--management.tracing.sampling.probability=1",
		"--management.opentelemetry.tracing.export.schedule-delay=200ms",
	)
	s.service = startService(t, s.args...)
	return s
}

// test reports whether all parts have passed. Each part depends on the state that the earlier ones leave.
func (s *system) test(t *testing.T) bool {
	waitIfWeekEndsSoon(t)

	return t.Run("endpoints", s.testEndpoints) &&
		t.Run("errors", s.testErrors) &&
		t.Run("cookie", s.testCookie) &&
		t.Run("trace", s.testTrace) &&
		t.Run("snapshot", s.testSnapshot) &&
		t.Run("import and unhide", s.testImportAndUnhide) &&
		t.Run("asynchronous reads", s.testAsynchronousReads) &&
		t.Run("killed node", s.testKilledNode) &&
		t.Run("lost quorum", s.testLostQuorum)
}

// waitIfWeekEndsSoon keeps the service's weekly ranking from starting over between a view and the read of it.
func waitIfWeekEndsSoon(t *testing.T) {
	siteZone, err := time.LoadLocation("Europe/Berlin")
	must(t, err)

	soon := time.Now().Add(5 * time.Minute).In(siteZone)
	if soon.Weekday() == time.Monday {
		time.Sleep(time.Until(time.Date(soon.Year(), soon.Month(), soon.Day(), 0, 0, 0, 0, siteZone)))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *system) testEndpoints(t *testing.T) {
	const note = "/notes/" + bigNote
	must(t, s.user("1").run(
		step{"PUT", note, `{"changed": true}`},
		step{"PUT", "/notes/8", `{"changed": true}`},
		step{"PUT", note + "/like", `{"changed": true, "likes": 1}`},
		step{"POST", note + "/reactions/fire", `{"reacted": true}`},
	))
	ann := s.user("2")
	must(t, ann.run(
		step{"PUT", note + "/like", `{"changed": true, "likes": 2}`},
		step{"PUT", note + "/like", `{"changed": false, "likes": 2}`},
		step{"DELETE", note + "/like", `{"changed": true, "likes": 1}`},
		step{"DELETE", note + "/like", `{"changed": false, "likes": 1}`},
		step{"PUT", note + "/like", `{"changed": true, "likes": 2}`},
		step{"PUT", "/notes/8/like", `{"changed": true, "likes": 1}`},
		step{"POST", note + "/favorite", `{"favorited": true, "favorites": 1}`},
		step{"POST", "/notes/8/favorite", `{"favorited": true, "favorites": 1}`},
		step{"POST", "/notes/8/favorite", `{"favorited": false, "favorites": 0}`},
		step{"POST", note + "/claps", `{"claps": 1}`},
		step{"POST", note + "/views", `{"views": 1}`},
		step{"POST", note + "/views", `{"views": 2}`},
		step{"POST", note + "/reactions/fire", `{"reacted": true}`},
		step{"POST", note + "/reactions/heart", `{"reacted": true}`},
		step{"POST", "/notes/8/reactions/wow", `{"reacted": true}`},
		step{"POST", "/notes/8/reactions/wow", `{"reacted": false}`},
		step{"GET", "/feed?notes=" + bigNote + ",8,9", `[
			{"id": "` + bigNote + `", "likes": 2, "favorites": 1, "views": 2, "claps": 1, "liked": true,
			 "favorited": true, "reactions": {"fire": 2, "heart": 1}, "myReactions": ["fire", "heart"]},
			{"id": "8", "likes": 1, "favorites": 0, "liked": true, "favorited": false, "reactions": {}},
			{"id": "9", "likes": 0, "views": 0, "liked": false, "myReactions": []}]`},
		step{"GET", "/me/likes", `{"notes": ["8", "` + bigNote + `"], "next": ""}`},
	))
	// The like of note 8 follows Ann's other events in their partition, so those have been handled too.
	s.waitForNotifications(t, "1", []like{{"1", bigNote}, {"2", bigNote}, {"2", "8"}})
}

func (s *system) testErrors(t *testing.T) {
	bob := s.user("3")
	expectStatus := func(method, path string, want int) {
		t.Helper()
		resp, body, err := bob.send(method, path)
		must(t, err)
		if resp.StatusCode != want {
			t.Errorf("%s %s: got %s: %s, want status %d", method, path, resp.Status, body, want)
		}
	}
	expectStatus("PUT", "/notes/-1/like", http.StatusBadRequest)
	expectStatus("POST", "/notes/8/reactions/banana", http.StatusBadRequest)
	expectStatus("GET", "/me/likes?page=damaged", http.StatusBadRequest)

	// The quota resets at midnight UTC, so the test tries another note if the day has changed.
	for note := 20; ; note++ {
		path, day := fmt.Sprintf("/notes/%d/claps", note), today()
		for i := range 5 {
			must(t, bob.expect("POST", path, fmt.Sprintf(`{"claps": %d}`, i+1)))
		}
		resp, body, err := bob.send("POST", path)
		must(t, err)
		if today() != day {
			continue
		}
		if resp.StatusCode != http.StatusTooManyRequests {
			t.Errorf("the sixth clap got %s: %s, want status 429", resp.Status, body)
		}
		must(t, s.user("4").expect("POST", path, `{"claps": 6}`))
		return
	}
}

func today() int { return time.Now().UTC().YearDay() }

func (s *system) testCookie(t *testing.T) {
	eve := s.user("5")
	for _, c := range []struct {
		method, path string
		cookies      int
	}{{"POST", "/notes/30/favorite", 1}, {"GET", "/feed?notes=30", 0}} {
		resp, _, err := eve.send(c.method, c.path)
		must(t, err)
		got := resp.Cookies()
		wrongName := len(got) > 0 && got[0].Name != client.CookieName
		if len(got) != c.cookies || wrongName {
			t.Errorf("%s %s: got the cookies %v, want %d", c.method, c.path, got, c.cookies)
		}
	}
	address, err := url.Parse(s.url)
	must(t, err)
	eve.Jar.SetCookies(address, []*http.Cookie{{Name: client.CookieName, Value: "damaged", Path: "/"}})
	must(t, eve.run(
		step{"GET", "/feed?notes=30", `[{"id": "30"}]`},
		step{"POST", "/notes/30/favorite", `{"favorited": false}`},
		step{"GET", "/feed?notes=30", `[{"favorited": false}]`},
	))
}

// The unique key would hide a snapshot's copy of a like that has a notification. The test therefore
// uses likes of notes that had no author at the time. All likes come from one user, so they are handled
// in order.
func (s *system) testSnapshot(t *testing.T) {
	author, fan := s.user("6"), s.user("7")
	must(t, author.run(step{"PUT", "/notes/40", `{"changed": true}`}, step{"PUT", "/notes/41", `{"changed": true}`}))
	for note := 120; note >= 100; note-- {
		must(t, fan.expect("PUT", fmt.Sprintf("/notes/%d/like", note), `{"changed": true}`))
	}
	var page struct {
		Notes []string
		Next  string
	}
	must(t, fan.get("/me/likes", &page))
	if len(page.Notes) != 20 {
		t.Errorf("the first page has the notes %v, want 20", page.Notes)
	}
	must(t, fan.run(
		step{"GET", "/me/likes?page=" + url.QueryEscape(page.Next), `{"notes": ["120"], "next": ""}`},
		step{"PUT", "/notes/40/like", `{"changed": true}`},
	))
	s.waitForNotifications(t, "6", []like{{"7", "40"}})
	must(t, author.expect("PUT", "/notes/100", `{"changed": true}`))

	s.cluster.CLI(t, "sink", "resume", "--all")
	shards := strings.Count(s.cluster.CLI(t, "sink", "status", "-o", "json"), `"state"`)
	s.broker.Replay(t, func(c *sinktest.Copy) error {
		if got, want := c.Kinds["SNAPSHOT_END"], shards*sinktest.Partitions; got < want {
			return fmt.Errorf("got %d SNAPSHOT_END events, want %d", got, want)
		}
		return nil
	})
	must(t, fan.expect("PUT", "/notes/41/like", `{"changed": true}`))
	s.waitForNotifications(t, "6", []like{{"7", "40"}, {"7", "41"}})
}

// The imported like has no notification, so the unique key cannot hide one that the unhide causes. Both likes
// come from one user, so their events are handled in order.
func (s *system) testImportAndUnhide(t *testing.T) {
	must(t, s.user("10").run(
		step{"PUT", "/notes/60", `{"changed": true}`},
		step{"PUT", "/notes/61", `{"changed": true}`},
	))
	old := client.Mutation{Op: client.Add, Edge: client.E(client.V("user", "11"), "like", client.V("note", "60"))}
	_, err := s.cluster.Client.MutateEdges(t.Context(), []client.Mutation{old}, client.AsImport())
	must(t, err)

	s.cluster.CLI(t, "vertex", "hide", "user:11", "--wait")
	s.cluster.CLI(t, "vertex", "unhide", "user:11", "--wait")

	must(t, s.user("11").expect("PUT", "/notes/61/like", `{"changed": true}`))
	s.waitForNotifications(t, "10", []like{{"11", "61"}})
}

func (s *system) testAsynchronousReads(t *testing.T) {
	visitor := s.user("8")
	poll.UntilSuccess(t, "the author's total and the ranking include all likes", func() error {
		var hot []struct {
			ID    string
			Likes int
		}
		must(t, visitor.get("/hot", &hot))
		if len(hot) != 10 || hot[0].ID != bigNote || hot[0].Likes != 2 || hot[1].ID != "8" {
			return fmt.Errorf("got the hot notes %v", hot)
		}
		return visitor.expect("GET", "/authors/1", `{"likes": 3}`)
	})
	poll.UntilSuccess(t, "the author's page and the week's ranking include all views", func() error {
		return visitor.run(
			step{"GET", "/authors/1", `{"views": 2}`},
			step{"GET", "/most-viewed", `{"notes": [{"id": "` + bigNote + `", "views": 2}]}`},
		)
	})
	poll.UntilSuccess(t, "Redis serves reads", func() error {
		must(t, visitor.expect("GET", "/feed?notes=8", `[{"id": "8"}]`))
		for _, n := range s.cluster.Nodes {
			hits, err := n.Metric("liana_cache_hits_total", `tier="redis"`)
			must(t, err)
			if hits > 0 {
				return nil
			}
		}
		return errors.New("no node has had a hit")
	})
}

// visit is what a new user does with a note. Each write has a response that shows if it applied twice.
func visit(u *user, note int) error {
	path := fmt.Sprint("/notes/", note)
	return u.run(
		step{"PUT", path + "/like", `{"changed": true}`},
		step{"POST", path + "/favorite", `{"favorited": true}`},
		step{"POST", path + "/reactions/heart", `{"reacted": true}`},
		step{"DELETE", path + "/like", `{"changed": true}`},
		step{"PUT", path + "/like", `{"changed": true}`},
		step{"GET", fmt.Sprint("/feed?notes=", note), `[{"liked": true, "favorited": true, "myReactions": ["heart"]}]`},
		step{"GET", "/me/likes", fmt.Sprintf(`{"notes": ["%d"]}`, note)},
	)
}

func (s *system) testKilledNode(t *testing.T) {
	const authorID, firstNote, workers, visitsBefore, visitsAfter = "9", 200, 8, 16, 48
	for w := range workers {
		must(t, s.user(authorID).expect("PUT", fmt.Sprint("/notes/", firstNote+w), `{"changed": true}`))
	}
	victim := s.cluster.BusiestLeader(t)
	s.killed = append(s.killed, victim)
	var (
		wg       sync.WaitGroup
		users    atomic.Int64
		likes    [workers][]like
		killOnce sync.Once
	)
	for w := range workers {
		wg.Go(func() {
			note := firstNote + w
			for n := users.Add(1); n <= visitsBefore+visitsAfter && !t.Failed(); n = users.Add(1) {
				if n > visitsBefore {
					killOnce.Do(victim.Kill) // The other workers are in the middle of their visits.
				}
				u := s.user(strconv.FormatInt(1000+n, 10))
				likes[w] = append(likes[w], like{u.id, strconv.Itoa(note)})
				// Only this worker uses the note, so it knows the exact values of the counters.
				count := len(likes[w])
				if err := errors.Join(visit(u, note), u.run(
					step{"POST", fmt.Sprintf("/notes/%d/views", note), fmt.Sprintf(`{"views": %d}`, count)},
					step{"POST", fmt.Sprintf("/notes/%d/claps", note), fmt.Sprintf(`{"claps": %d}`, count)},
					step{"GET", fmt.Sprint("/feed?notes=", note),
						fmt.Sprintf(`[{"likes": %d, "favorites": %[1]d, "reactions": {"heart": %[1]d}}]`, count)},
				), u.get("/hot", new(any)), u.get("/authors/"+authorID, new(any))); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		return
	}
	s.waitForNotifications(t, authorID, slices.Concat(likes[:]...))
	poll.UntilSuccess(t, "the author's total is exact and the service is healthy with two nodes", func() error {
		return s.user(authorID).run(
			step{"GET", "/authors/" + authorID, fmt.Sprintf(`{"likes": %d, "views": %[1]d}`, visitsBefore+visitsAfter)},
			step{"GET", "/actuator/health", `{"status": "UP"}`},
		)
	})
}

func (s *system) testLostQuorum(t *testing.T) {
	victim := s.cluster.Nodes[0]
	if slices.Contains(s.killed, victim) {
		victim = s.cluster.Nodes[1]
	}
	victim.Kill()
	s.killed = append(s.killed, victim)
	poll.UntilSuccess(t, "the service reports that Liana is down", func() error {
		resp, body, err := s.user("").send("GET", "/actuator/health")
		must(t, err)

		var health struct {
			Components map[string]struct{ Status string }
		}
		must(t, json.Unmarshal(body, &health))
		if health.Components["liana"].Status != "DOWN" || resp.StatusCode != http.StatusServiceUnavailable {
			return fmt.Errorf("got %s: %s", resp.Status, body)
		}
		return nil
	})
}

// testOutbox commits transactions while the cluster has no quorum, and then kills the service.
func (s *system) testOutbox(t *testing.T) {
	buy := step{"PUT", "/notes/50/purchase", `{"changed": true}`}
	refund := step{"DELETE", buy.path, `{"changed": true}`}
	rejected := step{"PUT", "/notes/-1/purchase", `{"changed": true}`}
	rolledBack := step{"PUT", buy.path, `{"changed": false}`}
	must(t, s.user("1").run(buy, rolledBack, refund))
	must(t, s.user("2").run(rejected, buy, refund, buy))
	s.Kill()
	for _, n := range s.killed {
		n.Restart(t)
	}
	s.cluster.WaitStable(t)

	// This row is a late copy of a purchase that another relay has sent, followed by its refund.
	s.cluster.CLI(t, "edge", "add", "user:3", "bought", "note:50", "--request-id", "late")
	s.cluster.CLI(t, "edge", "delete", "user:3", "bought", "note:50")
	late := testenv.WriteFile(t, "late.sql",
		"INSERT INTO outbox (request_id, user_id, edge_type, note_id, present) VALUES ('late', 3, 'bought', 50, TRUE)")

	s.service = startService(t, append(s.args, "--spring.sql.init.data-locations=file:"+late)...)
	last := s.user("4")
	must(t, last.run(buy))
	poll.UntilSuccess(t, "the edges match the purchases", func() error {
		return last.expect("GET", "/notes/50/buyers", `["4", "2"]`)
	})
}

// waitForNotifications waits until the author has a notification for each of the likes, and then
// checks that there is no other.
func (s *system) waitForNotifications(t *testing.T, author string, want []like) {
	t.Helper()
	var got []like
	poll.UntilSuccess(t, "each like has a notification", func() (err error) {
		got, err = s.user(author).notifications()
		must(t, err)
		for _, l := range want {
			if !slices.Contains(got, l) {
				return fmt.Errorf("%+v has none", l)
			}
		}
		return nil
	})
	if len(got) != len(want) {
		t.Fatalf("got %d notifications for %d likes: %+v", len(got), len(want), got)
	}
}
