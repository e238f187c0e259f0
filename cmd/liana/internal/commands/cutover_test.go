package commands

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

const likeSets = "likes:{user}=user:like:note"

// redisMigration is a node that has imported the likes in a Redis server.
type redisMigration struct {
	*testing.T
	source *redisServer
	addr   string
}

func startRedisMigration(t *testing.T) *redisMigration {
	m := &redisMigration{T: t, source: startRedis(t), addr: startWithSchema(t, followSchema)}
	m.source.run("SADD likes:a 1 2 3 4")
	mustRun(t, m.args("import")...)
	return m
}

func (m *redisMigration) args(command string, more ...string) []string {
	return redisArgs(m.T, command, m.source, m.addr, append(more, "--set", likeSets)...)
}

func (m *redisMigration) cutOver(more ...string) result {
	return liana(m.args("cutover", append(more, "--settle", "0s")...)...)
}

func (m *redisMigration) repairArgs() []string {
	return m.args("verify", "--full", "--repair", "--save-dir", m.TempDir())
}

func (m *redisMigration) run(line string) string {
	m.Helper()
	return mustRun(m, append(strings.Fields(line), "--addr", m.addr)...)
}

func (m *redisMigration) wantStatus(text string) {
	m.Helper()
	if got := strings.Join(strings.Fields(m.run("cutover status")), " "); !strings.Contains(got, text) {
		m.Fatalf("got the status %q, want %q", got, text)
	}
}

// logHook calls a function when a command first logs a text. The command is paused meanwhile.
type logHook struct {
	text string
	call func()
	log  bytes.Buffer
}

func (h *logHook) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(h.text)) {
		h.call()
	}
	return h.log.Write(p)
}

func runWithHook(ctx context.Context, args []string, text string, call func()) result {
	hook := &logHook{text: text, call: sync.OnceFunc(call)}
	code := Run(ctx, args, Config{Stdout: io.Discard, Stderr: hook})
	return result{code: code, stderr: hook.log.String()}
}

func TestCutoverNeedsProof(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	during := func(ctx context.Context, call func()) result {
		return runWithHook(ctx, m.args("cutover", "--settle", "0s"), "now refused", call)
	}
	during(t.Context(), func() {
		m.wantStatus("like note incomplete")
		m.source.run("SADD likes:a 5") // The application has not paused.
	}).expect(t, 1, "has not caught up", "user:a like note:5 (missing)", "canceled")
	mustRun(t, m.args("import")...)

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	during(ctx, interrupt)
	m.wantStatus("no edge type")
	during(t.Context(), func() { m.run("cutover revert like --yes") }).expect(t, 1, "replaced or reverted")

	m.source.run("SADD likes:a x")
	m.cutOver().expect(t, 1, "1 invalid row", "--policy skip")
	m.wantStatus("no edge type")
	// Neither an earlier nor a later attempt may cancel a complete one.
	during(t.Context(), func() { m.cutOver("--policy=skip").expect(t, 0) }).expect(t, 1)
	m.cutOver().expect(t, 1, "were cut over")
	m.wantStatus("like note complete")
}

func TestCutoverStopsPausedRepair(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.run("SREM likes:a 4")
	runWithHook(t.Context(), m.repairArgs(), "that the repair will delete", func() {
		m.source.run("SADD likes:a 4")
		m.cutOver().expect(t, 0)
	}).expect(t, exitNotChecked, "CUT_OVER")
	mustRun(t, m.args("verify", "--full")...)
}

func TestCutoverSurvivesSchemaChangesAndRestores(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	wantRefusal := func() {
		t.Helper()
		liana(m.repairArgs()...).expect(t, exitNotChecked, "were cut over")
		liana(m.args("import")...).expect(t, 1, "were cut over")
	}
	before, after := t.TempDir(), t.TempDir()
	m.run("backup create " + before)
	m.cutOver().expect(t, 0)
	m.run("edge add user:b like note:1")
	m.run("import edges --edge-type like --from user --to note " + writeTempFile(t, "src,dst\nc,1\n"))
	mustRun(t, redisArgs(t, "import", m.source, m.addr, "--set", "likes:{user}=user:like:comment")...)
	m.run("schema put " + writeTempFile(t, followSchema+"- {name: other, from: user, to: note}\n"))
	wantRefusal()

	m.run("backup create " + after)
	m.run("restore --yes --temp-dir " + t.TempDir() + " " + before)
	wantRefusal()
	m.addr = startWithSchema(t, followSchema)
	m.run("restore --yes --temp-dir " + t.TempDir() + " " + after)
	wantRefusal()

	m.run("cutover revert like --to note --yes")
	mustRun(t, m.args("import")...)
}

func TestUndoOfDropRestoresCutover(t *testing.T) {
	t.Parallel()
	m, location := startRedisMigration(t), t.TempDir()
	archiveOnce(t, m.addr, location)
	startFollower(t, "backup", "run", location, "--archive-interval", "100ms", "--addr", m.addr)
	m.cutOver().expect(t, 0)
	m.run("schema put --yes " + writeTempFile(t, "vertices: [{name: a}]\nedges: [{name: b, from: a, to: a}]"))
	m.wantStatus("no edge type")
	for range 2 {
		m.run("undo drop --yes " + location + " like")
		liana(m.repairArgs()...).expect(t, exitNotChecked, "were cut over")
	}
}

func (s *scriptedTable) cutOver() result {
	return liana("cutover", "postgres", s.db.url("root", "shop"), "--addr", s.addr, "--table", s.name, "--settle", "0s",
		"--edge-type", s.edgeType, "--from", "user", "--to", "note", "--columns", "src=u,dst=n,time_s=at")
}

func testStoppedConnector(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1")
	s.exec("INSERT INTO %s (u, n) VALUES ('a', '2')")
	s.run(1, "has not caught up", "user:a like note:2")
	s.cutOver().expect(t, 1, "has not caught up")
	s.publish(s.event("a,2"))
	s.run(0)
	s.cutOver().expect(t, 0)
}

func testCutoverStopsFollowers(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1", "a,2")
	start := func(flags ...string) *followerProcess {
		return startFollower(t, slices.Concat(s.args, []string{"--recheck-after", "0s", "--policy", "skip"}, flags)...)
	}
	paused := start("--status-interval", "1h", "--group", s.name) // Only the cluster can stop this one.
	poll.Until(t, "the edges have arrived", func() bool { return len(exportedEdges(t, s.addr, "like")) == 2 })
	metricsAddr := freeport.Addr()
	idle := start("--status-interval", "50ms", "--metrics-addr", metricsAddr)
	poll.Until(t, "the events have been read", func() bool { return idle.status().Events == 2 })
	wantFollowerMetrics(t, metricsAddr, "events_total 2\n", "lag_events 0\n", "last_event_timestamp_seconds 1.")

	testenv.Pause(t, paused.command.Process)
	s.cutOver().expect(t, 0)
	idle.wantCutOver()
	s.exec("DELETE FROM %s", "a,1", "a,2")
	if err := paused.command.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	paused.wantCutOver()
	start().wantCutOver()
	s.want("a>1", "a>2")
}

// wantCutOver waits until a cutover has stopped the follower.
func (p *followerProcess) wantCutOver() {
	p.t.Helper()
	code := p.wait()
	if code != 1 || !strings.Contains(testenv.LogTail(p.stderr), "refused by a cutover") {
		p.t.Errorf("got exit code %d, want 1 and the reason", code)
	}
}

func wantFollowerMetrics(t *testing.T, addr string, samples ...string) {
	t.Helper()
	resp, err := http.Get("http://" + addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	for _, sample := range samples {
		if !strings.Contains(string(text), "\nliana_follower_"+sample) {
			t.Errorf("the metrics lack %q (error: %v):\n%s", sample, err, text)
		}
	}
}
