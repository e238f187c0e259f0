package commands

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/testenv"
)

// serveWriteMode returns a value for --writes-command that calls set, and fails if set returns false.
func serveWriteMode(t testing.TB, set func(mode string) bool) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mode, err := io.ReadAll(r.Body)
		if err != nil || !set(string(mode)) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	t.Cleanup(server.Close)
	return testenv.Program(t, "curl") + " --noproxy '*' -fsS " + server.URL + " -d"
}

// pauseTest is a scriptedTable that can be cut over. Its topic has two partitions. The events of rows go to the
// first, and a simulated connector copies the markers to both.
type pauseTest struct {
	*scriptedTable
	sql *sql.DB
	// markedPartitions is the number of partitions that receive markers.
	markedPartitions atomic.Int32
	// beforeMarkers, if set, is called once before the next markers are published.
	beforeMarkers atomic.Pointer[func()]
}

// newPauseTest returns a table with the edges a>1, a>2 and b>1, which a follower has copied.
func newPauseTest(t *testing.T, db *databaseServer) *pauseTest {
	p := &pauseTest{scriptedTable: newScriptedTable(t, db, "like")}
	p.insert("a,1", "a,2", "b,1")
	p.run(0)
	p.startConnector()
	return p
}

func (p *pauseTest) startConnector() {
	p.exec("CREATE TABLE %s_markers (liana_marker varchar(64) PRIMARY KEY)")
	p.markedPartitions.Store(2)

	var err error
	if p.sql, err = p.db.open("root", "shop"); err != nil {
		p.Fatal(err)
	}
	p.client, err = kgo.NewClient(kgo.SeedBrokers(p.broker.Addr), kgo.DefaultProduceTopic(p.name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		p.Fatal(err)
	}

	admin := kadm.NewClient(p.client)
	if _, err := admin.UpdatePartitions(p.Context(), 2, p.name); err != nil {
		p.Fatal(err)
	}
	poll.Until(p, "the topic has two partitions", func() bool {
		ends, err := admin.ListEndOffsets(p.Context(), p.name)
		return err == nil && ends.Error() == nil && len(ends[p.name]) == 2
	})

	var connector sync.WaitGroup
	p.Cleanup(func() {
		connector.Wait()
		p.client.Close()
		_ = p.sql.Close()
	})
	connector.Go(func() {
		for wait.Sleep(p.Context(), 20*time.Millisecond) == nil {
			if err := p.copyMarkers(); err != nil && p.Context().Err() == nil {
				p.Error(err)
			}
		}
	})
}

func (p *pauseTest) copyMarkers() error {
	var marker sql.NullString
	err := p.sql.QueryRow("WITH taken AS (DELETE FROM " + p.name + "_markers RETURNING liana_marker) " +
		"SELECT min(liana_marker) FROM taken").Scan(&marker)
	if err != nil || !marker.Valid {
		return err
	}
	if f := p.beforeMarkers.Swap(nil); f != nil {
		(*f)()
	}

	event := fmt.Sprintf(`{"op": "c", "after": {"liana_marker": %q}}`, marker.String)
	for partition := range p.markedPartitions.Load() {
		record := &kgo.Record{Partition: partition, Value: []byte(event)}
		if err := p.client.ProduceSync(p.Context(), record).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

// source returns the entry of the table in a migration file.
func (p *pauseTest) source() string {
	return fmt.Sprintf("  %s: {table: %s, topic: %[2]s, marker_table: %[2]s_markers, edge_type: %[1]s}\n",
		p.edgeType, p.name)
}

// file returns a migration file with the table and further sources.
func (p *pauseTest) file(more string) string {
	return writeTempFile(p.T, fmt.Sprintf(`urls: [%s]
brokers: %s
recheck_after: 0s
columns: src=u,dst=n,time_s=at
from: user
to: note
sources:
`, p.db.url("root", "shop"), p.broker.Addr)+p.source()+more)
}

// onMode maps a write mode to what happens when the application is put into it.
type onMode map[string]func()

// pauseResult is the outcome of a cutover, with the write modes that it has set.
type pauseResult struct {
	result
	modes string
}

func (p *pauseTest) cutOver(on onMode, flags ...string) pauseResult {
	return p.cutOverFile(p.file(""), on, flags...)
}

func (p *pauseTest) cutOverFile(file string, on onMode, flags ...string) pauseResult {
	var mu sync.Mutex
	var modes []string
	command := serveWriteMode(p, func(mode string) bool {
		mu.Lock()
		defer mu.Unlock()
		modes = append(modes, mode)

		f, ok := on[mode]
		if f != nil {
			f()
		}
		return !ok || f != nil // A nil function makes the command fail.
	})

	r := liana(slices.Concat([]string{
		"migrate", "cutover", file, "--addr", p.addr, "--writes-command", command, "--settle", "0s",
		"--max-pause", "1m", "--save-dir", p.TempDir(),
	}, flags)...)

	mu.Lock()
	defer mu.Unlock()
	return pauseResult{r, strings.Join(modes, " ")}
}

// expect checks the result of a cutover, and the state that it has left.
func (p *pauseTest) expect(r pauseResult, modes, state string, stderr ...string) {
	p.Helper()
	code := 1
	if state == "complete" && len(stderr) == 0 {
		code = 0
	}
	r.expect(p.T, code, stderr...)

	if r.modes != modes {
		p.Errorf("got the write modes %q, want %q\n%s", r.modes, modes, r.stderr)
	}
	if got := p.liana("cutover status"); !strings.Contains(got, " "+state+" ") {
		p.Fatalf("got the status %q, want %q\n%s", got, state, r.stderr)
	}
}

// notCutOver is part of the status if there is no cutover.
const notCutOver = "has been"

func (p *pauseTest) liana(line string) string {
	p.Helper()
	return mustRun(p, append(strings.Fields(line), "--addr", p.addr)...)
}

func TestCutoverWithPause(t *testing.T) {
	t.Parallel()
	db := startPostgres(t)
	for name, test := range map[string]func(*pauseTest){
		"drain":                      testDrain,
		"no pause without proof":     testNoPauseWithoutProof,
		"canceled pause":             testCanceledPause,
		"audit":                      testAudit,
		"erasure during the audit":   testErasureDuringAudit,
		"late write":                 testLateWrite,
		"late write that conflicts":  testConflictingLateWrite,
		"edges without a comparison": testUncomparedEdges,
		"slow start of the pause":    testSlowStartOfPause,
		"source without a topic":     testSourceWithoutTopic,
		"emptied table":              testTableEmptiedDuringAudit,
		"resumed audit":              testResumedAudit,
		"overtaken attempt":          testOvertakenAttempt,
		"overtaken audit":            testOvertakenAudit,
		"several types":              testSeveralTypesShareOnePause,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newPauseTest(t, db))
		})
	}
}

// The edges must be right before the application writes to Liana, not only after the audit.
func testDrain(p *pauseTest) {
	var committer sync.WaitGroup
	defer committer.Wait()

	r := p.cutOver(onMode{
		"paused": func() {
			p.insert("c,1")
			p.exec("DELETE FROM %s WHERE n = '2'", "a,2")

			// The event of this row is published at once, but the row becomes visible later.
			tx := p.begin("d,1")
			p.publish(p.event("d,1"))
			committer.Go(func() {
				time.Sleep(time.Second)
				if err := tx.Commit(); err != nil {
					p.Error(err)
				}
			})
		},
		"liana": func() { p.want("a>1", "b>1", "c>1", "d>1") },
	})
	p.expect(r, "paused liana", "complete")
	p.wantOutput(r, "no longer needs the old database")
	p.expect(p.cutOver(nil), "", "complete", "were cut over")
}

// wantOutput checks that the output of a cutover has each of the texts.
func (p *pauseTest) wantOutput(r pauseResult, texts ...string) {
	p.Helper()
	for _, text := range texts {
		if !strings.Contains(r.stderr+r.stdout, text) {
			p.Errorf("the output lacks %q:\n%s%s", text, r.stderr, r.stdout)
		}
	}
}

// begin returns an open transaction that has inserted a row.
func (p *pauseTest) begin(pair string) *sql.Tx {
	tx, err := p.sql.BeginTx(context.Background(), nil)
	if err != nil {
		p.Fatal(err)
	}
	u, n, _ := strings.Cut(pair, ",")
	if _, err := tx.Exec("INSERT INTO "+p.name+" (u, n) VALUES ($1, $2)", u, n); err != nil {
		p.Fatal(err)
	}
	return tx
}

func testNoPauseWithoutProof(p *pauseTest) {
	p.markedPartitions.Store(1)
	p.expect(p.cutOver(nil, "--max-pause", "2s"), "", notCutOver, "were not paused", "of 2 partitions")
	p.markedPartitions.Store(2)

	withoutMarkers := strings.Replace(readTextFile(p.T, p.file("")), "_markers", "_absent", 1)
	p.expect(p.cutOverFile(writeTempFile(p.T, withoutMarkers), nil), "", notCutOver, "CREATE TABLE")

	otherMapping := strings.Replace(readTextFile(p.T, p.file("")), ",time_s=at", "", 1)
	p.expect(p.cutOverFile(writeTempFile(p.T, otherMapping), nil), "", notCutOver, "other flags")

	p.exec("DELETE FROM %s WHERE u = 'b'")
	p.expect(p.cutOver(nil), "", notCutOver, "user:b like note:1 (extra)")

	// A follower ignores the markers.
	p.publish(strings.Replace(p.event("b,1"), `"op": "u", "after"`, `"op": "d", "before"`, 1))
	p.run(0)
	p.expect(p.cutOver(nil), "paused liana", "complete")
}

func testCanceledPause(p *pauseTest) {
	p.expect(p.cutOver(onMode{"paused": nil}), "paused source", notCutOver, "--writes-command failed")

	// The application has not paused, and writes after the first markers.
	r := p.cutOver(onMode{"paused": func() {
		p.beforeMarkers.Store(new(func() { p.beforeMarkers.Store(new(func() { p.insert("c,1") })) }))
	}})
	p.expect(r, "paused source", notCutOver, "still being changed", "user:c like note:1")
	p.run(0)

	// A transaction stays open. A busy machine may reach the limit before the pause, which changes nothing.
	var tx *sql.Tx
	poll.Until(p, "the application has been paused", func() bool {
		r = p.cutOver(onMode{"paused": func() { tx = p.begin("d,1") }}, "--max-pause", "2s", "--skip-comparison")
		return r.modes != ""
	})
	r.expect(p.T, 1, "reached --max-pause")
	if err := tx.Rollback(); err != nil || r.modes != "paused source" {
		p.Errorf("got the write modes %q and the error %v", r.modes, err)
	}
}

func testAudit(p *pauseTest) {
	p.insert("c,3", "e,2")
	p.run(0)

	r := p.cutOver(onMode{
		"paused": func() { // These changes have no events.
			p.exec("DELETE FROM %s WHERE u = 'b'")
			p.exec("INSERT INTO %s (u, n) VALUES ('c', '1'), ('c', '2')")
		},
		"liana": func() {
			p.liana("edge delete user:a like note:2")
			p.liana("edge add user:d like note:1")
			p.liana("edge add user:c like note:2")
			p.liana("edge delete user:c like note:2")
			p.publish(p.event("a,1")) // A connector may repeat events.
			p.publish(p.event("a,2"))
		},
	})
	p.expect(r, "paused liana", "complete")
	p.want("a>1", "c>1", "c>3", "d>1", "e>2")
}

// The table keeps the rows of all these users. Liana logs no change for the deletion of a hidden edge.
func testErasureDuringAudit(p *pauseTest) {
	p.insert("hidden,1", "early,1", "returns,1", "returns,2")
	p.run(0)
	p.liana("vertex hide user:hidden --wait")
	p.liana("vertex hide user:returns --wait")

	r := p.cutOver(onMode{
		"paused": func() {
			p.exec("INSERT INTO %s (u, n) VALUES ('b', '2')")
			p.liana("vertex delete user:early --wait")
		},
		"liana": func() {
			p.liana("vertex delete user:b --wait")
			p.liana("vertex delete user:hidden --wait")
			p.liana("edge delete user:returns like note:2")
			p.liana("vertex unhide user:returns --wait")
		},
	})
	p.expect(r, "paused liana", "complete")
	p.want("a>1", "a>2", "returns>1")
}

func testLateWrite(p *pauseTest) {
	r := p.cutOver(onMode{"liana": func() { p.insert("c,1") }})
	p.expect(r, "paused liana", "auditing", "user:c like note:1", "--accept-late-writes")
	p.run(1, "were cut over")
	p.expect(p.cutOver(nil), "", "auditing", "user:c like note:1", "still paused")
	p.want("a>1", "a>2", "b>1")

	p.expect(p.cutOver(nil, "--accept-late-writes"), "liana", "complete")
	p.want("a>1", "a>2", "b>1", "c>1")
}

// A user withdraws a like in Liana, and renews it through an instance that still writes to the table.
func testConflictingLateWrite(p *pauseTest) {
	conflict := func(note string) {
		p.liana("edge delete user:a like note:" + note)
		p.exec("UPDATE %s SET at = at + 60 WHERE u = 'a' AND n = '"+note+"'", "a,"+note)
	}

	r := p.cutOver(onMode{"liana": func() { conflict("1") }})
	p.expect(r, "paused liana", "complete")
	p.wantOutput(r, "user:a like note:1 has a new event", "not copied: 1 edge", "keep a copy")
	p.want("a>2", "b>1")

	// Accepting the other late writes does not hide a conflict.
	p.liana("cutover revert like --yes")
	p.run(0)
	r = p.cutOver(onMode{"liana": func() {
		conflict("2")
		p.insert("c,1")
	}})
	p.expect(r, "paused liana", "auditing", "user:c like note:1")

	r = p.cutOver(nil, "--accept-late-writes")
	p.expect(r, "liana", "complete")
	p.wantOutput(r, "user:a like note:2 has a new event", "keep a copy")
	p.want("a>1", "b>1", "c>1")
}

// The command must not call the tables dispensable if Liana may lack some of their rows.
func testUncomparedEdges(p *pauseTest) {
	p.liana("vertex hide user:b --wait")
	p.exec("INSERT INTO %s (u, n) VALUES ('b', '2')")
	r := p.cutOver(nil)
	p.expect(r, "paused liana", "complete")
	p.wantOutput(r, "warning: like: 2 edges of hidden vertices", "not compared: 2 edges", "keep a copy")

	// The first like of a user has no event.
	p.liana("cutover revert like --yes")
	p.liana("vertex unhide user:b --wait")
	p.exec("DELETE FROM %s WHERE u = 'b' AND n = '2'")
	p.exec("INSERT INTO %s (u, n) VALUES ('c', '1')")
	r = p.cutOver(nil, "--skip-comparison")
	p.expect(r, "paused liana", "complete")
	p.wantOutput(r, "not added: 1 missing edge", "user:c like note:1", "keep a copy")

	p.liana("cutover revert like --yes")
	p.exec("UPDATE %s SET n = 'x' WHERE u = 'c'")
	p.expect(p.cutOver(nil, "--skip-comparison"), "paused liana", "auditing", "1 invalid row", "--policy skip")
	r = p.cutOver(nil, "--policy", "skip")
	p.expect(r, "liana", "complete")
	p.wantOutput(r, "keep a copy")
}

// The pause does not read the events that a follower has finished while the application was being paused.
func testSlowStartOfPause(p *pauseTest) {
	r := p.cutOver(onMode{
		"paused": func() {
			p.insert("c,1", "c,2", "c,3", "c,4")
			p.run(0)

			var finished kadm.Offsets
			finished.AddOffset(p.name, 0, p.committed(), -1)
			if _, err := kadm.NewClient(p.client).DeleteRecords(p.Context(), finished); err != nil {
				p.Error(err)
			}
			p.insert("d,1")
		},
		"liana": func() { p.want("a>1", "a>2", "b>1", "c>1", "c>2", "c>3", "c>4", "d>1") },
	})
	p.expect(r, "paused liana", "complete")
}

// The application writes these edges to both databases, so the brokers in the file do not apply to them.
func testSourceWithoutTopic(p *pauseTest) {
	file := strings.Replace(readTextFile(p.T, p.file("")), "topic: "+p.name+", ", "", 1)
	p.liana("migrate cutover --settle 0s " + writeTempFile(p.T, file))
	p.run(1, "were cut over")
}

func testTableEmptiedDuringAudit(p *pauseTest) {
	r := p.cutOver(onMode{"liana": func() { p.exec("DELETE FROM %s WHERE u = 'b'", "b,1") }})
	p.expect(r, "paused liana", "auditing", "still being changed", "liana cutover complete")
	p.want("a>1", "a>2", "b>1")

	p.liana("cutover complete like --yes")
	p.expect(p.cutOver(nil), "", "complete", "were cut over")
	liana("cutover", "complete", "like", "--yes", "--addr", p.addr).expect(p.T, 1, "no audit")
}

func testResumedAudit(p *pauseTest) {
	p.insert("c,3")
	p.run(0)

	r := p.cutOver(onMode{
		"paused": func() { p.exec("INSERT INTO %s (u, n) VALUES ('c', '1'), ('c', '2')") },
		"liana":  nil,
	})
	p.expect(r, "paused liana", "auditing", "the switch is recorded")

	// No process sees these changes happen.
	p.liana("edge delete user:a like note:1")
	p.liana("edge add user:d like note:1")

	p.expect(p.cutOver(nil, "--max-repairs", "1"), "liana", "auditing", "--max-repairs")
	p.expect(p.cutOver(nil, "--max-repairs", "2"), "liana", "complete")
	p.want("a>2", "b>1", "c>1", "c>2", "c>3", "d>1")
}

// An attempt that another has overtaken must not undo the application's writes, or send it back to the table.
func testOvertakenAttempt(p *pauseTest) {
	p.publish(p.event("a,1"))
	r := p.cutOver(onMode{"paused": func() {
		p.expect(p.cutOver(nil), "paused liana", "complete")
		p.liana("edge delete user:a like note:1")
	}})
	p.expect(r, "paused liana", "complete", "another cutover")
	p.want("a>2", "b>1")
}

// An audit checks the markers between its comparison and its repair. Someone gives it up at that moment.
func testOvertakenAudit(p *pauseTest) {
	p.exec("DELETE FROM %s WHERE n = '2'")
	giveUp := func() { p.liana("cutover complete like --yes") }

	r := p.cutOver(onMode{"liana": func() { p.beforeMarkers.Store(&giveUp) }}, "--skip-comparison")
	p.expect(r, "paused liana", "complete", "canceled, replaced or completed")
	p.want("a>1", "a>2", "b>1")
}

func testSeveralTypesShareOnePause(p *pauseTest) {
	other := &pauseTest{scriptedTable: newScriptedTable(p.T, p.db, "timed")}
	other.addr = p.addr
	other.startConnector()
	other.exec("INSERT INTO %s (u, n) VALUES ('x', '1')")
	file := p.file(other.source())
	p.liana("migrate import " + file + " timed --progress-file " + p.TempDir() + "/progress")
	p.liana("migrate verify " + file + " --full")

	// One source that fails cancels the cutover of both.
	r := p.cutOverFile(file, onMode{"paused": func() { other.publish("garbage") }})
	p.expect(r, "paused source", notCutOver, "timed: stopped at a bad event")

	r = p.cutOverFile(file, onMode{
		"paused": func() {
			p.insert("c,1")
			other.insert("x,2")
		},
		"liana": func() {
			p.want("a>1", "a>2", "b>1", "c>1")
			other.want("x>1", "x>2")
			p.liana("edge add user:y like note:1")
			p.liana("edge add user:y timed note:1")
		},
	}, "--policy", "skip")
	p.expect(r, "paused liana", "complete")
	p.want("a>1", "a>2", "b>1", "c>1", "y>1")
	other.want("x>1", "x>2", "y>1")
	if status := p.liana("cutover status"); strings.Count(status, "complete") != 2 {
		p.Errorf("got the status %q, want two complete cutovers", status)
	}
}
