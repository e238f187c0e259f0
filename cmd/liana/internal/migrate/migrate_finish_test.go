package commands

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

const finishedMessage = "may no longer change Liana"

func TestFinishRefusesImportsAndRepairs(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	wantRefusal := func() {
		t.Helper()
		liana(m.repairArgs()...).expect(t, exitNotChecked, finishedMessage, "--revert")
		liana(m.args("import")...).expect(t, exitFailed, finishedMessage)
	}

	typo := settings{"set": []string{"x:{user}=user:typo:note", "likes:{user}=user:like:note"}}
	liana(redisArgs(t, "finish", m.source, m.addr, typo)...).expect(t, exitFailed, "no typo edges", "--addr")
	liana(m.args("finish")...).prints(t, 0, "now refused")
	m.run("edge add user:b like note:1")
	wantRefusal()
	liana(m.args("verify", "--full")...).prints(t, exitFaults, "1 difference")

	// Another file that calls the source something else is refused too.
	other := fmt.Sprintf("sources: {other: {urls: 'redis://%s', set: 'likes:{user}=user:like:note'}}", m.source.addr)
	liana("migrate", "verify", writeTempFile(t, other), "--repair", "--addr", m.addr).
		expect(t, exitNotChecked, finishedMessage)

	// A source of other edges is not, although it has the same name.
	mustRun(t, redisArgs(t, "import", m.source, m.addr, settings{"set": "likes:{user}=user:like:comment"})...)

	// The cutover marker follows an edge type that is renamed.
	m.run("schema put " + writeTempFile(t, strings.Replace(migrationSchema, "like,", "love, renamed_from: like,", 1)))
	liana(redisArgs(t, "verify", m.source, m.addr, settings{"set": "likes:{user}=user:love:note"}, "--repair")...).
		expect(t, exitNotChecked, finishedMessage)

	backup := t.TempDir()
	m.run("backup create " + backup)
	m.addr = restoreNewNode(t, backup).addr
	wantRefusal()

	run := redisCommand(t, m.source, m.addr)
	run("finish", settings{"set": "likes:{user}=user:love:note"}, "--revert").prints(t, 0, "now allowed")
	run("import", settings{"set": "likes:{user}=user:love:note"}, "").expect(t, 0)
}

func TestFinishStopsRunningRepair(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.run("SREM likes:a 1")

	// The repair has decided to delete the like when the application moves on, and the user likes the note again.
	_, err := m.repairWithHook(sync.OnceFunc(func() {
		mustRun(t, m.args("finish")...)
		m.run("edge update user:a like note:1 --time now")
	}))
	if err == nil || !strings.Contains(err.Error(), finishedMessage) {
		t.Errorf("got the error %v, want a refusal", err)
	}
	wantEdges(t, m.addr, "like", []string{"a>1", "a>2", "a>3", "a>4"})
}

func TestFinishStopsRunningImport(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	s.addMembers("likes:1", 1000)
	f, addr := startFake(t)
	args := func(step string, flags ...string) []string {
		return redisArgs(t, step, s, addr, settings{"set": "likes:{user}=user:like:note"}, flags...)
	}

	// The import has read at most two more batches when it sends the first.
	f.setBatchHook(func(batch int) error {
		if batch == 1 {
			liana(args("finish")...).expect(t, 0)
		}
		return nil
	})
	liana(args("import", "--batch", "100", "--in-flight", "1")...).expect(t, exitFailed, finishedMessage)
	if got := f.size(); got > 300 {
		t.Errorf("got %d edges, want only those that were read before the migration finished", got)
	}
}

func TestFinishAllowsOnlyAddingCounters(t *testing.T) {
	t.Parallel()
	s, node := startRedis(t), startNode(t, "")
	s.run("SET views:7 100")
	run := func(step, flags string) result {
		return redisCommand(t, s, node.addr)(step, settings{"counter": "views:{note}=note:views"}, flags)
	}

	run("finish", "").expect(t, 0)
	node.run("counter incr note:7 views 5")
	run("import", "").expect(t, exitFailed, finishedMessage)
	other := fmt.Sprintf("sources: {other: {urls: 'redis://%s', counter: 'views:{note}=note:views'}}", s.addr)
	liana("migrate", "import", writeTempFile(t, other), "--addr", node.addr, "--no-resume").
		expect(t, exitFailed, finishedMessage)

	run("import", "--add old").expect(t, 0)
	if got := node.run("counter get note:7 views"); !strings.Contains(got, "105") {
		t.Errorf("got %q, want 105 views", got)
	}
}
