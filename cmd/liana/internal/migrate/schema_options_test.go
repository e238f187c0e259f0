package migrate_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

// allOptionsSchema uses every option that a schema has.
const allOptionsSchema = `
vertices:
  - name: user
    id: 1
    metrics: [{name: likes_received, id: 1, derived: {sum: like, over: published}}]
  - name: note
    id: 2
    ids: integer
    metrics: [{name: views, id: 1, min: 0, max: 100}]
edges:
  - {name: like, id: 1, from: user, to: note, inverse: liked_by}
  - {name: published, id: 2, from: user, to: note}
  - {name: follow, id: 3, from: user, to: user}
  - {name: friend, id: 4, from: user, to: user, symmetric: true}
`

func startWithAllOptions(t *testing.T) clitest.Endpoint {
	t.Helper()
	testenv.Integration(t)
	return clitest.StartNode(t, allOptionsSchema)
}

// wantOutput runs a command and checks its exit code and standard output.
func wantOutput(t *testing.T, code int, want string, args ...string) {
	t.Helper()
	if r := clitest.Run(args...); r.Code != code || !strings.Contains(r.Stdout, want) {
		t.Errorf("liana %s: exit code %d, want %d and %q in:\n%.1000s%s",
			strings.Join(args, " "), r.Code, code, want, r.Stdout, r.Stderr)
	}
}

func TestWarningAboutStringIDsOfExpiringEdges(t *testing.T) {
	t.Parallel()
	const schema = `
vertices: [{name: visitor, ids: string}, {name: note}, {name: page, ids: string}, {name: user, ids: string}]
edges:
  - {name: seen, from: visitor, to: [note, page], ttl: 1d}
  - {name: like, from: user, to: note}
`
	file := clitest.WriteTempFile(t, schema)
	s := clitest.StartProcess(t, "--schema", file)
	s.WaitReady(t)

	outputs := []string{s.Log.String()}
	for _, dryRun := range []string{"--dry-run=true", "--dry-run=false"} {
		r := clitest.Run("schema", "put", file, dryRun, "--addr", s.Addr)
		r.Expect(t, 0)
		outputs = append(outputs, r.Stderr)
	}
	for _, text := range outputs {
		for name, want := range map[string]int{"visitor": 1, "page": 1, "note": 0, "user": 0} {
			if got := strings.Count(text, "string IDs of vertex type "+name); got != want {
				t.Errorf("got %d warnings about %s, want %d:\n%s", got, name, want, text)
			}
		}
	}
}

func TestVerifySymmetricTypesAndHiddenVertices(t *testing.T) {
	t.Parallel()
	// A row is {src, dst, time}. The rows cover each ID order, a pair listed both ways, and a self-loop.
	rows := [][3]int{{2, 1, 100}, {3, 4, 200}, {6, 5, 300}, {5, 6, 400}, {7, 7, 500}, {3, 1, 600}, {3, 2, 700}}
	for _, scheme := range []string{"mysql", "postgres", "redis"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := startWithAllOptions(t)
			source := startPairSource(t, scheme, rows)
			args := func(command, kind string, more ...string) []string {
				return migrateArgs(t, command, source(kind).with(settings{"allow_1970": true}), s.Addr, more...)
			}
			progress := filepath.Join(t.TempDir(), "progress")
			wantOutput(t, clitest.ExitPartial, "created 5 + existing 1 + rejected 1",
				args("import", "friend", "--policy", "skip", "--progress-file", progress)...)
			wantOutput(t, 0, "created 7", args("import", "follow", "--progress-file", progress)...)
			before := s.SortedEdges()
			verifyAll := func(sampleCode int, sampleOutput string) {
				t.Helper()
				// The self-loop is no valid friendship.
				for kind, code := range map[string]int{"friend": clitest.ExitPartial, "follow": 0} {
					wantOutput(t, max(code, sampleCode), sampleOutput, args("verify", kind)...)
					wantOutput(t, code, "no differences",
						args("verify", kind, "--full", "--repair", "--save-dir", t.TempDir())...)
				}
			}
			verifyAll(0, "no differences")
			s.Run("vertex hide user:2 --wait")
			verifyAll(clitest.ExitPartial, "no differences")
			wantOutput(t, clitest.ExitPartial, "not compared: 2 edges", args("verify", "follow")...)
			s.Run("vertex unhide user:2 --wait")
			if after := s.SortedEdges(); after != before {
				t.Fatalf("repair changed correct edges:\n%s\nwant:\n%s", after, before)
			}

			// Verification still finds real differences in an edge list that contains a hidden vertex.
			s.Run("vertex hide user:2 --wait")
			s.Run("edge add user:3 follow user:8")
			s.Run("edge add user:3 follow user:9")
			wantOutput(t, clitest.ExitFaults, "user:3 follow OUT", args("verify", "follow")...)
			s.Run("edge delete user:1 friend user:3")
			s.Run("edge add user:9 friend user:8")
			wantOutput(t, clitest.ExitPartial, "2 repaired",
				args("verify", "friend", "--full", "--repair", "--save-dir", t.TempDir())...)
		})
	}
}

// startPairSource stores rows in a new SQL or Redis server. The returned function builds the
// command-line arguments that read those rows as user-to-user edges of the given type.
func startPairSource(t *testing.T, scheme string, rows [][3]int) func(kind string) settings {
	if scheme == "redis" {
		s := clitest.StartRedis(t)
		for _, r := range rows {
			s.Run(fmt.Sprintf("ZADD pairs:%d %d %d", r[0], r[2], r[1]))
		}
		return func(kind string) settings {
			return settings{"urls": "redis://" + s.Addr, "zset": "pairs:{src}=user:" + kind + ":user"}
		}
	}
	s := databases[scheme](t)
	statements := []string{"CREATE TABLE pairs (a int, b int, made int, PRIMARY KEY (a, b))"}
	for _, r := range rows {
		statements = append(statements, fmt.Sprintf("INSERT INTO pairs VALUES (%d, %d, %d)", r[0], r[1], r[2]))
	}
	s.exec("root", "shop", statements...)
	return func(kind string) settings {
		return settings{
			"urls": s.url(s.account(), "shop"), "table": "pairs", "columns": "src=a,dst=b,time_s=made",
			"edge_type": kind, "from": "user", "to": "user",
		}
	}
}

func TestRepairCanBePreviewedAndUndone(t *testing.T) {
	t.Parallel()
	s, source, dir := startWithAllOptions(t), clitest.StartRedis(t), t.TempDir()
	source.Run("ZADD likes:1 100 1 100 2", "SADD friends:5 6")
	s.Run("edge add user:5 friend user:6")
	s.Run("edge add user:1 like note:1 --time 2013-01-01")
	s.Run(`edge add user:2 like note:1 --prop text=a,"b"`)
	s.Run("edge add user:9 friend user:8")
	before := s.SortedEdges()
	repair := func(more ...string) []string {
		return append(redisArgs(t, "verify", source, s.Addr, settings{
			"allow_1970": true,
			"zset":       "likes:{user}=user:like:note",
			"set":        "friends:{src}=user:friend:user",
		}, "--full", "--repair"), more...)
	}
	wantOutput(t, clitest.ExitFaults, "would add 1, update 1 and delete 2", repair("--dry-run", "--save-dir", dir)...)
	clitest.Run(repair("--save-dir", filepath.Join(dir, "absent"))...).Expect(t, clitest.ExitNotChecked, "--save-dir")
	if files, _ := filepath.Glob(filepath.Join(dir, "*")); len(files) > 0 || s.SortedEdges() != before {
		t.Fatalf("a dry run or a failed save changed something: %v\n%s", files, s.SortedEdges())
	}
	r := clitest.Run(repair("--save-dir", dir)...)
	if r.Code != 0 || !strings.Contains(r.Stdout, "4 repaired") {
		t.Fatalf("repair: %+v", r)
	}
	for line := range strings.Lines(r.Stderr) {
		if command, ok := strings.CutPrefix(line, "  liana "); ok {
			s.Run(strings.ReplaceAll(command, "'", ""))
		}
	}
	s.Run("edge delete user:1 like note:2")
	if after := s.SortedEdges(); after != before {
		t.Errorf("after importing the saved edges:\n%s\nwant:\n%s", after, before)
	}
}

// Commands that need no external database, such as export and backup, must handle every schema option.
// The test runs them first with a hidden vertex and then with background vertex jobs in progress.
func TestToolsHandleEverySchemaOptionAndVertexState(t *testing.T) {
	t.Parallel()
	testenv.Integration(t)
	s := clitest.StartProcess(t, "--schema", clitest.WriteTempFile(t, allOptionsSchema))
	const users, base = 4, 1_000_000 // base is above all vertex IDs in the demo data.
	var rows strings.Builder
	for user := 1; user <= users; user++ {
		for peer := 1; peer <= 100; peer++ {
			fmt.Fprintf(&rows, "%d,%d\n%d,%d\n", base+user, base+10+peer, base-peer, base+user)
		}
	}
	file := clitest.WriteTempFile(t, rows.String())
	ends := map[string]string{"like": "note", "published": "note", "follow": "user", "friend": "user"}
	for kind, to := range ends {
		s.Run("import edges " + file + " --from user --edge-type " + kind + " --to " + to)
	}
	s.Run("counter set note:1 views 100")
	s.Run("vertex hide user:1000001 --wait")
	s.Run("vertex hide user:1000002 --wait")
	s.Run(clitest.ImportSampleLikes(t, 1, 100))

	// An export holds the visible edges, each once, and can be imported.
	copied := startWithAllOptions(t)
	for kind, to := range ends {
		name := clitest.WriteTempFile(t, s.Run("export edges --hidden omit --edge-type "+kind))
		wantOutput(t, 0, "existing 0 + rejected 0", "--addr", copied.Addr, "import", "edges", name, "--from", "user",
			"--edge-type", kind, "--to", to, "--columns", "src,type,dst,time,properties", "--header")
	}
	if edges := copied.SortedEdges(); edges != s.SortedEdges() || strings.Contains(edges, "user:1000001,") {
		t.Error("the imported export differs from the visible edges")
	}
	clitest.Run(clitest.ImportArgs(s.Addr, clitest.WriteTempFile(t, "1000001,5\n"))...).
		Expect(t, clitest.ExitFailed, "line 1", "hidden")

	// At one edge per second, these jobs outlast the test.
	s.Kill()
	s.Flags = append(s.Flags, "--config", clitest.WriteTempFile(t, "storage: {job_edges_per_second: 1}\n"))
	s.Restart(t)
	s.Run("vertex unhide user:1000002")
	s.Run("vertex hide user:1000003")
	s.Run("vertex delete user:1000004")
	backups := t.TempDir()
	wantOutput(t, 0, "clean\n", "--addr", s.Addr, "check")
	wantOutput(t, 0, "clean\n", "--addr", s.Addr, "check", "--repair")
	wantOutput(t, 0, "note:1,views,,100,", "--addr", s.Addr, "export", "counters")
	s.Run("backup create " + backups)
	wantOutput(t, 0, "clean\n", "backup", "verify", backups)
	for _, state := range []string{"unhiding", "hiding", "deleting"} {
		wantOutput(t, 0, state, "--addr", s.Addr, "jobs")
	}

	// A backup includes hidden edges, and unfinished vertex jobs complete after it is restored.
	restored := clitest.StartProcess(t, "--await-init")
	restored.Restore(backups)
	restored.Run("vertex unhide user:1000001 --wait")
	clitest.Poll.Until(t, "the vertex jobs finish", func() bool {
		return !strings.Contains(restored.Run("jobs"), "user:")
	})
	for user, want := range []string{"200\n", "200\n", "0\n", "0\n"} {
		if got := restored.Run(fmt.Sprintf("edge count user:%d friend --linearizable", base+1+user)); got != want {
			t.Errorf("user %d has %q friends, want %q", base+1+user, got, want)
		}
	}
	wantOutput(t, 0, "clean\n", "--addr", restored.Addr, "check")
}
