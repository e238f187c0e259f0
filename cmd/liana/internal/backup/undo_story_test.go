package backup_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv/mysqltest"
)

const (
	storyUsers = 3000
	storyNotes = 10
	// popularNote starts with a like from every second user.
	popularNote = 7
	// A script deletes the users from firstVictim to just before erasedUser, who asks to be erased.
	firstVictim = 1000
	erasedUser  = 2000
)

// startCommand runs a command line in a process until it is killed by stop or by the end of the test.
func startCommand(t *testing.T, args ...string) (stop func()) {
	t.Helper()
	var log bytes.Buffer
	command := exec.Command(os.Args[0], args...)
	command.Env, command.Stdout, command.Stderr = append(os.Environ(), clitest.RunAsCommandEnv+"=1"), &log, &log
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
		if command.ProcessState.Exited() {
			t.Errorf("liana %s ended by itself", strings.Join(args, " "))
		}
	})
	t.Cleanup(func() {
		stop()
		if t.Failed() {
			t.Logf("liana %s:\n%s", strings.Join(args, " "), &log)
		}
	})
	return stop
}

// likingApp is an application that keeps its likes in Liana, and their counts in MySQL. want is what its users
// must see, whatever the operator does.
type likingApp struct {
	t     *testing.T
	mysql *mysqltest.Server
	liana lianav1.GraphClient
	rng   *rand.Rand
	want  sinktest.Data
	// noteIsDeleted is true while the popular note is gone, so that users cannot see or withdraw their likes.
	noteIsDeleted bool
}

func likeKey(user, note int) sinktest.EdgeKey {
	return sinktest.EdgeKey{Src: fmt.Sprint("user:", user), Type: "like", Dst: fmt.Sprint("note:", note)}
}

// record updates the model. User n has published note n, and so receives its likes.
func (a *likingApp) record(user, note int, like *sinktest.Edge) {
	key, received := likeKey(user, note), fmt.Sprintf("user:%d likes_received", note)
	if _, ok := a.want.Edges[key]; ok {
		delete(a.want.Edges, key)
		a.want.Counters[received]--
	}
	if like != nil {
		a.want.Edges[key] = *like
		a.want.Counters[received]++
	}
}

func (a *likingApp) newLike() *sinktest.Edge {
	return &sinktest.Edge{
		Time:       (1_700_000_000 + a.rng.Int64N(1e7)) * 1e6,
		Properties: map[string]string{"device": fmt.Sprint("phone", a.rng.IntN(1000))},
	}
}

// clitest.AddLikes gives each user one like.
func (a *likingApp) addLikes() {
	var mutations []*lianav1.Mutation
	for user := range storyUsers {
		mutations = append(mutations, a.recordToggle(user, []int{popularNote, user / 2 % storyNotes}[user%2]))
	}
	for part := range slices.Chunk(mutations, 500) {
		if err := a.send(part...); err != nil {
			a.t.Fatal(err)
		}
	}
}

// recordToggle updates the model, and returns the write that does the same in Liana.
func (a *likingApp) recordToggle(user, note int) *lianav1.Mutation {
	m := &lianav1.Mutation{Type: "like", SrcId: fmt.Sprint(user), DstId: fmt.Sprint(note)}
	if _, liked := a.want.Edges[likeKey(user, note)]; liked {
		a.record(user, note, nil)
		m.Op = lianav1.MutationOp_DELETE
		return m
	}
	like := a.newLike()
	a.record(user, note, like)
	m.Op, m.Time, m.Properties = lianav1.MutationOp_ADD, like.Time, like.Properties
	return m
}

// send writes to Liana. The mutations must be for different edges, so that they can be repeated.
func (a *likingApp) send(mutations ...*lianav1.Mutation) error {
	return clitest.SlowPoll.Retry(func() error {
		resp, err := a.liana.MutateEdges(a.t.Context(), &lianav1.MutateEdgesRequest{Mutations: mutations})
		if failed := resp.GetErrors(); len(failed) > 0 {
			return errors.New(failed[0].GetMessage())
		}
		return err
	})
}

// burst makes the users below a limit toggle their likes of all notes.
func (a *likingApp) burst(users int) {
	a.t.Helper()
	for note := range storyNotes {
		var mutations []*lianav1.Mutation
		for user := range users {
			mutations = append(mutations, a.recordToggle(user, note))
		}
		if err := a.send(mutations...); err != nil {
			a.t.Fatal(err)
		}
	}
}

// whileWriting calls f while users like and unlike notes. Half of the writes go to the popular
// note. f must not use the model.
func (a *likingApp) whileWriting(f func()) {
	done := make(chan struct{})
	var writer sync.WaitGroup
	defer writer.Wait()
	defer close(done)
	writer.Go(func() {
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		for {
			// Users 0 to 299 write often, so that they change the same edges several times.
			note := []int{popularNote, a.rng.IntN(storyNotes)}[a.rng.IntN(2)]
			if note == popularNote && a.noteIsDeleted {
				note++
			}
			if err := a.send(a.recordToggle(a.rng.IntN(300), note)); err != nil {
				a.t.Error(err)
				return
			}
			select {
			case <-done:
				return
			case <-pace.C:
			}
		}
	})
	f()
}

// awaitModel waits until a node has the edges and counters of the model, and serves the right counts.
func (a *likingApp) awaitModel(node *clitest.Process) {
	a.t.Helper()
	err := clitest.SlowPoll.Retry(func() error {
		for note := range storyNotes {
			name := fmt.Sprint("note:", note)
			got := strings.Fields(node.Retry("edge count " + name + " like --in"))
			if want := fmt.Sprint(a.want.Count("like", name)); got[len(got)-1] != want {
				return fmt.Errorf("%s has the count %s, want %s", name, got, want)
			}
		}
		return exportedData(node.Endpoint).Equal(a.want)
	})
	if err != nil {
		a.t.Fatal(err)
	}
}

// connectUsers makes each victim follow two of the next ones, and gives it a follower who is not a victim.
func (a *likingApp) connectUsers() {
	a.t.Helper()
	const ring = erasedUser - firstVictim + 1
	for _, step := range []int{0, 1, 7} {
		var mutations []*lianav1.Mutation
		for i := range ring {
			src, dst := firstVictim+i, firstVictim+(i+step)%ring
			if step == 0 {
				src = i % 300
			}

			e := a.newLike()
			key := sinktest.EdgeKey{Src: fmt.Sprint("user:", src), Type: "follow", Dst: fmt.Sprint("user:", dst)}
			a.want.Edges[key] = *e
			mutations = append(mutations, &lianav1.Mutation{
				Op:         lianav1.MutationOp_ADD,
				Type:       "follow",
				SrcId:      fmt.Sprint(src),
				DstId:      fmt.Sprint(dst),
				Time:       e.Time,
				Properties: e.Properties,
			})
		}

		for part := range slices.Chunk(mutations, 500) {
			if err := a.send(part...); err != nil {
				a.t.Fatal(err)
			}
		}
	}
}

// recordErasure removes the erased user from the model.
func (a *likingApp) recordErasure() {
	for note := range storyNotes {
		a.record(erasedUser, note, nil)
	}
	name := fmt.Sprint("user:", erasedUser)
	maps.DeleteFunc(a.want.Edges, func(key sinktest.EdgeKey, _ sinktest.Edge) bool {
		return key.Src == name || key.Dst == name
	})
}

// deleteUsers starts the deletion of the users from first to just before end.
func deleteUsers(t *testing.T, addrs, keyFile string, first, end int) {
	t.Helper()
	conn := &cli.Conn{Addr: addrs, KeyFile: keyFile, Timeout: time.Minute}
	defer conn.Close()

	var group errgroup.Group
	group.SetLimit(16)
	for user := first; user < end; user++ {
		req := &lianav1.DeleteVertexRequest{Vertex: &lianav1.Vertex{Type: "user", Id: fmt.Sprint(user)}}
		group.Go(func() error {
			return clitest.SlowPoll.Retry(func() error {
				_, err := lianav1.NewGraphClient(conn).DeleteVertex(t.Context(), req)
				return err
			})
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
}

// createCountTables creates tables whose counts are wrong.
func (a *likingApp) createCountTables() {
	const numbers = "WITH RECURSIVE s (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n + 1 < %d) "
	a.mysql.Exec(a.t,
		"CREATE TABLE notes (id BIGINT PRIMARY KEY, like_count INT NOT NULL, view_count INT NOT NULL)",
		"CREATE TABLE users (id BIGINT PRIMARY KEY, follower_count INT NOT NULL, like_count INT NOT NULL)",
		fmt.Sprintf("INSERT INTO notes "+numbers+"SELECT n, 1, 1 FROM s", storyNotes),
		fmt.Sprintf("INSERT INTO users "+numbers+"SELECT a.n * 100 + b.n, 0, 0 FROM s a, s b WHERE a.n < %d",
			100, storyUsers/100))
}

// awaitMySQL waits until the count columns equal the model.
func (a *likingApp) awaitMySQL() {
	a.t.Helper()
	var want []string
	counts := map[string]int{}
	for key := range a.want.Edges {
		counts[key.Src+key.Type+"out"]++
		counts[key.Dst+key.Type+"in"]++
	}
	for id := range storyUsers {
		user := fmt.Sprint("user:", id)
		want = append(want, fmt.Sprintf("%s %d %d", user, counts[user+"followin"], counts[user+"likeout"]))
	}
	for id := range storyNotes {
		note := fmt.Sprint("note:", id)
		want = append(want, fmt.Sprintf("%s %d %d", note, counts[note+"likein"], a.want.Counters[note+" views"]))
	}
	slices.Sort(want)

	clitest.SlowPoll.UntilSuccess(a.t, "MySQL equals the model", func() error {
		got := clitest.SelectLines(a.t, a.mysql.DB,
			"SELECT CONCAT('user:', id, ' ', follower_count, ' ', like_count) FROM users UNION ALL "+
				"SELECT CONCAT('note:', id, ' ', like_count, ' ', view_count) FROM notes")
		slices.Sort(got)

		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				return fmt.Errorf("got the row %q, want %q", got[i], want[i])
			}
		}
		if len(got) != len(want) {
			return fmt.Errorf("got %d rows, want %d", len(got), len(want))
		}
		return nil
	})
}

// With Liana as its only copy, an application survives an outage of the backup service, the deletion of a popular
// note, a script that deletes 1,000 users, and the loss of all nodes.
func TestUndoAMistake(t *testing.T) {
	app := &likingApp{t: t, mysql: mysqltest.Start(t), rng: rand.New(rand.NewPCG(1, 2)), want: sinktest.NewData()}
	nodes := clitest.StartThreeNodes(t, "--insecure") // The nodes have API keys, but no TLS.
	first := nodes[0]
	addrs := nodes[0].Addr + "," + nodes[1].Addr + "," + nodes[2].Addr
	location := t.TempDir()

	keyFiles := map[string]string{}
	for _, key := range [][2]string{{"operator", "admin"}, {"script", "write"}, {"erasure", "write"}} {
		keyFiles[key[0]] = clitest.WriteTempFile(t, first.Retry("key create "+key[0]+" --role "+key[1]))
		t.Setenv("LIANA_KEY_FILE", keyFiles["operator"])
	}
	for _, node := range nodes {
		node.Retry("key list") // Each node must know the keys.
	}
	conn := &cli.Conn{Addr: nodes[1].Addr, Timeout: time.Minute}
	defer conn.Close()
	app.liana = lianav1.NewGraphClient(conn)

	app.addLikes()
	var stopBackups func()
	app.whileWriting(func() {
		nodes[0].Retry("backup create " + location)
		stopBackups = startArchiver(t, addrs, location)
	})

	add := func(user int, edgeType string, note int) {
		e := app.newLike()
		key := sinktest.EdgeKey{Src: fmt.Sprint("user:", user), Type: edgeType, Dst: fmt.Sprint("note:", note)}
		nodes[user%3].Retry(fmt.Sprintf("edge add %s %s %s --time %d --prop device=%s",
			key.Src, edgeType, key.Dst, e.Time, e.Properties["device"]))
		app.want.Edges[key] = *e
	}
	view := func(note int, n int64) {
		nodes[note%3].Retry(fmt.Sprintf("counter incr note:%d views %d --request-id %d", note, n, app.rng.Int()))
		app.want.Counters[fmt.Sprintf("note:%d views", note)] += n
	}
	for n := range storyNotes {
		add(n, "published", n)
		add(n, "favorite", popularNote)
		view(n, 1000+int64(n))
	}
	for _, node := range nodes {
		app.awaitModel(node)
	}

	app.connectUsers()

	t.Log("the counts go back to MySQL")
	app.createCountTables()
	app.mysql.Exec(t, "GRANT CREATE, INSERT, UPDATE ON shop.* TO app")
	t.Setenv("LIANA_SOURCE_PASSWORD", mysqltest.Password)
	syncCounts := func(flags string) (stop func()) {
		return startCommand(t, strings.Fields("sync mysql "+app.mysql.URL()+" --addr "+addrs+
			" --sync-interval 1s --yes "+flags)...)
	}
	stopSyncs := []func(){
		syncCounts("--table notes --vertex-type note " +
			"--columns vertex_id=id,count:like:in=like_count,metric:views=view_count"),
		syncCounts("--table users --vertex-type user " +
			"--columns vertex_id=id,count:follow:in=follower_count,count:like:out=like_count"),
	}
	app.awaitMySQL()

	t.Log("the backup service is lost during a burst")
	app.whileWriting(stopBackups)
	app.burst(1000)
	stopBackups = startArchiver(t, addrs, location)
	awaitArchive(t, location, time.Now())
	if backups := listBackups(t, location); len(backups) != 1 {
		t.Fatalf("got the backups %+v, want one whose archive has no gap", backups)
	}

	t.Log("an operator deletes the popular note")
	note := fmt.Sprint("note:", popularNote)
	app.noteIsDeleted = true
	app.whileWriting(func() { clitest.MustRun(t, "vertex", "delete", note, "--wait", "--addr", addrs) })
	add(1, "favorite", popularNote) // This user favorites the note again, and the next one also takes it back.
	add(2, "favorite", popularNote)
	nodes[0].Retry("edge delete user:2 favorite " + note)
	delete(app.want.Edges, sinktest.EdgeKey{Src: "user:2", Type: "favorite", Dst: note})
	add(100, "favorite", popularNote)
	view(popularNote, 5)
	if left := exportedData(nodes[0].Endpoint).Count("like", note); left > 0 {
		t.Fatalf("the deleted note still has %d likes", left)
	}

	t.Log("the operator recovers the note while the application keeps writing")
	undo := func() { clitest.MustRun(t, "undo", "vertex", location, note, "--yes", "--addr", addrs) }
	app.whileWriting(undo)
	app.awaitModel(nodes[2])
	app.burst(100)
	undo() // A repetition changes nothing.
	for _, node := range nodes {
		app.awaitModel(node)
	}

	t.Log("a script deletes 1,000 connected users, and one more user is erased meanwhile")
	scriptStart := time.Now()
	app.recordErasure()
	app.whileWriting(func() {
		deleteUsers(t, addrs, keyFiles["script"], firstVictim, firstVictim+500)
		deleteUsers(t, addrs, keyFiles["erasure"], erasedUser, erasedUser+1)
		deleteUsers(t, addrs, keyFiles["script"], firstVictim+500, erasedUser)
		// Each job needs several Raft entries, and a busy machine runs few of them per second.
		clitest.SlowPoll.Within(5*time.Minute).Until(t, "the deletions have finished", func() bool {
			jobs, err := app.liana.ListJobs(t.Context(), new(lianav1.ListJobsRequest))
			return err == nil && len(jobs.Vertices) == 0
		})
	})
	if left := nodes[0].Retry("export edges --edge-type follow --file-format jsonl"); left != "" {
		t.Fatalf("the deleted users still have follows: %.1000s", left)
	}

	t.Log("one command recovers the 1,000 users")
	app.whileWriting(func() {
		clitest.MustRun(t, "undo", "vertex", location, "--after", fmt.Sprint(scriptStart.UnixMicro()),
			"--by-key", "script", "--yes", "--addr", addrs)
	})
	app.awaitModel(nodes[2])
	app.awaitMySQL()
	nodes[1].Retry("check")

	t.Log("all nodes are lost, and one command restores the data")
	awaitArchive(t, location, time.Now())
	stopBackups()
	for _, stop := range stopSyncs {
		stop()
	}
	for _, node := range nodes {
		node.Kill()
	}
	replacement := clitest.StartProcess(t, "--await-init")
	replacement.Restore(location)
	app.awaitModel(replacement)
	replacement.Retry("check")
}
