package migrate_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/migrationfile"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/verify"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// recheckHook calls a function before each lookup in Liana.
type recheckHook struct {
	lianav1.GraphClient
	before func()
}

func (h recheckHook) HasEdges(
	ctx context.Context, req *lianav1.HasEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.HasEdgesResponse, error) {
	h.before()
	return h.GraphClient.HasEdges(ctx, req, opts...)
}

// verifyWithHook runs a command line of "liana migrate verify" with --full. It calls afterScan when both
// sides have been read, before the first recheck.
func verifyWithHook(t testing.TB, args []string, afterScan func()) (verify.Report, error) {
	t.Helper()
	return verifyWithReadHook(t, args, sync.OnceFunc(afterScan))
}

// verifyWithReadHook is like verifyWithHook, but calls beforeRead before each lookup in Liana.
func verifyWithReadHook(t testing.TB, args []string, beforeRead func()) (verify.Report, error) {
	t.Helper()
	env := &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Timeout: time.Minute}}
	defer env.Conn.Close()

	var opts verify.Options
	cmd := new(cobra.Command)
	migrate.AddVerifyFlags(&opts, cmd, env)
	cmd.Flags().StringVar(&env.Conn.Addr, "addr", "", "")
	if err := cmd.ParseFlags(append(slices.Clone(args), "--full")); err != nil {
		t.Fatal(err)
	}
	source := openSource(t, args[2])

	target := datasource.NewTarget(env)
	target.Graph = recheckHook{target.Graph, beforeRead}
	return verify.Run(t.Context(), source, target, opts, env.Console)
}

// lock makes every query of a user's table wait, until the returned function is called.
func (s *shardTest) lock(user int) (unlock func()) {
	db, table := s.shard(user)
	conn, err := db.DB.Conn(s.Context())
	if err == nil {
		_, err = conn.ExecContext(s.Context(), "LOCK TABLES "+table+" WRITE")
	}
	if err != nil {
		s.Fatal(err)
	}

	unlock = sync.OnceFunc(func() {
		_, err := conn.ExecContext(context.Background(), "UNLOCK TABLES")
		if err := errors.Join(err, conn.Close()); err != nil {
			s.Error(err)
		}
	})
	s.Cleanup(unlock)
	return unlock
}

// A recheck that asked every table would wait for the locked one.
func (s *shardTest) testRecheckAsksItsTable() {
	s.load()
	repair := func(want uint64, source settings, afterScan func()) {
		s.Helper()
		unlock := func() {}
		args := s.verifyArgs(source, "--repair", "--save-dir", s.TempDir())
		report, err := verifyWithHook(s, args, func() {
			afterScan()
			unlock = s.lock(7)
		})
		unlock()
		if err != nil || report.Repaired != want || report.DifferenceCount != 0 {
			s.Fatalf("got %+v and the error %v, want %d repairs", report, err, want)
		}
		s.check()
	}
	edge := func(command string) { clitest.MustRun(s, strings.Fields("edge "+command+" --addr "+s.addr)...) }

	edge("delete user:2 like note:1")
	edge("add user:200 like note:1")
	repair(1, s.source(), func() { edge("delete user:200 like note:1") })

	byUser := s.source().with(settings{"sharded_by": "user_id"})

	// One edge precedes the only row of its user, and one follows it.
	edge("add user:3 like note:0")
	edge("add user:3 like note:2")
	repair(2, byUser, func() {})

	// The table of the other row must be the one that is asked.
	edge("add user:3 like note:0")
	s.likes = append(s.likes, "3>0")
	repair(0, byUser, func() { s.exec(s.T, 3, "INSERT INTO %s (user_id, note_id) VALUES (3, 0)") })

	// The scan has no row of these users, so nothing names their table. One of them gets a row before the recheck.
	edge("add user:300 like note:1")
	edge("add user:301 like note:1")
	s.likes = append(s.likes, "300>1")
	args := s.verifyArgs(byUser, "--repair", "--save-dir", s.TempDir())
	if _, err := verifyWithHook(s, args, func() { s.insert(300, 300) }); err != nil {
		s.Error(err)
	}
	s.check()

	// A difference that ends during the rechecks does not count, whichever side changes. The first read of Liana
	// precedes them.
	edge("add user:302 like note:1")
	edge("add user:303 like note:1")
	s.likes = append(s.likes, "302>1")
	reads := 0
	report, err := verifyWithReadHook(s, s.verifyArgs(byUser), func() {
		if reads++; reads == 3 {
			s.insert(302, 302)
			edge("delete user:303 like note:1")
		}
	})
	if err != nil || report.DifferenceCount != 0 || report.Resolved != 2 {
		s.Errorf("got %+v and the error %v, want two resolved differences", report, err)
	}

	s.repair(s.source().with(settings{"sharded_by": "note_id"})).
		Expect(s.T, clitest.ExitNotChecked, "several tables have rows")
	s.repair(s.source().with(settings{"sharded_by": "created_at"})).Expect(s.T, clitest.ExitUsage, "the role src, dst")
}

// Rows are copied, changed and deleted in random tables. Of the rows of an edge, the one in the first table wins.
func (s *shardTest) testRandomMoves() {
	seed := rand.Uint64()
	s.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))

	// MySQL refuses a union of columns with these two collations.
	s.exec(s.T, 1, "ALTER TABLE %s MODIFY device varchar(20) COLLATE utf8mb4_general_ci")
	s.exec(s.T, 2, "ALTER TABLE %s MODIFY device varchar(20) COLLATE utf8mb4_unicode_ci")
	shards := []int{0, 1, 2, 8, 9}
	if s.servers[1].URL() < s.servers[0].URL() {
		shards = []int{8, 9, 0, 1, 2}
	}

	s.execAll(s.T, "DELETE FROM %s")
	s.insert(15, 15)
	source := s.source().with(settings{"columns": "src=user_id,dst=note_id,time=created_at,prop:device=device"})

	const users = 12
	var devices [users]map[int]string // by index into shards
	for user := range devices {
		devices[user] = map[int]string{}
	}
	for round := range 8 {
		want := map[string]string{"15>note:1": "86400 map[] []"}
		for user, rows := range devices {
			at := rng.IntN(len(shards))
			statement := "DELETE FROM %s WHERE user_id = " + fmt.Sprint(user)
			if len(rows) > 0 && rng.IntN(2) == 0 {
				at = slices.Sorted(maps.Keys(rows))[rng.IntN(len(rows))]
				delete(rows, at)
			} else {
				rows[at] = fmt.Sprint("phone", rng.IntN(round+1))
				statement = fmt.Sprintf("REPLACE INTO %%s VALUES (%d, 1, NULL, '%s')", user, rows[at])
			}
			s.exec(s.T, shards[at], statement)

			if len(rows) > 0 {
				first := slices.Min(slices.Collect(maps.Keys(rows)))
				want[fmt.Sprint(user, ">note:1")] = fmt.Sprintf("86400 map[device:%s] []", rows[first])
			}
		}

		s.repair(source, "--trust-source").Expect(s.T, 0)
		if got := exportedEdges(s, s.addr, "like"); !maps.Equal(got, want) {
			s.Fatalf("round %d: got the edges %v, want %v", round, got, want)
		}
	}
}

// PostgreSQL numbers the arguments of a statement, across the lookups in all tables.
func TestLookupsInPostgresShards(t *testing.T) {
	t.Parallel()
	db, addr := startPostgres(t), clitest.StartWithSchema(t, migrationSchema)
	for i := range 3 {
		db.exec("root", "shop", fmt.Sprintf(`CREATE TABLE likes_%d (u text, n int, PRIMARY KEY (u, n));
			INSERT INTO likes_%[1]d SELECT u, n FROM generate_series(1, 250) u, generate_series(%[1]d, 5, 3) n`, i))
	}
	source := settings{"table": "likes_*", "tables": 3, "columns": "src=u,dst=n", "sharded_by": "n"}
	repair := tableArgs(db, "verify", addr, source, "--full", "--repair", "--save-dir", t.TempDir())
	clitest.Run(repair...).Prints(t, 0, "1500 repaired, 0 left")

	db.exec("root", "shop", "DELETE FROM likes_1 WHERE u IN ('1', '9')")
	clitest.MustRun(t, "edge", "add", "user:1", "like", "note:77", "--addr", addr)
	clitest.Run(repair...).Prints(t, 0, "5 repaired, 0 left")
}

// openSource opens the first source of a migration file until the test ends.
func openSource(t testing.TB, file string) datasource.LiveSource {
	t.Helper()
	sources, err := migrationfile.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	source, err := sources[0].Open(t.Context(), func(string, ...any) {})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = source.Close() })
	return source
}
