package commands

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

const (
	storyUsers = 3000
	storyNotes = 10
	// popularNote starts with a like from every second user.
	popularNote = 7
)

// startCommand runs a command line in a process until it is killed by stop or by the end of the test.
func startCommand(t *testing.T, args ...string) (stop func()) {
	t.Helper()
	var log bytes.Buffer
	command := exec.Command(os.Args[0], args...)
	command.Env, command.Stdout, command.Stderr = append(os.Environ(), runAsCommandEnv+"=1"), &log, &log
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = command.Process.Kill()
		if _ = command.Wait(); command.ProcessState.Exited() {
			t.Errorf("liana %s ended by itself", strings.Join(args, " "))
		}
	})
	t.Cleanup(func() {
		if stop(); t.Failed() {
			t.Logf("liana %s:\n%s", strings.Join(args, " "), &log)
		}
	})
	return stop
}

// likingApp is an application with its likes in MySQL. want is what its users must see, whatever the
// operator does.
type likingApp struct {
	t      *testing.T
	shards *shardedLikes
	rng    *rand.Rand
	want   sinktest.Data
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

func (a *likingApp) fillTables() {
	var rows [likeShards][]string
	for user := range storyUsers {
		note, like := []int{popularNote, user / 2 % storyNotes}[user%2], a.newLike()
		a.record(user, note, like)
		shard := user % likeShards
		rows[shard] = append(rows[shard], fmt.Sprintf("(%d, %d, FROM_UNIXTIME(%d), '%s')",
			user, note, like.Time/1e6, like.Properties["device"]))
	}
	for shard, values := range rows {
		a.shards.exec(a.t, shard, "INSERT INTO %s VALUES "+strings.Join(values, ","))
	}
}

// toggleInMySQL likes a note, or withdraws the like.
func (a *likingApp) toggleInMySQL(user, note int) (err error) {
	db, table := a.shards.shard(user)
	if _, liked := a.want.Edges[likeKey(user, note)]; liked {
		a.record(user, note, nil)
		_, err = db.DB.Exec("DELETE FROM "+table+" WHERE user_id = ? AND note_id = ?", user, note)
		return err
	}
	like := a.newLike()
	a.record(user, note, like)
	_, err = db.DB.Exec("INSERT INTO "+table+" VALUES (?, ?, FROM_UNIXTIME(?), ?)",
		user, note, like.Time/1e6, like.Properties["device"])
	return err
}

// whileWriting calls f while users like and unlike notes in MySQL. Half of the writes go to the popular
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
			if err := a.toggleInMySQL(a.rng.IntN(300), note); err != nil {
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
func (a *likingApp) awaitModel(node *lianadProcess) {
	a.t.Helper()
	err := retryFor(time.Minute, func() error {
		for note := range storyNotes {
			name := fmt.Sprint("note:", note)
			got := strings.Fields(node.retry("edge count " + name + " like --in"))
			if want := fmt.Sprint(a.want.Count("like", name)); got[len(got)-1] != want {
				return fmt.Errorf("%s has the count %s, want %s", name, got, want)
			}
		}
		return exportedData(node).Equal(a.want)
	})
	if err != nil {
		a.t.Fatal(err)
	}
}

// An application keeps writing to MySQL while Liana imports and follows it. Its reads move to Liana. An
// operator then deletes a popular note by mistake, and recovers it as docs/undo.md describes.
func TestMoveInAndUndoAMistake(t *testing.T) {
	shards := startShardedLikes(t)
	broker := kafkatest.Shared(t)
	app := &likingApp{t: t, shards: shards, rng: rand.New(rand.NewPCG(1, 2)), want: sinktest.NewData()}
	app.fillTables()
	first := startLianad(t, "--replication", "3")
	nodes := []*lianadProcess{first, startLianad(t, "--join", first.peer), startLianad(t, "--join", first.peer)}
	awaitThreeVoters(t, first)
	addrs := nodes[0].addr + "," + nodes[1].addr + "," + nodes[2].addr
	dir, location := t.TempDir(), t.TempDir()
	table := func(args ...string) []string {
		args = append(args, shards.args()...)
		return append(args, "--addr", addrs, "--type", "like", "--from", "user",
			"--to", "note", "--columns", "src=user_id,dst=note_id,time=created_at,prop:device=device")
	}

	t.Log("Liana imports and follows 16 tables on two servers")
	app.whileWriting(func() {
		topic := shards.capture(t, broker)
		startCommand(t, table("import", "debezium", "--brokers", broker.Addr, "--topic", topic)...)
		nodes[0].retry("backup create " + location)
		startArchiver(t, addrs, location)
	})

	t.Log("reads move to Liana, and new features use only Liana")
	add := func(user int, edgeType string, note int) {
		e := app.newLike()
		key := sinktest.EdgeKey{Src: fmt.Sprint("user:", user), Type: edgeType, Dst: fmt.Sprint("note:", note)}
		nodes[user%3].retry(fmt.Sprintf("edge add %s %s %s --time %d --prop device=%s",
			key.Src, edgeType, key.Dst, e.Time, e.Properties["device"]))
		app.want.Edges[key] = *e
	}
	view := func(note int, n int64) {
		nodes[note%3].retry(fmt.Sprintf("counter incr note:%d views %d --request-id %d", note, n, app.rng.Int()))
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

	t.Log("an operator deletes the popular note")
	note := fmt.Sprint("note:", popularNote)
	app.whileWriting(func() { mustRun(t, "vertex", "delete", note, "--wait", "--addr", addrs) })
	add(1, "favorite", popularNote) // This user favorites the note again, and the next one also takes it back.
	add(2, "favorite", popularNote)
	nodes[0].retry("edge delete user:2 favorite " + note)
	delete(app.want.Edges, sinktest.EdgeKey{Src: "user:2", Type: "favorite", Dst: note})
	add(100, "favorite", popularNote)
	view(popularNote, 5)
	// This like is withdrawn while Liana does not have it, so only MySQL knows.
	if err := app.toggleInMySQL(1000, popularNote); err != nil {
		t.Fatal(err)
	}
	if left := exportedData(nodes[0]).Count("like", note); left > 300 {
		t.Fatalf("the deleted note still has %d likes", left)
	}

	t.Log("the operator recovers the note while the application keeps writing")
	undo := func() { mustRun(t, "undo", "vertex", location, note, "--yes", "--addr", addrs) }
	app.whileWriting(undo)

	// The undo alone must recover everything. The repair may only remove the likes that were withdrawn
	// in MySQL while Liana did not have them.
	err := retryFor(time.Minute, func() error {
		got := exportedData(nodes[2])
		for key := range got.Edges {
			if _, ok := app.want.Edges[key]; !ok && key.Type == "like" && key.Dst == note {
				delete(got.Edges, key)
				got.Counters[fmt.Sprintf("user:%d likes_received", popularNote)]--
			}
		}
		return got.Equal(app.want)
	})
	if err != nil {
		t.Fatal(err)
	}
	mustRun(t, table("verify", "mysql", "--full", "--repair", "--yes", "--save-dir", dir)...)
	undo() // A repetition changes nothing.
	for _, node := range nodes {
		app.awaitModel(node)
	}
	wantOutput(t, 0, "no differences", table("verify", "mysql", "--full")...)
	nodes[1].retry("check")
}
