package migrate_test

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// An application moves 256 MySQL tables of likes and a PostgreSQL table of votes to three nodes, by following
// docs/migration.md. Its requests race for the same edges, one percent of its second writes fail, it deletes notes
// with cascades, and the import is killed.
func TestMoveIn(t *testing.T) {
	t.Parallel()
	newStory(t, 2560, 16, 3).run(100)
}

// BenchmarkMoveIn reports the time of each step of TestMoveIn, with about LIANA_LIKES likes and 500 requests per
// second, on one node with four shards.
func BenchmarkMoveIn(b *testing.B) {
	likes, err := strconv.Atoi(cmp.Or(os.Getenv("LIANA_LIKES"), "20000000"))
	if err != nil || likes < 100_000 {
		b.Fatal("LIANA_LIKES: want a number of at least 100000")
	}

	// Every fifth action has two requests. Three nodes would leave a small machine little time for the migration.
	newStory(b, likes/notesPerUser, 128, 1).run(425)
}

const storySchema = `
vertices: [{name: user}, {name: note}]
edges:
  - {name: like, from: user, to: note}
  - {name: vote, from: user, to: note, labels: one}
`

// story is an operator who follows the guide.
type story struct {
	testing.TB
	app *movingApp
	env *cli.Env
	// guide is the text of the page, and dir the operator's working directory.
	guide, dir string
}

func newStory(t testing.TB, users, writers, nodes int) *story {
	guide, err := os.ReadFile("../../../../docs/migration.md")
	if err != nil {
		t.Fatal(err)
	}
	s := &story{TB: t, guide: string(guide), dir: t.TempDir()}

	model := &storyModel{
		users:   users,
		stride:  max(users/200, 50),
		changed: make(map[storyEdge]storyRow),
		deleted: make(map[int]bool),
	}
	postgres := startPostgres(t)
	s.app = &movingApp{t: t, likes: startLikeServers(t, 256), model: model, writers: make([]sync.Mutex, writers)}
	s.createLikes()
	s.createVotes(postgres)

	_, file, _ := strings.Cut(s.guide, "```yaml\n")
	file, _, _ = strings.Cut(file, "```")
	file = strings.NewReplacer("liana@db1", "app@"+s.app.likes.servers[0].Addr, "liana@db2",
		"app@"+s.app.likes.servers[1].Addr, "liana@db3", "app@"+postgres.addr, "Asia/Shanghai", "UTC").Replace(file)
	if err := os.WriteFile(filepath.Join(s.dir, "migration.yaml"), []byte(file), 0o644); err != nil {
		t.Fatal(err)
	}

	addrs := startStoryNodes(t, nodes)
	s.env = &cli.Env{Conn: cli.Conn{Addr: addrs, Timeout: time.Minute}, Console: cli.Console{Stderr: io.Discard}}
	t.Cleanup(func() { s.env.Conn.Close() })
	s.app.liana = s.env.Graph()
	return s
}

// startStoryNodes starts a cluster of one or three nodes, and returns their addresses.
func startStoryNodes(t testing.TB, n int) string {
	schema := testenv.WriteFile(t, "schema.yaml", storySchema)
	if n == 1 {
		node := clitest.StartProcess(t, "--schema", schema)
		node.WaitReady(t)
		return node.Addr
	}

	nodes := clitest.StartThreeNodes(t, "--schema", schema)
	return nodes[0].Addr + "," + nodes[1].Addr + "," + nodes[2].Addr
}

// createLikes fills the tables with the initial likes of the model. Each server has all notes.
func (s *story) createLikes() {
	m, likes := s.app.model, s.app.likes
	var group errgroup.Group
	for _, server := range likes.servers {
		server.DB.SetMaxOpenConns(32)
		server.DB.SetMaxIdleConns(32)
		server.Exec(s, "SET GLOBAL innodb_buffer_pool_size = "+fmt.Sprint(max(m.users*2000, 128<<20)),
			"SET GLOBAL innodb_redo_log_capacity = "+fmt.Sprint(max(m.users*1000, 32<<20)),
			`CREATE TABLE notes (id bigint PRIMARY KEY, like_count int NOT NULL DEFAULT 0,
				up_count int NOT NULL DEFAULT 0, updated_at datetime DEFAULT '2020-01-01' ON UPDATE CURRENT_TIMESTAMP)`,
			"INSERT INTO notes (id) VALUES "+numberRows(m.popularNote()+1),
			"CREATE TABLE numbers (n int PRIMARY KEY)",
			"INSERT INTO numbers VALUES "+numberRows(max(m.users/likes.tables+1, notesPerUser+1)))

		group.Go(func() error {
			for shard := range likes.tables {
				if owner, table := likes.shard(shard); owner == server {
					if err := s.fillShard(server.DB, table, shard); err != nil {
						return err
					}
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		s.Fatal(err)
	}
}

func (s *story) fillShard(db *sql.DB, table string, shard int) error {
	m := s.app.model
	err := execSQL(db, "CREATE TABLE "+table+` (user_id bigint, note_id bigint, created_at datetime NOT NULL,
		PRIMARY KEY (user_id, note_id), FOREIGN KEY (note_id) REFERENCES shop.notes (id) ON DELETE CASCADE)`)
	if err != nil {
		return err
	}
	return execSQL(db, fmt.Sprintf(`INSERT /*+ SET_VAR(foreign_key_checks = OFF) */ INTO %s
		SELECT u, note, FROM_UNIXTIME(1600000000 + u + note) FROM (
			SELECT u, LEAST(u %% %[2]d + n * %[2]d, %[3]d) note
			FROM (SELECT n * %[4]d + %[5]d u FROM numbers) users, numbers
			WHERE u < %[6]d AND n < %[7]d + (u %% 2 = 0)) likes ORDER BY u, note`,
		table, m.stride, m.popularNote(), s.app.likes.tables, shard, m.users, notesPerUser))
}

// numberRows returns the SQL rows (0) to (n-1).
func numberRows(n int) string {
	rows := make([]string, n)
	for i := range rows {
		rows[i] = fmt.Sprintf("(%d)", i)
	}
	return strings.Join(rows, ",")
}

func (s *story) createVotes(postgres *databaseServer) {
	m := s.app.model
	postgres.exec("root", "shop", "CREATE TABLE notes (id bigint PRIMARY KEY)",
		fmt.Sprintf("INSERT INTO notes SELECT generate_series(0, %d)", m.popularNote()),
		`CREATE TABLE votes (user_id bigint, note_id bigint, score int, created_at timestamptz,
			deleted_at timestamptz, PRIMARY KEY (user_id, note_id))`,
		fmt.Sprintf(`INSERT INTO votes SELECT u, note, 1, to_timestamp(1600000000 + u + note)
			FROM generate_series(0, %d, 20) u, generate_series(u %% %[2]d, %[3]d, %[2]d) note`,
			m.users-1, m.stride, m.popularNote()-1),
		"CREATE INDEX ON votes (note_id)",
		"ALTER TABLE votes ADD FOREIGN KEY (note_id) REFERENCES notes ON DELETE CASCADE",
		"CREATE ROLE app LOGIN PASSWORD $$"+clitest.SourcePassword+"$$", "GRANT SELECT ON votes TO app", "ANALYZE")

	db, err := postgres.open("root", "shop")
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)
	s.app.votes = db
}

// command returns a process for a command line of the guide. more is appended to it.
func (s *story) command(line string, more ...string) *exec.Cmd {
	s.Helper()
	if !strings.Contains(s.guide, "\nliana "+line+"\n") {
		s.Fatalf("the guide does not have the command %q", line)
	}

	command := exec.CommandContext(s.Context(), testenv.Binary(s, "liana"), append(strings.Fields(line), more...)...)
	command.Dir = s.dir
	command.Env = append(os.Environ(), "LIANA_ADDR="+s.env.Conn.Addr)
	return command
}

// try runs a command line of the guide, and returns its output.
func (s *story) try(line string, more ...string) (string, error) {
	s.Helper()
	out, err := s.command(line, more...).CombinedOutput()
	for text := range strings.Lines(string(out)) {
		if strings.HasPrefix(text, "read ") || strings.HasPrefix(text, "compared ") {
			s.Log("    " + strings.TrimSpace(text))
		}
	}
	return string(out), err
}

func (s *story) must(line string, more ...string) {
	s.Helper()
	if out, err := s.try(line, more...); err != nil {
		s.Fatalf("liana %s: %v\n%s", line, err, out)
	}
}

// step runs f and logs its time. It also makes sure that each kind of request occurs during the step.
func (s *story) step(name string, f func()) {
	s.Helper()
	a := s.app
	start := time.Now()
	requests, races := a.requests.Load(), a.races.Load()
	if mode := writeMode(a.mode.Load()); mode != lianaMode {
		if err := a.deleteNote(mode); err != nil {
			s.Fatal(err)
		}
	}

	f()
	elapsed := time.Since(start)
	s.Logf("%s: %.1f s, beside %.0f requests per second", name, elapsed.Seconds(),
		float64(a.requests.Load()-requests)/elapsed.Seconds())
	clitest.SlowPoll.Until(s, "requests have raced", func() bool { return a.races.Load() > races+10 })
}

// awaitFailedCopies waits until a few more second writes have failed.
func (s *story) awaitFailedCopies() {
	want := s.app.failedCopies.Load() + 3
	clitest.SlowPoll.Within(5*time.Minute).Until(s, "second writes have failed", func() bool {
		return s.app.failedCopies.Load() >= want
	})
}

const (
	storyImport = "migrate import migration.yaml likes --mode bulk"
	storyVotes  = "migrate import migration.yaml votes --mode bulk"
	storyRepair = "migrate verify migration.yaml --full --repair"
)

func (s *story) repair() {
	for attempt := 1; ; attempt++ {
		out, err := s.try(storyRepair, "--yes")
		if strings.Contains(out, "add --trust-source") { // The tables are small, and the application is busy.
			out, err = s.try(storyRepair, "--yes", "--trust-source")
		}
		if err == nil {
			return
		}

		// Each step deletes a note. The guide says to repeat a repair that has met such a deletion.
		exit, ok := errors.AsType[*exec.ExitError](err)
		metDeletion := ok && exit.ExitCode() == cli.ExitPartial && strings.Contains(out, "unhidden or deleted")
		if !metDeletion || attempt == 2 {
			s.Fatalf("the repair failed: %v\n%s", err, out)
		}
	}
}

func (s *story) run(actionsPerSecond int) {
	app := s.app
	stop := app.start(actionsPerSecond)

	s.step("dry run", func() { s.must("migrate import migration.yaml --dry-run") })
	s.step("import that is killed", s.killImport)
	s.step("import", func() { s.must(storyImport, "--yes") })
	s.step("import of the votes", func() { s.must(storyVotes, "--yes") })

	app.setMode(copyMode)
	s.step("repair in COPY", s.repair)
	s.awaitFailedCopies()

	app.setMode(bothMode)
	s.step("repair in BOTH", s.repair)
	s.awaitFailedCopies()

	s.step("finish", func() { s.must("migrate finish migration.yaml") })
	app.setMode(lianaMode)
	s.step("first sync of the counts", func() { s.syncCounts() })
	out, err := s.try(storyRepair, "--yes", "--trust-source")
	if err == nil || !strings.Contains(out, finishedMessage) {
		s.Errorf("a repair from the frozen tables ended with %v, want a refusal:\n%s", err, out)
	}

	stop()
	s.Logf("%d requests, %d races, %d deleted notes, %d failed second writes",
		app.requests.Load(), app.races.Load(), app.cascades.Load(), app.failedCopies.Load())
	clitest.SlowPoll.Until(s, "the deletions have finished", func() bool {
		jobs, err := app.liana.ListJobs(s.Context(), new(lianav1.ListJobsRequest))
		return err == nil && len(jobs.Vertices) == 0
	})
	s.syncCounts()
	s.checkModel()
}

// killImport starts the import, and kills it during its upload.
func (s *story) killImport() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.Fatal(err)
	}
	defer listener.Close()

	command := s.command(storyImport, "--yes", "--addr", listener.Addr().String())
	var log strings.Builder
	command.Stderr = &log
	if err := command.Start(); err != nil {
		s.Fatal(err)
	}

	// A proxy forwards only the start of the upload, so the import cannot finish before it is killed.
	node, _, _ := strings.Cut(s.env.Conn.Addr, ",")
	var proxy sync.WaitGroup
	defer proxy.Wait()
	forward := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", node)
		if err != nil {
			return
		}
		defer server.Close()

		proxy.Go(func() { _, _ = io.Copy(client, server) })
		if _, err := io.CopyN(server, client, int64(s.app.model.users)*100); err == nil {
			_ = command.Process.Kill()
		}
	}
	proxy.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			proxy.Go(func() { forward(client) })
		}
	})

	_ = command.Wait()
	_ = listener.Close()
	status := clitest.MustRun(s, "import", "status", "--addr", node)
	if command.ProcessState.Exited() || !strings.Contains(status, "staging") {
		s.Fatalf("the import was not killed during its upload:\n%s%s", &log, status)
	}
	s.Log("    " + strings.TrimSpace(status))
}

// syncCounts brings the count columns of the first server up to date.
func (s *story) syncCounts() {
	server := s.app.likes.servers[0]
	server.Exec(s, "GRANT UPDATE (like_count, up_count, updated_at) ON shop.notes TO app",
		"GRANT CREATE, SELECT, INSERT, UPDATE ON shop.liana_sync TO app")
	clitest.MustRun(s, "sync", "mysql", server.URL(), "--table", "notes", "--vertex-type", "note", "--until-caught-up",
		"--columns", "vertex_id=id,count:like:in=like_count,count:vote:in=up=up_count",
		"--addr", s.env.Conn.Addr)
}

// checkModel compares Liana's edges and the count columns with the model.
func (s *story) checkModel() {
	m := s.app.model
	var wantEdges int
	counts := make([][2]int, m.popularNote()+1)
	m.each(func(e storyEdge, row storyRow) {
		wantEdges++
		if e.edgeType == "like" {
			counts[e.note][0]++
		} else if row.direction == "up" {
			counts[e.note][1]++
		}
	})

	reader := export.Reader{Admin: s.env.Admin(), Console: s.env.Console}
	gotEdges, err := reader.Edges(s.Context(), "", export.OmitHidden, func(got *lianav1.Edge) error {
		e := storyEdge{edgeType: got.GetType()}
		e.user, _ = strconv.Atoi(got.GetSrc().GetId())
		e.note, _ = strconv.Atoi(got.GetDst().GetId())
		if want := m.get(e); rowOf(got) != want {
			return fmt.Errorf("%v is %v in Liana, want %v", e, rowOf(got), want)
		}
		return nil
	})
	if err != nil || int(gotEdges) != wantEdges {
		s.Errorf("Liana has %d edges, want %d; the error is %v", gotEdges, wantEdges, err)
	}

	want := make(map[string]bool)
	for note, n := range counts {
		if !m.isDeleted(note) {
			want[fmt.Sprint(note, " ", n[0], " ", n[1], " 2020-01-01 00:00:00")] = true
		}
	}
	missing := maps.Clone(want)
	for _, row := range clitest.SelectLines(s, s.app.likes.servers[0].DB,
		"SELECT CONCAT_WS(' ', id, like_count, up_count, updated_at) FROM notes") {
		if !want[row] {
			s.Fatalf("the model does not have the note %q", row)
		}
		delete(missing, row)
	}
	if len(missing) > 0 {
		s.Errorf("%d notes are missing", len(missing))
	}
	s.Logf("Liana's %d edges and the counts of %d notes equal the model", gotEdges, len(want))
}
