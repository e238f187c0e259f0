package migrate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/mysqltest"
)

const (
	importedRows = 200
	startsOver   = "may have lost its rows; starting from the beginning"
)

// stoppedImports is an import of edges and one that adds to counters. Both stop in the middle, at a row of a
// deleted note.
type stoppedImports struct {
	t               *testing.T
	edges, counters string
}

const deletedNote = "999999"

func newStoppedImports(t *testing.T) stoppedImports {
	var counters strings.Builder
	counters.WriteString("vertex,metric,key,value,expire_at\n")
	for i := range importedRows {
		if i == importedRows/2 {
			counters.WriteString("note:" + deletedNote + ",views,,5,\n")
		}
		fmt.Fprintf(&counters, "note:%d,views,,5,\n", i)
	}

	edges := strings.Replace(bigFile(importedRows+1, importedRows/2), "oops", deletedNote, 1)
	return stoppedImports{t, clitest.WriteTempFile(t, edges), clitest.WriteTempFile(t, counters.String())}
}

func (s stoppedImports) run(addr, policy string, code int, stderr string) {
	s.t.Helper()
	clitest.MustRun(s.t, "vertex", "delete", "note:"+deletedNote, "--yes", "--wait", "--addr", addr)

	flags := []string{"--policy", policy, "--batch", "10"}
	clitest.Run(clitest.ImportArgs(addr, s.edges, flags...)...).Expect(s.t, code, stderr)
	clitest.Run(append([]string{"import", "counters", s.counters, "--add", "old", "--addr", addr}, flags...)...).
		Expect(s.t, code, stderr)
}

func (s stoppedImports) start(addr string) {
	s.t.Helper()
	s.run(addr, "stop", clitest.ExitFailed, "stopped at a bad row")
}

// finish repeats the imports, and checks that the cluster has each row exactly once.
func (s stoppedImports) finish(e clitest.Endpoint, stderr string) {
	s.t.Helper()
	s.run(e.Addr, "skip", clitest.ExitPartial, stderr)

	if got := strings.Count(e.Retry("export edges --edge-type like"), "\n") - 1; got != importedRows {
		s.t.Errorf("got %d edges, want %d", got, importedRows)
	}
	want := counterValues{}
	for i := range importedRows {
		want[fmt.Sprintf("note:%d,views,", i)] = 5
	}
	want.check(s.t, "after the import", e.Retry("export counters"))
}

func TestImportResumesOnlyInTheSameHistory(t *testing.T) {
	t.Parallel()
	for name, stderr := range map[string]string{"restart": "resuming after", "disk snapshot": startsOver} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := clitest.StartNodeWith(t, func(*node.Config) {})
			restart := func(dir string, whileStopped func() error) {
				if err := n.Close(); err != nil {
					t.Fatal(err)
				}
				if err := whileStopped(); err != nil {
					t.Fatal(err)
				}
				n = clitest.StartNodeWith(t, func(c *node.Config) { c.DataDir = dir })
			}

			dir, snapshot := n.Config.DataDir, t.TempDir()
			restart(dir, func() error { return os.CopyFS(snapshot, os.DirFS(dir)) })
			imports := newStoppedImports(t)
			imports.start(n.Addr)

			if stderr == startsOver {
				dir = snapshot
			}
			restart(dir, func() error { return nil })

			// Other writes take the shards beyond the positions of the checkpoints.
			clitest.MustRun(t, "import", "edges", clitest.WriteTempFile(t, bigFile(5*importedRows)), "--addr", n.Addr,
				"--edge-type", "follow", "--from", "user", "--to", "user")
			imports.finish(n.Endpoint, stderr)
		})
	}
}

// A bulk load discards the change logs, but loses nothing.
func TestImportResumesAfterTheLogIsTrimmed(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	imports := newStoppedImports(t)
	imports.start(n.Addr)
	follows := clitest.WriteTempFile(t, "1,2\n")
	n.Run("import edges --mode bulk --yes --edge-type follow --from user --to user " + follows)
	imports.finish(n.Endpoint, "resuming after")
}

// promoteStopped kills two nodes, and promotes the first one, which has been stopped and so lacks their last writes.
func promoteStopped(t *testing.T, nodes []*clitest.Process) {
	t.Helper()
	status, err := nodes[1].GetCluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var lost []string
	for _, n := range status.GetNodes() {
		if n.GetPeerAddr() != nodes[0].Peer() {
			lost = append(lost, n.GetId())
		}
	}

	nodes[1].Kill()
	nodes[2].Kill()
	nodes[0].Launch(t)

	// With a backup service, the command also asks for its location.
	const promoted = "error:.*again with --backup|has been recovered"
	nodes[0].Await("cluster promote --yes --lost "+strings.Join(lost, ","), promoted)
	nodes[0].WaitReady(t)
}

// This test and the next need real processes, because the commands cannot reach a simulated cluster.
func TestToolsNoticeAPromotion(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	nodes := clitest.StartThreeNodes(t)
	survivor, other := nodes[0], nodes[1]
	survivor.Kill()
	other.Retry("edge add user:1 follow user:2")

	imports := newStoppedImports(t)
	imports.start(other.Addr)
	watch := "watch --until-caught-up --progress-file " + filepath.Join(t.TempDir(), "progress")
	other.Retry(watch)

	// This import keeps running, and moves to the survivor. Its rate limit makes it outlast the promotion.
	follows := clitest.WriteTempFile(t, bigFile(20_000))
	running := make(chan clitest.Result, 1)
	go func() {
		running <- clitest.Run("import", "edges", follows, "--rows-per-second", "100",
			"--edge-type", "follow", "--from", "user", "--to", "user", "--addr", other.Addr+","+survivor.Addr)
	}()
	other.Await("edge count user:7 follow", `^1\n`)

	promoteStopped(t, nodes)
	(<-running).Expect(t, clitest.ExitFailed, "may have lost writes", "run the same command again")

	imports.finish(survivor.Endpoint, startsOver)
	survivor.Want(watch, "error:(?s).*because a promotion.*CHANGES_TRIMMED")
}

func TestSyncStopsAfterAPromotion(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	mysql := mysqltest.Start(t)
	mysql.Exec(t, "GRANT CREATE, INSERT, UPDATE ON shop.* TO app")
	db := syncDatabase{mysql.DB, t, mysql.URL()}
	db.exec("CREATE TABLE notes (id BIGINT PRIMARY KEY, likes INT)", "INSERT INTO notes VALUES (7, 0)")
	source := countSource(db, "notes", "note", "vertex_id=id,count:like:in=likes")
	syncFrom := func(n *clitest.Process, more ...string) clitest.Result {
		return (&syncCluster{T: t, addr: n.Addr}).syncOnce(source, more...)
	}

	nodes := clitest.StartThreeNodes(t)
	nodes[0].Kill()
	nodes[1].Retry("edge add user:1 like note:7")
	clitest.Poll.Until(t, "the sync succeeds", func() bool { return syncFrom(nodes[1]).Code == 0 })

	promoteStopped(t, nodes)
	for range 2 {
		syncFrom(nodes[0]).Expect(t, clitest.ExitFailed, "add --full once")
		db.want("SELECT likes FROM notes", "1")
	}

	syncFrom(nodes[0], "--full").Expect(t, 0)
	db.want("SELECT likes FROM notes", "0")
	syncFrom(nodes[0]).Expect(t, 0, "resuming")
}
