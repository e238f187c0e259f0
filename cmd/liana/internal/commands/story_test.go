package commands

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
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

// likingApp is an application that moves its likes from MySQL to Liana. want is what its users must see,
// whatever the operator does.
type likingApp struct {
	t      *testing.T
	shards *shardedLikes
	rng    *rand.Rand
	want   sinktest.Data
	// liana receives the writes after the cutover.
	liana lianav1.GraphClient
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

// toggle likes a note, or withdraws the like.
func (a *likingApp) toggle(user, note int) error {
	if a.liana == nil {
		return a.toggleInMySQL(user, note)
	}
	return a.send(a.recordToggle(user, note))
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
	return slowPoll.Retry(func() error {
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
			if err := a.toggle(a.rng.IntN(300), note); err != nil {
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
	err := slowPoll.Retry(func() error {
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

// An application keeps writing to MySQL while Liana imports and follows it, and then cuts over. With Liana as
// its only copy, it survives a cleanup of the old tables, an outage of the backup service, the deletion of a
// popular note, and the loss of all nodes.
func TestMoveInAndUndoAMistake(t *testing.T) {
	shards := startShardedLikes(t, likeShards)
	broker := kafkatest.Shared(t)
	app := &likingApp{t: t, shards: shards, rng: rand.New(rand.NewPCG(1, 2)), want: sinktest.NewData()}
	app.fillTables()
	first := startLianad(t, "--replication", "3")
	nodes := []*lianadProcess{first, startLianad(t, "--join", first.peer), startLianad(t, "--join", first.peer)}
	awaitThreeVoters(t, first)
	addrs := nodes[0].addr + "," + nodes[1].addr + "," + nodes[2].addr
	location := t.TempDir()
	table := func(args ...string) []string {
		args = append(args, shards.args()...)
		return append(args, "--addr", addrs, "--edge-type", "like", "--from", "user",
			"--to", "note", "--columns", "src=user_id,dst=note_id,time=created_at,prop:device=device")
	}

	t.Log("Liana imports and follows 16 tables on two servers")
	var follow []string
	var follower *followerProcess
	var stopBackups func()
	app.whileWriting(func() {
		follow = table("import", "debezium", "--brokers", broker.Addr, "--topic", shards.capture(t, broker))
		follower = startFollower(t, follow...)
		nodes[0].retry("backup create " + location)
		stopBackups = startArchiver(t, addrs, location)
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

	t.Log("writes move to Liana; someone empties the old tables, and the follower is restarted")
	mustRun(t, table("cutover", "mysql")...)
	app.liana = lianav1.NewGraphClient(nodes[1].dial())
	app.whileWriting(func() {
		shards.execAll(t, "DELETE FROM %s")
		follower.wantCutOver()
		startFollower(t, follow...).wantCutOver()
	})
	app.awaitModel(nodes[2])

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
	app.whileWriting(func() { mustRun(t, "vertex", "delete", note, "--wait", "--addr", addrs) })
	add(1, "favorite", popularNote) // This user favorites the note again, and the next one also takes it back.
	add(2, "favorite", popularNote)
	nodes[0].retry("edge delete user:2 favorite " + note)
	delete(app.want.Edges, sinktest.EdgeKey{Src: "user:2", Type: "favorite", Dst: note})
	add(100, "favorite", popularNote)
	view(popularNote, 5)
	if left := exportedData(nodes[0]).Count("like", note); left > 0 {
		t.Fatalf("the deleted note still has %d likes", left)
	}

	t.Log("the operator recovers the note while the application keeps writing")
	undo := func() { mustRun(t, "undo", "vertex", location, note, "--yes", "--addr", addrs) }
	app.whileWriting(undo)
	app.awaitModel(nodes[2])
	app.burst(100)
	undo() // A repetition changes nothing.
	for _, node := range nodes {
		app.awaitModel(node)
	}
	nodes[1].retry("check")

	t.Log("all nodes are lost, and one command restores the data")
	awaitArchive(t, location, time.Now())
	stopBackups()
	for _, node := range nodes {
		node.Kill()
	}
	replacement := startLianad(t)
	replacement.WaitReady(t)
	replacement.run("restore " + location + " --yes --temp-dir " + t.TempDir())
	liana(append(follow, "--addr", replacement.addr)...).expect(t, 1, "were cut over")
	app.awaitModel(replacement)
	replacement.retry("check")
}
