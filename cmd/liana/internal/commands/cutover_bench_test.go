package commands

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cutover"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

// writeSwitch is the setting by which an application selects its database.
type writeSwitch struct {
	// mu is held for reading during each write, so that a pause waits for the writes in progress.
	mu   sync.RWMutex
	mode string
}

func (s *writeSwitch) set(mode string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mode = mode
	return true
}

// write calls f unless writes are paused.
func (s *writeSwitch) write(f func(toLiana bool) error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.mode == "paused" {
		return nil
	}
	return f(s.mode == "liana")
}

// BenchmarkCutover measures how long writes pause for a cutover from 256 tables on two MySQL servers to one node.
// The application makes 500 writes per second, and Debezium, the follower and the cutover have their default
// settings. LIANA_LIKES lists the sizes, and defaults to 1000000,20000000.
func BenchmarkCutover(b *testing.B) {
	for size := range strings.SplitSeq(cmp.Or(os.Getenv("LIANA_LIKES"), "1000000,20000000"), ",") {
		likes, err := strconv.Atoi(size)
		if err != nil {
			b.Fatalf("LIANA_LIKES: %v", err)
		}
		b.Run(size, func(b *testing.B) { benchmarkCutover(b, likes) })
	}
}

const (
	benchWriteRate    = 500
	benchLikesPerUser = 50
	// benchRehearsals is the number of pauses that are reverted before the one that is kept.
	benchRehearsals = 4
)

// cutoverBench is the application of BenchmarkCutover.
type cutoverBench struct {
	writeSwitch
	shards *shardedLikes
	node   *lianadProcess
	users  int
	writes atomic.Int64
}

func benchmarkCutover(b *testing.B, likes int) {
	app := &cutoverBench{
		shards: startShardedLikes(b, 256),
		node:   startLianad(b),
		users:  likes / benchLikesPerUser,
	}
	app.node.WaitReady(b)
	app.shards.allowCutover(b)
	app.fillTables(b)
	defer app.startWriting(b)()

	broker := kafkatest.Start(b)
	topic := app.shards.capture(b, broker, "snapshot.mode=no_data", "converter.schemas.enable=false")
	file := app.shards.migrationFile(b, broker, topic)
	step := func(name string, flags ...string) []string {
		return append([]string{"migrate", name, file, "--addr", app.node.Addr}, flags...)
	}

	start := time.Now()
	mustRun(b, step("import", "--mode", "bulk", "--progress-file", filepath.Join(b.TempDir(), "progress"))...)
	b.Logf("the import took %s", time.Since(start).Round(time.Second))

	// A rehearsal keeps the application paused at the switch, so that the cutover can be reverted.
	var pauses []float64
	for range benchRehearsals {
		follower := startSteadyFollower(b, step("follow"))
		var paused time.Time
		command := serveWriteMode(b, func(mode string) bool {
			app.mu.Lock()
			defer app.mu.Unlock()
			switch mode {
			case "paused":
				app.mode = mode
				paused = time.Now()
			case "liana":
				pauses = append(pauses, time.Since(paused).Seconds())
			}
			return mode == "paused"
		})
		r := liana(step("cutover", "--skip-comparison", "--writes-command", command)...)
		if !strings.Contains(r.stderr, "the switch is recorded") {
			b.Fatal(r.stderr)
		}
		b.Logf("a rehearsal paused writes for %.2f seconds", pauses[len(pauses)-1])

		follower.signal(syscall.SIGTERM)
		app.node.run("cutover revert like --yes")
		app.set("source")
	}

	startSteadyFollower(b, step("follow"))
	start = time.Now()
	writesBefore := app.writes.Load()
	var result cutover.Result
	out := mustRun(b, step("cutover", "--writes-command", serveWriteMode(b, app.set), "-o", "json")...)
	if err := json.Unmarshal([]byte(out), &result); err != nil {
		b.Fatal(err)
	}
	total := time.Since(start).Seconds()

	app.mu.Lock()
	defer app.mu.Unlock()
	pauses = append(pauses, result.PauseSeconds)
	b.Logf("the pauses took %.2f seconds; the last one drained %d events, and its audit repaired %d of %d edges",
		pauses, result.DrainedEvents, result.Audits[0].Repaired, result.Audits[0].SourceEdges)

	slices.Sort(pauses)
	b.ReportMetric(pauses[len(pauses)/2], "s-median-pause")
	b.ReportMetric(pauses[len(pauses)-1], "s-longest-pause")
	b.ReportMetric(total, "s-cutover")
	b.ReportMetric(float64(app.writes.Load()-writesBefore)/(total-result.PauseSeconds), "writes/s")
	b.ReportMetric(0, "ns/op")
}

// startSteadyFollower returns a follower that has caught up, and that has run for longer than it holds an event.
func startSteadyFollower(b *testing.B, args []string) *followerProcess {
	follower := startFollower(b, args...)
	// The first follower must also apply all writes since the start of the import.
	slowPoll.Within(30*time.Minute).Until(b, "the follower has caught up", func() bool {
		status := follower.status()
		return status.Events > 0 && status.Lag < 2*benchWriteRate
	})
	time.Sleep(25*time.Second + rand.N(10*time.Second)) // The random part varies the time since its last commit.
	return follower
}

// benchNote returns the note of one of a user's first likes.
func benchNote(user, n int) int { return user%1000*7 + n*2003 }

func (a *cutoverBench) fillTables(b *testing.B) {
	for shard := range a.shards.tables {
		db, table := a.shards.shard(shard)
		db.Exec(b, fmt.Sprintf(`INSERT /*+ SET_VAR(cte_max_recursion_depth = 1000000) */ INTO %s
			WITH RECURSIVE u (id) AS (SELECT %d UNION ALL SELECT id + %[3]d FROM u WHERE id + %[3]d < %d),
				n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < %d)
			SELECT id, id %% 1000 * 7 + i * 2003, '2024-01-01' + INTERVAL i DAY, 'phone' FROM u, n ORDER BY 1, 2`,
			table, shard, a.shards.tables, a.users, benchLikesPerUser))
	}
}

// startWriting makes random users like new notes and withdraw old likes, in a ratio of 3 to 1.
func (a *cutoverBench) startWriting(b *testing.B) (stop func()) {
	const writers = 4
	for _, db := range a.shards.servers {
		db.DB.SetMaxIdleConns(writers)
	}
	graph := lianav1.NewGraphClient(a.node.dial())

	var stopped atomic.Bool
	var group sync.WaitGroup
	for range writers {
		group.Go(func() {
			for next := time.Now(); !stopped.Load(); next = next.Add(writers * time.Second / benchWriteRate) {
				_ = wait.Sleep(b.Context(), time.Until(next))
				if err := a.write(func(toLiana bool) error { return a.writeOne(b, graph, toLiana) }); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}

	return func() {
		stopped.Store(true)
		group.Wait()
	}
}

func (a *cutoverBench) writeOne(b *testing.B, graph lianav1.GraphClient, toLiana bool) error {
	defer a.writes.Add(1)
	user := rand.IntN(a.users)
	note := 1_000_000 + rand.IntN(1_000_000)
	op := lianav1.MutationOp_ADD
	statement := "INSERT IGNORE INTO %s VALUES (?, ?, NOW(), 'phone')"
	if rand.IntN(4) == 0 {
		note = benchNote(user, rand.IntN(benchLikesPerUser))
		op = lianav1.MutationOp_DELETE
		statement = "DELETE FROM %s WHERE user_id = ? AND note_id = ?"
	}

	if toLiana {
		m := &lianav1.Mutation{Op: op, Type: "like", SrcId: fmt.Sprint(user), DstId: fmt.Sprint(note)}
		_, err := graph.MutateEdges(b.Context(), &lianav1.MutateEdgesRequest{Mutations: []*lianav1.Mutation{m}})
		return err
	}
	db, table := a.shards.shard(user)
	_, err := db.DB.Exec(fmt.Sprintf(statement, table), user, note)
	return err
}
