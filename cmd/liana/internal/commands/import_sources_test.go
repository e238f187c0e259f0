package commands

import (
	"context"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func (s *shardTest) importFrom(source []string) result {
	return s.run("import mysql --progress-file "+filepath.Join(s.TempDir(), "progress"), source)
}

// retireAsAdvised runs the command that an error about missing tables suggests.
func retireAsAdvised(t *testing.T, r result, addr string) {
	t.Helper()
	command := regexp.MustCompile(`liana (import retire .*)`).FindStringSubmatch(r.stderr)
	if command == nil {
		t.Fatalf("the error has no remedy:\n%s", r.stderr)
	}
	args := strings.Fields(strings.ReplaceAll(command[1], "'", "") + " --addr " + addr)
	liana(args...).expect(t, exitUsage, "--yes")
	mustRun(t, append(args, "--yes")...)
}

// One table becomes invisible. It has so few rows that no limit of a repair would notice.
func (s *shardTest) testInvisibleTable() {
	backup := filepath.Join(s.TempDir(), "backup")
	s.load()
	mustRun(s, "backup", "create", backup, "--addr", s.addr)
	hide := func() { s.servers[1].Exec(s, "RENAME TABLE part_1.likes_3 TO part_1.hidden") }
	show := func() { s.servers[1].Exec(s, "RENAME TABLE part_1.hidden TO part_1.likes_3") }

	mustRun(s, "edge", "add", "user:0", "like", "note:2", "--addr", s.addr)
	_, err := verifyWithHook(s, append(s.flags(s.args()), "--repair", "--sharded-by", "user_id"), hide)
	defer show()
	if err == nil || !strings.Contains(err.Error(), "part_1.likes_3 is gone") {
		s.Errorf("got the error %v from a repair that lost a table, want its name", err)
	}

	// The record survives a restore into another cluster.
	s.addr = startWithSchema(s, followSchema)
	mustRun(s, "restore", backup, "--yes", "--temp-dir", s.TempDir(), "--addr", s.addr)
	missing := "part_1.likes_3 at " + s.servers[1].Addr
	s.importFrom(s.args()).expect(s.T, 1, missing, "--partial")
	s.run("verify mysql", s.args()).expect(s.T, exitNotChecked, missing)
	refused := s.repair(append(s.args(), "--trust-source"))
	refused.expect(s.T, exitNotChecked, "lacks 1 of the 16 tables", missing)
	s.check()

	retireAsAdvised(s.T, refused, s.addr)
	s.repair(s.args()).prints(s.T, 0, "5 repaired")
}

// The servers are imported one at a time, and later have other addresses.
func (s *shardTest) testPartialImports() {
	first := []string{s.servers[0].URL(), "--table", likePattern}
	second := s.args()[1:]
	s.importFrom(first).expect(s.T, 0)

	s.importFrom(append(second, "--partial")).expect(s.T, 0)
	s.check()
	s.repair(append(first, "--trust-source")).expect(s.T, exitNotChecked, s.servers[1].Addr)

	renamed := strings.Fields(strings.ReplaceAll(strings.Join(s.args(), " "), "127.0.0.1", "localhost"))
	s.repair(renamed).expect(s.T, 0, "new address")
	sources := mustRun(s, "import", "sources", "--addr", s.addr)
	if strings.Count(sources, "localhost") != likeShards || strings.Contains(sources, "127.0.0.1") {
		s.Errorf("got these sources, want each table at its new address:\n%s", sources)
	}
	liana("import", "retire", "like", "likes_9", "--yes", "--addr", s.addr).expect(s.T, 1, "no recorded table")
	s.check()
}

func TestRepairRefusesMissingKeyPattern(t *testing.T) {
	t.Parallel()
	s, addr := startRedis(t), startWithSchema(t, followSchema)
	s.run("SADD likes:a 1 2 3", "SADD old:b 1")
	run := func(command, flags string) result {
		return liana(redisArgs(t, command, s, addr, strings.Fields(flags)...)...)
	}
	const likes, old = " --set likes:{user}=user:like:note", " --set old:{src}=user:like:note"
	run("import", likes).expect(t, 0)
	run("import", old).expect(t, 0, "also come from", "likes:{id}")

	repair := "--full --repair --save-dir " + t.TempDir()
	run("verify", repair+likes+old).prints(t, 0, "no differences")
	refused := run("verify", repair+likes)
	refused.expect(t, exitNotChecked, "old:{id} at")
	wantEdges(t, addr, "like", []string{"a>1", "a>2", "a>3", "b>1"})

	retireAsAdvised(t, refused, addr)
	run("verify", repair+likes).prints(t, 0, "1 repaired")

	// A repair from a further pattern needs the recorded one too, and records it.
	s.run("SADD new:c 1")
	const further = " --set new:{user}=user:like:note"
	run("verify", repair+further+" --trust-source").expect(t, exitNotChecked, "likes:{id} at", "select all of them")
	run("verify", repair+further+likes).prints(t, 0, "1 repaired")
	run("verify", repair+likes).expect(t, exitNotChecked, "new:{id} at")
	wantEdges(t, addr, "like", []string{"a>1", "a>2", "a>3", "c>1"})
}

// The slots of a node that a Redis Cluster has forgotten have no owner. The scan must wait instead of omitting them.
func TestImportWaitsForUnservedRedisSlots(t *testing.T) {
	t.Parallel()
	nodes := startRedisCluster(t)
	_, addr := startFake(t)
	for _, node := range nodes {
		node.run("CONFIG SET cluster-require-full-coverage no")
	}
	nodes[0].run("CLUSTER DELSLOTS 0")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var log strings.Builder
	stderr := writerFunc(func(p []byte) (int, error) {
		cancel() // The first message announces the retries.
		return log.Write(p)
	})
	args := redisArgs(t, "import", nodes[0], addr, "--set", "likes:{user}=user:like:note")
	code := Run(ctx, args, Config{Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: stderr})
	result{code: code, stderr: log.String()}.expect(t, exitFailed, "no node serves slot 0")
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
