package migrate_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const finishedMessage = "may no longer change Liana"

func TestFinishRefusesImportsAndRepairs(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	wantRefusal := func() {
		t.Helper()
		clitest.Run(m.repairArgs()...).Expect(t, clitest.ExitNotChecked, finishedMessage, "--revert")
		clitest.Run(m.args("import")...).Expect(t, clitest.ExitFailed, finishedMessage)
	}

	typo := settings{"set": []string{"x:{user}=user:typo:note", "likes:{user}=user:like:note"}}
	clitest.Run(redisArgs(t, "finish", m.source, m.addr, typo)...).
		Expect(t, clitest.ExitFailed, "no typo edges", "--addr")
	clitest.Run(m.args("finish")...).Prints(t, 0, "now refused")
	m.run("edge add user:b like note:1")
	wantRefusal()
	clitest.Run(m.args("verify", "--full")...).Prints(t, clitest.ExitFaults, "1 difference")

	// Another file that calls the source something else is refused too.
	other := fmt.Sprintf("sources: {other: {urls: 'redis://%s', set: 'likes:{user}=user:like:note'}}", m.source.Addr)
	clitest.Run("migrate", "verify", clitest.WriteTempFile(t, other), "--repair", "--addr", m.addr).
		Expect(t, clitest.ExitNotChecked, finishedMessage)

	// A source of other edges is not, although it has the same name.
	clitest.MustRun(t, redisArgs(t, "import", m.source, m.addr, settings{"set": "likes:{user}=user:like:comment"})...)

	// The cutover marker follows an edge type that is renamed.
	m.run("schema put " + clitest.WriteTempFile(t, strings.Replace(migrationSchema, "like,",
		"love, renamed_from: like,", 1)))
	clitest.Run(redisArgs(t, "verify", m.source, m.addr, settings{"set": "likes:{user}=user:love:note"},
		"--repair")...).
		Expect(t, clitest.ExitNotChecked, finishedMessage)

	backup := t.TempDir()
	m.run("backup create " + backup)
	m.addr = clitest.RestoreNewNode(t, backup).Addr
	wantRefusal()

	run := redisCommand(t, m.source, m.addr)
	run("finish", settings{"set": "likes:{user}=user:love:note"}, "--revert").Prints(t, 0, "now allowed")
	run("import", settings{"set": "likes:{user}=user:love:note"}, "").Expect(t, 0)
}

func TestFinishStopsRunningRepair(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.Run("SREM likes:a 1")

	// The repair has decided to delete the like when the application moves on, and the user likes the note again.
	_, err := m.repairWithHook(sync.OnceFunc(func() {
		clitest.MustRun(t, m.args("finish")...)
		m.run("edge update user:a like note:1 --time now")
	}))
	if err == nil || !strings.Contains(err.Error(), finishedMessage) {
		t.Errorf("got the error %v, want a refusal", err)
	}
	wantEdges(t, m.addr, "like", []string{"a>1", "a>2", "a>3", "a>4"})
}

func TestFinishStopsRunningImport(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.AddMembers("likes:1", 1000)
	f, addr := clitest.StartFake(t)
	args := func(step string, flags ...string) []string {
		return redisArgs(t, step, s, addr, settings{"set": "likes:{user}=user:like:note"}, flags...)
	}

	// The import has read at most two more batches when it sends the first.
	f.SetBatchHook(func(batch int) error {
		if batch == 1 {
			clitest.Run(args("finish")...).Expect(t, 0)
		}
		return nil
	})
	clitest.Run(args("import", "--batch", "100", "--in-flight", "1")...).Expect(t, clitest.ExitFailed, finishedMessage)
	if got := f.Size(); got > 300 {
		t.Errorf("got %d edges, want only those that were read before the migration finished", got)
	}
}

func TestFinishAllowsOnlyAddingCounters(t *testing.T) {
	t.Parallel()
	s, node := clitest.StartRedis(t), clitest.StartNode(t, "")
	s.Run("SET views:7 100")
	run := func(step, flags string) clitest.Result {
		return redisCommand(t, s, node.Addr)(step, settings{"counter": "views:{note}=note:views"}, flags)
	}

	run("finish", "").Expect(t, 0)
	node.Run("counter incr note:7 views 5")
	run("import", "").Expect(t, clitest.ExitFailed, finishedMessage)
	other := fmt.Sprintf("sources: {other: {urls: 'redis://%s', counter: 'views:{note}=note:views'}}", s.Addr)
	clitest.Run("migrate", "import", clitest.WriteTempFile(t, other), "--addr", node.Addr, "--no-resume").
		Expect(t, clitest.ExitFailed, finishedMessage)

	run("import", "--add old").Expect(t, 0)
	if got := node.Run("counter get note:7 views"); !strings.Contains(got, "105") {
		t.Errorf("got %q, want 105 views", got)
	}
}
