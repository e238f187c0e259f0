package commands

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/debezium"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/debeziumtest"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

const followSchema = `
vertices:
- {name: user, ids: string}
- {name: note}
- {name: comment}
edges:
- {name: like, from: user, to: [note, comment]}
- {name: reaction, from: user, to: note, labels: many}
- {name: timed, from: user, to: note, conflicts: {by_time: 7d}}
- {name: related, from: note, to: note, symmetric: true}
`

// followerProcess is a running "liana import debezium".
type followerProcess struct {
	t              testing.TB
	command        *exec.Cmd
	stdout, stderr string // paths
	wait           func() int
}

func startFollower(t testing.TB, args ...string) *followerProcess {
	t.Helper()
	dir := t.TempDir()
	p := &followerProcess{t: t, stdout: filepath.Join(dir, "stdout"), stderr: filepath.Join(dir, "stderr")}
	p.command = exec.Command("sh", append([]string{
		"-c", `exec "$@" -o json >"$0/stdout" 2>"$0/stderr"`, dir, testenv.Binary(t, "liana"),
	}, args...)...)
	if err := p.command.Start(); err != nil {
		t.Fatal(err)
	}
	p.wait = sync.OnceValue(func() int {
		limit := time.AfterFunc(2*time.Minute, func() { _ = p.command.Process.Kill() })
		defer limit.Stop()
		_ = p.command.Wait()
		return p.command.ProcessState.ExitCode()
	})
	t.Cleanup(func() {
		p.signal(syscall.SIGKILL)
		if t.Failed() {
			t.Logf("the follower's status is %+v, and its log is:\n%s", p.status(), testenv.LogTail(p.stderr))
		}
	})
	return p
}

// signal sends a signal and returns the exit code.
func (p *followerProcess) signal(signal syscall.Signal) int {
	_ = p.command.Process.Signal(signal) // The process may have exited already.
	return p.wait()
}

func (p *followerProcess) status() debezium.Status {
	text, _ := os.ReadFile(p.stdout) // The file may not exist yet.
	return lastStatus(string(text))
}

func lastStatus(stdout string) (last debezium.Status) {
	for decoder := json.NewDecoder(strings.NewReader(stdout)); decoder.Decode(&last) == nil; {
	}
	return last
}

// exportedEdges maps "SRC>TYPE:DST" to the time in seconds, the properties and the labels of each edge.
func exportedEdges(t testing.TB, addr, edgeType string, flags ...string) map[string]string {
	t.Helper()
	edges := map[string]string{}
	export := []string{"export", "edges", "--edge-type", edgeType, "--file-format", "jsonl", "--addr", addr}
	for line := range strings.Lines(mustRun(t, append(export, flags...)...)) {
		var e struct {
			Src, Dst   struct{ Type, ID string }
			Time       int64 `json:",string"`
			Properties map[string]string
			Labels     []string
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		edges[e.Src.ID+">"+e.Dst.Type+":"+e.Dst.ID] = fmt.Sprint(e.Time/1e6, e.Properties, e.Labels)
	}
	return edges
}

func awaitEdges(t *testing.T, addr, edgeType string, want map[string]string, flags ...string) {
	t.Helper()
	err := slowPoll.Within(2 * time.Minute).Retry(func() error {
		if got := exportedEdges(t, addr, edgeType, flags...); !maps.Equal(got, want) {
			return fmt.Errorf("got edges %.3000s\nwant %.3000s", fmt.Sprint(got), fmt.Sprint(want))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// vote is a row of the table votes.
type vote struct {
	user, kind, device string
	target, score      int
	time               int64
	deleted            bool
}

// voteTable changes a table of votes at random, and is the model of its edges. There are so few
// possible edges that many have several rows, whose events are in different partitions.
type voteTable struct {
	exec   func(statements ...string)
	zone   *time.Location // of the database server
	rng    *rand.Rand
	rows   map[int]vote
	lastID int
}

func newVoteTable(t *testing.T, zone *time.Location, exec func(...string)) *voteTable {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	return &voteTable{exec: exec, zone: zone, rng: rand.New(rand.NewPCG(seed, 0)), rows: map[int]vote{}}
}

func (v *voteTable) randomVote() vote {
	// A float64 cannot tell these IDs apart, and the last two do not fit in an int64.
	users := []string{"0", "9007199254740992", "9007199254740993", "18446744073709551614", "18446744073709551615"}
	return vote{
		user: users[v.rng.IntN(len(users))], kind: []string{"Post", "Comment", "Photo"}[v.rng.IntN(3)],
		device: fmt.Sprint("phone", v.rng.IntN(9)), target: 1<<53 + v.rng.IntN(20), score: min(v.rng.IntN(6), 1),
		time: 1_700_000_000 + v.rng.Int64N(1e6),
	}
}

// change makes n random changes.
func (v *voteTable) change(n int) {
	var statements []string
	for range n {
		id, next := 1+v.rng.IntN(v.lastID+1), v.randomVote()
		row, exists := v.rows[id]
		set := ""
		switch op := v.rng.IntN(7); {
		case !exists || op == 0:
			v.lastID++
			id, row = v.lastID, next
			statements = append(statements, fmt.Sprintf("INSERT INTO votes (id, user_id, target_type, target_id, "+
				"score, device, created_at) VALUES (%d, %s, '%s', %d, %d, '%s', '%s')", id, row.user, row.kind,
				row.target, row.score, row.device, time.Unix(row.time, 0).In(v.zone).Format(time.DateTime)))
		case op == 1:
			delete(v.rows, id)
			statements = append(statements, fmt.Sprint("DELETE FROM votes WHERE id = ", id))
			continue
		case op == 2:
			row.deleted = !row.deleted
			set = map[bool]string{true: "deleted_at = now()", false: "deleted_at = NULL"}[row.deleted]
		case op == 3:
			row.user, row.kind, row.target = next.user, next.kind, next.target
			set = fmt.Sprintf("user_id = %s, target_type = '%s', target_id = %d", row.user, row.kind, row.target)
		case op == 4:
			v.lastID++
			statements = append(statements, fmt.Sprintf("UPDATE votes SET id = %d WHERE id = %d", v.lastID, id))
			delete(v.rows, id)
			id = v.lastID
		default:
			row.score, row.device = next.score, next.device
			set = fmt.Sprintf("score = %d, device = '%s'", row.score, row.device)
		}
		v.rows[id] = row
		if set != "" {
			statements = append(statements, fmt.Sprintf("UPDATE votes SET %s WHERE id = %d", set, id))
		}
	}
	v.exec(statements...)
}

// edges returns the expected result of exportedEdges. The selected row with the lowest ID wins.
func (v *voteTable) edges() map[string]string {
	edges := map[string]string{}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(v.rows))) {
		if row := v.rows[id]; row.score == 1 && !row.deleted && row.kind != "Photo" {
			name := fmt.Sprintf("%s>%s:%d", row.user, voteTargetTypes[row.kind], row.target)
			edges[name] = fmt.Sprintf("%d map[device:%s] []", row.time, row.device)
		}
	}
	return edges
}

func voteFlags(url, addr string) []string {
	return []string{
		url, "--addr", addr, "--table", "votes", "--edge-type", "like", "--from", "user",
		"--to", "note=Post,comment=Comment",
		"--columns", "src=user_id,dst=target_id,dst_type=target_type,time=created_at,prop:device=device",
		"--where", "score > 0 AND deleted_at IS NULL AND target_type <> 'Photo'",
		"--duplicates", "first", // The rows of an edge are independent, so a later one cancels nothing.
	}
}

func followArgs(broker *kafkatest.Broker, topic string, table []string, more ...string) []string {
	return slices.Concat([]string{"import", "debezium"}, table,
		[]string{"--brokers", broker.Addr, "--topic", topic}, more)
}

// catchUp runs a follower in this process until it has read the whole topic.
func catchUp(args []string, more ...string) result {
	return liana(slices.Concat(args,
		[]string{"--until-caught-up", "--recheck-after", "0s", "--status-interval", "100ms", "-o", "json"}, more)...)
}

func TestDebeziumFollowsMySQL(t *testing.T) {
	t.Parallel()
	db := debeziumtest.StartMySQL(t)
	db.Exec(t, `CREATE TABLE votes (id INT PRIMARY KEY, user_id BIGINT UNSIGNED NOT NULL,
		target_type ENUM('Post', 'Comment', 'Photo') NOT NULL, target_id BIGINT NOT NULL, score TINYINT NOT NULL,
		device VARCHAR(20), created_at DATETIME, deleted_at DATETIME(6), KEY (user_id, target_id))`)
	votes := newVoteTable(t, time.UTC, func(statements ...string) { db.Exec(t, statements...) })
	votes.change(200)
	broker, addr := kafkatest.Shared(t), startWithSchema(t, followSchema)
	table := voteFlags(db.URL(), addr)
	topic := debeziumtest.Capture(t, broker.Addr, db.Source, "votes")
	args := followArgs(broker, topic, table, "--recheck-after", "1s", "--status-interval", "100ms")

	first := startFollower(t, args...)
	awaitEdges(t, addr, "like", votes.edges())

	second := startFollower(t, args...)
	poll.Until(t, "the second process has taken over partitions", func() bool {
		votes.change(5)
		return second.status().Events > 0
	})
	votes.change(300)
	first.signal(syscall.SIGKILL)
	votes.change(300)
	awaitEdges(t, addr, "like", votes.edges())
	wantOutput(t, 0, "no differences", slices.Concat([]string{"verify", "mysql"}, table, []string{"--full"})...)

	poll.Until(t, "the lag is 0", func() bool { return second.status().Lag == 0 })
	if code := second.signal(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d after SIGTERM, want 0", code)
	}

	// Old events must not bring back old values, even for a moment.
	r := catchUp(args, "--group", "replay-"+addr)
	r.expect(t, 0)
	if status := lastStatus(r.stdout); status.Events < 600 || status.Changed != 0 {
		t.Errorf("a replay of the topic has the status %+v, want all events and no changes", status)
	}

	testDeployedFollowers(t, followArgs(broker, topic, table)[2:], votes)
}

func TestDebeziumFollowsPostgres(t *testing.T) {
	t.Parallel()
	db, broker := startPostgres(t), kafkatest.Shared(t)
	exec := func(statements ...string) { db.exec("root", "shop", statements...) }
	// The two NUMERIC columns have different encodings. Debezium replaces the large memo with a placeholder.
	exec(`CREATE TABLE votes (id int PRIMARY KEY, user_id numeric(20) NOT NULL, target_type text NOT NULL,
		target_id numeric NOT NULL, score int, device text, created_at timestamp, deleted_at timestamptz,
		memo text DEFAULT repeat('x', 3000))`, "ALTER TABLE votes ALTER memo SET STORAGE EXTERNAL")
	votes := newVoteTable(t, time.FixedZone("", 19800), exec)
	votes.change(200)
	addr := startWithSchema(t, followSchema)
	table := voteFlags(db.url("root", "shop"), addr)
	catchUp(followArgs(broker, "unused", table)).expect(t, 1, "ALTER TABLE votes REPLICA IDENTITY FULL")

	exec("ALTER TABLE votes REPLICA IDENTITY FULL")
	source := debeziumtest.Source{
		Scheme: "postgres", Addr: db.addr, Database: "shop", User: "root", Password: sourcePassword,
	}
	exec("CREATE TABLE liana_markers (liana_marker varchar(64) PRIMARY KEY)")
	topic := debeziumtest.Capture(t, broker.Addr, source, "(votes|liana_markers)",
		"converter.schemas.enable=false", "skipped.operations=none")
	follower := startFollower(t, followArgs(broker, topic, table, "--recheck-after", "0s")...)
	awaitEdges(t, addr, "like", votes.edges())
	votes.change(500)
	awaitEdges(t, addr, "like", votes.edges())
	wantOutput(t, 0, "no differences", slices.Concat([]string{"verify", "postgres"}, table, []string{"--full"})...)

	exec("TRUNCATE votes")
	code := follower.wait()
	if log := testenv.LogTail(follower.stderr); code != 1 || !strings.Contains(log, "truncated") {
		t.Errorf("exit code %d after TRUNCATE, want 1 and the reason", code)
	}

	// No follower runs, so only the cutover can apply the last changes.
	clear(votes.rows)
	votes.change(100)
	mustRun(t, slices.Concat([]string{"verify", "postgres"}, table,
		[]string{"--full", "--repair", "--trust-source", "--save-dir", t.TempDir()})...)
	setMode := serveWriteMode(t, func(mode string) bool {
		if mode == "paused" {
			votes.change(100)
		} else if got := exportedEdges(t, addr, "like"); !maps.Equal(got, votes.edges()) {
			t.Errorf("the mode %s was set with the edges %v, want %v", mode, got, votes.edges())
		}
		return true
	})
	mustRun(t, slices.Concat([]string{"cutover", "postgres"}, table, []string{
		"--brokers", broker.Addr, "--topic", topic, "--writes-command", setMode, "--policy", "skip",
		"--settle", "0s", "--max-pause", "2m",
	})...)
}

// BenchmarkDebezium changes 2,000 rows of MySQL per second for 30 seconds, while Debezium and one follower with
// default flags copy them to three nodes. It reports the time from the last change until "verify --full" has
// ended without a difference.
func BenchmarkDebezium(b *testing.B) {
	const rate, seconds, writers, initialRows = 2000, 30, 4, 10_000
	db := debeziumtest.StartMySQL(b)
	db.Exec(b, `CREATE TABLE likes (id INT PRIMARY KEY, user_id BIGINT NOT NULL, note_id BIGINT NOT NULL,
		created_at DATETIME(6) NOT NULL, deleted_at DATETIME(6), KEY (user_id, note_id))`)
	var values []string
	for id := range initialRows {
		values = append(values, fmt.Sprintf("(%d, %d, %d, NOW(6), NULL)", id, rand.IntN(1e5), rand.IntN(1e4)))
	}
	db.Exec(b, "INSERT INTO likes VALUES "+strings.Join(values, ","))
	db.DB.SetMaxIdleConns(writers)
	broker, nodes := kafkatest.Start(b), startThreeNodes(b)
	table := []string{
		db.URL(), "--addr", nodes[0].Addr + "," + nodes[1].Addr + "," + nodes[2].Addr, "--table", "likes",
		"--columns", "src=user_id,dst=note_id,time=created_at", "--where", "deleted_at IS NULL",
		"--edge-type", "like", "--from", "user", "--to", "note", "--duplicates", "first",
	}
	topic := debeziumtest.Capture(b, broker.Addr, db.Source, "likes", "converter.schemas.enable=false")
	startFollower(b, followArgs(broker, topic, table)...)
	awaitEqual := func() {
		err := slowPoll.Retry(func() error {
			if r := liana(slices.Concat([]string{"verify", "mysql"}, table, []string{"--full"})...); r.code != 0 {
				return fmt.Errorf("verify: %.1000s%s", r.stdout, r.stderr)
			}
			return nil
		})
		if err != nil {
			b.Fatal(err)
		}
	}
	poll.Until(b, "the snapshot has been imported", func() bool {
		return len(exportedEdges(b, nodes[0].Addr, "like")) > initialRows*9/10
	})
	awaitEqual()

	// Each transaction changes one row. Of every 10, 6 insert, 2 delete, 1 soft-deletes and 1 changes a key.
	var group sync.WaitGroup
	start := time.Now()
	for writer := range writers {
		group.Go(func() {
			var live []int
			for id := writer; id < initialRows; id += writers {
				live = append(live, id)
			}
			for n := writer; n < rate*seconds; n += writers {
				time.Sleep(time.Until(start.Add(time.Duration(n) * time.Second / rate)))
				i, op := rand.IntN(len(live)), rand.IntN(10)
				statement := fmt.Sprint("UPDATE likes SET note_id = note_id + 1 WHERE id = ", live[i])
				switch {
				case op < 6:
					live = append(live, initialRows+n)
					statement = fmt.Sprintf("INSERT INTO likes VALUES (%d, %d, %d, NOW(6), NULL)",
						initialRows+n, rand.IntN(1e5), rand.IntN(1e4))
				case op < 8:
					statement = fmt.Sprint("DELETE FROM likes WHERE id = ", live[i])
				case op < 9:
					statement = fmt.Sprint("UPDATE likes SET deleted_at = NOW(6) WHERE id = ", live[i])
				}
				if op >= 6 && op < 9 {
					live[i], live = live[len(live)-1], live[:len(live)-1]
				}
				if _, err := db.DB.Exec(statement); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	// A verify that starts earlier only takes CPU time from the connector and the follower.
	db.Exec(b, "INSERT INTO likes VALUES (-1, 1000000, 1, NOW(6), NULL)")
	stop := time.Now()
	poll.Until(b, "the last row has arrived", func() bool {
		time.Sleep(100 * time.Millisecond)
		return strings.HasSuffix(nodes[0].retry("edge has user:1000000 like note:1"), "yes\n")
	})
	b.ReportMetric(time.Since(stop).Seconds(), "s-until-last-row")
	awaitEqual()
	b.ReportMetric(time.Since(stop).Seconds(), "s-until-verified")
	b.ReportMetric(rate*seconds/stop.Sub(start).Seconds(), "changes/s")
	b.ReportMetric(0, "ns/op")
}
