package migrate_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	"github.com/lianadb/liana/server/testenv/mysqltest"
)

const (
	likeShards  = 16
	likePattern = "part_*.likes_[0-9]*"
)

const migrationSchema = `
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

// exportedEdges maps "SRC>TYPE:DST" to the time in seconds, the properties and the labels of each edge.
func exportedEdges(t testing.TB, addr, edgeType string, flags ...string) map[string]string {
	t.Helper()
	edges := map[string]string{}
	export := []string{"export", "edges", "--edge-type", edgeType, "--file-format", "jsonl", "--addr", addr}
	for line := range strings.Lines(clitest.MustRun(t, append(export, flags...)...)) {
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

// shardedLikes is a table of likes that is sharded by user. Each of two servers has two databases with a quarter
// of the tables each. Both servers use the same names, so a name alone does not identify a shard.
type shardedLikes struct {
	servers []*mysqltest.Server
	tables  int
}

// startLikeServers starts the servers, but creates no tables.
func startLikeServers(t testing.TB, tables int) *shardedLikes {
	s := &shardedLikes{tables: tables}
	for range 2 {
		db := mysqltest.Start(t)
		db.Exec(t, "CREATE DATABASE part_0", "CREATE DATABASE part_1", "GRANT SELECT ON `part%`.* TO app")
		s.servers = append(s.servers, db)
	}
	return s
}

func startShardedLikes(t testing.TB, tables int) *shardedLikes {
	s := startLikeServers(t, tables)
	s.execAll(t, `CREATE TABLE %s (user_id bigint, note_id bigint, created_at datetime, device varchar(20),
		PRIMARY KEY (user_id, note_id))`)
	return s
}

// shard returns the server and the table of a user.
func (s *shardedLikes) shard(user int) (*mysqltest.Server, string) {
	n := s.tables / 4
	return s.servers[user/n/2%2], fmt.Sprintf("part_%d.likes_%d", user/n%2, user%n)
}

// exec runs a statement in which %s is the table of a user.
func (s *shardedLikes) exec(t testing.TB, user int, statement string) {
	t.Helper()
	db, table := s.shard(user)
	db.Exec(t, fmt.Sprintf(statement, table))
}

func (s *shardedLikes) execAll(t testing.TB, statement string) {
	t.Helper()
	for shard := range s.tables {
		s.exec(t, shard, statement)
	}
}

// source returns the keys that select all shards.
func (s *shardedLikes) source() settings {
	return edgeSettings("like").with(settings{
		"urls":           []string{s.servers[0].URL(), s.servers[1].URL()},
		"table":          likePattern,
		"tables":         s.tables,
		"columns":        "src=user_id,dst=note_id,time=created_at",
		"time_zone":      "+00:00",
		"ignore_columns": "device",
		"default_time":   "1970-01-02",
	})
}

// shardTest has a node, and shards in which each user likes note 1.
type shardTest struct {
	*testing.T
	*shardedLikes
	addr  string
	likes []string // the model, as "USER>NOTE"
}

func newShardTest(t *testing.T, shards *shardedLikes) *shardTest {
	s := &shardTest{T: t, shardedLikes: shards, addr: clitest.StartWithSchema(t, migrationSchema)}
	s.execAll(t, "DELETE FROM %s")
	for user := range 5 * likeShards {
		s.insert(user, user)
		s.likes = append(s.likes, fmt.Sprint(user, ">1"))
	}
	return s
}

func (s *shardTest) insert(shard, user int) {
	s.exec(s.T, shard, fmt.Sprintf("INSERT INTO %%s (user_id, note_id) VALUES (%d, 1)", user))
}

func (s *shardTest) verifyArgs(source settings, flags ...string) []string {
	return migrateArgs(s, "verify", source, s.addr, flags...)
}

// run runs a command line that starts with "migrate" and a step. It adds the migration file.
func (s *shardTest) run(command string, source settings) clitest.Result {
	words := strings.Fields(command)
	return clitest.Run(migrateArgs(s, words[1], source, s.addr, words[2:]...)...)
}

func (s *shardTest) load() {
	s.run("migrate import --mode bulk --yes --progress-file "+filepath.Join(s.TempDir(), "progress"), s.source()).
		Expect(s.T, 0, "reading 8 tables of")
	s.check()
}

func (s *shardTest) repair(source settings, flags ...string) clitest.Result {
	return clitest.Run(append(s.verifyArgs(source, "--full", "--repair", "--save-dir", s.TempDir()), flags...)...)
}

func (s *shardTest) check() {
	s.Helper()
	wantEdges(s.T, s.addr, "like", slices.Clone(s.likes))
}

func TestShardedSource(t *testing.T) {
	t.Parallel()
	shards := startShardedLikes(t, likeShards)
	for name, test := range map[string]func(*shardTest){
		"resume":             (*shardTest).testResume,
		"missing shards":     (*shardTest).testMissingShards,
		"moved rows":         (*shardTest).testMovedRows,
		"move during lookup": (*shardTest).testMoveDuringLookup,
		"replica":            (*shardTest).testReplica,
		"random moves":       (*shardTest).testRandomMoves,
		"table of a row":     (*shardTest).testRecheckAsksItsTable,
		"invisible table":    (*shardTest).testInvisibleTable,
	} {
		t.Run(name, func(t *testing.T) { test(newShardTest(t, shards)) })
	}
}

func (s *shardTest) testResume() {
	s.exec(s.T, 5, "INSERT INTO %s (user_id, note_id) VALUES (37, -1)")
	command := "migrate import --batch 3 --progress-file " + filepath.Join(s.TempDir(), "progress")
	s.run(command, s.source()).Expect(s.T, 1, "-1")
	s.exec(s.T, 5, "DELETE FROM %s WHERE note_id = -1")
	first, second := s.servers[0].URL(), s.servers[1].URL()
	swapped := s.source().with(settings{"urls": []string{second, first}})
	s.run(command, swapped).Prints(s.T, 0, "read 80 = created 80 + existing 0")
	s.check()
	s.run("migrate verify --samples 40", s.source()).Prints(s.T, 0, "no differences")
	s.run(command, s.source().with(settings{"table": "likes_*"})).Expect(s.T, 1, "matches no table")
	s.run(command, s.source().with(settings{"urls": []string{first, second, first}})).
		Expect(s.T, clitest.ExitUsage, "given twice")
}

// The limit of a repair is the last defense, if the number of tables is wrong too.
func (s *shardTest) testMissingShards() {
	s.load()
	s.repair(s.source().with(settings{"urls": s.servers[1].URL()})).
		Expect(s.T, clitest.ExitNotChecked, "tables: want 16, but", "matches 8 tables")
	s.repair(s.source().without("tables")).Expect(s.T, clitest.ExitNotChecked, "can read 16", "tables: 16")
	s.repair(s.source().with(settings{"table": "part_*.likes_[0-2]", "tables": 12})).
		Expect(s.T, clitest.ExitNotChecked, "delete 20 of", "--trust-source")
	s.check()
}

// One table becomes invisible. It has so few rows that no limit of a repair would notice.
func (s *shardTest) testInvisibleTable() {
	s.load()
	hide := func() { s.servers[1].Exec(s, "RENAME TABLE part_1.likes_3 TO part_1.hidden") }
	show := func() { s.servers[1].Exec(s, "RENAME TABLE part_1.hidden TO part_1.likes_3") }

	clitest.MustRun(s, "edge", "add", "user:0", "like", "note:2", "--addr", s.addr)
	_, err := verifyWithHook(s, s.verifyArgs(s.source().with(settings{"sharded_by": "user_id"}), "--repair"), hide)
	defer show()
	if err == nil || !strings.Contains(err.Error(), "part_1.likes_3 is gone") {
		s.Errorf("got the error %v from a repair that lost a table, want its name", err)
	}
	clitest.MustRun(s, "edge", "delete", "user:0", "like", "note:2", "--addr", s.addr)

	const missing = "matches 15 tables"
	s.run("migrate import --dry-run", s.source()).Expect(s.T, 1, missing)
	s.run("migrate verify", s.source()).Expect(s.T, clitest.ExitNotChecked, missing)
	s.repair(s.source(), "--trust-source").Expect(s.T, clitest.ExitNotChecked, missing)
	s.check()

	s.repair(s.source().with(settings{"tables": 15})).Prints(s.T, 0, "5 repaired")
}

func (s *shardTest) testMovedRows() {
	s.load()
	s.insert(15, 2)
	for _, user := range []int{0, 2} {
		s.exec(s.T, user, "DELETE FROM %s WHERE user_id = "+fmt.Sprint(user))
	}
	s.likes = s.likes[1:]
	s.repair(s.source()).Prints(s.T, 0, "1 repaired")
	s.check()

	// The row moves to a table that the command does not know.
	defer s.servers[1].Exec(s, "DROP TABLE IF EXISTS part_0.likes_4")
	s.exec(s.T, 3, "DELETE FROM %s WHERE user_id = 3")
	_, err := verifyWithHook(s, s.verifyArgs(s.source(), "--repair"), func() {
		s.servers[1].Exec(s, "CREATE TABLE part_0.likes_4 LIKE part_0.likes_0",
			"INSERT INTO part_0.likes_4 (user_id, note_id) VALUES (3, 1)")
	})
	if err == nil || !strings.Contains(err.Error(), "part_0.likes_4 is new") {
		s.Errorf("got the error %v from a repair that gained a table, want its name", err)
	}
	s.repair(s.source().with(settings{"tables": 17})).Expect(s.T, 0, "reading 9 tables")
	s.check()
}

// A lock holds the lookup between two tables, while the row moves to the table that has been read.
func (s *shardTest) testMoveDuringLookup() {
	must := func(err error) {
		s.Helper()
		if err != nil {
			s.Fatal(err)
		}
	}
	ctx, server := s.Context(), s.servers[0]
	address, err := url.Parse(server.URL())
	must(err)
	db, err := sqltable.Open(ctx, address, mysqltest.Password, nil, s.Logf)
	must(err)
	defer db.Close()
	set, err := sqltable.OpenSet(ctx, []*sqltable.Database{db},
		sqltable.Selection{Table: likePattern, Columns: []sqltable.Column{{Name: "user_id"}}})
	must(err)
	conn, err := server.DB.Conn(ctx)
	must(err)
	defer conn.Close()
	exec := func(statement string) {
		_, err := conn.ExecContext(ctx, statement)
		must(err)
	}
	var lookup sync.WaitGroup
	defer lookup.Wait()
	exec("LOCK TABLES part_0.likes_1 WRITE")
	defer exec("UNLOCK TABLES")
	lookup.Go(func() {
		lookups := []sqltable.Lookup{{Filter: sqltable.Filter{0: "1"}}}
		for absent := 1001; absent < 2000; absent++ { // These give each table a statement of its own.
			lookups = append(lookups, sqltable.Lookup{Filter: sqltable.Filter{0: fmt.Sprint(absent)}})
		}
		rows, err := set.Find(ctx, lookups)
		if len(rows) != 1 || err != nil {
			s.Errorf("got rows %v and error %v, want the moved row", rows, err)
		}
	})
	clitest.Poll.Until(s, "the lookup waits for the lock", func() bool {
		const waiting = "SELECT 1 FROM information_schema.processlist WHERE state LIKE '%metadata lock'"
		return server.DB.QueryRow(waiting).Scan(new(int)) == nil
	})
	s.insert(7, 1) // The first pass starts with the last table.
	exec("DELETE FROM part_0.likes_1 WHERE user_id = 1")
}

// A server becomes a replica that is stopped, is writable, and lacks a row.
func (s *shardTest) testReplica() {
	s.load()
	defer s.servers[0].Exec(s, "RESET REPLICA ALL")
	s.exec(s.T, 0, "DELETE FROM %s WHERE user_id = 0")
	_, err := verifyWithHook(s, s.verifyArgs(s.source(), "--repair"), func() {
		s.servers[0].Exec(s, "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")
	})
	if err == nil || !strings.Contains(err.Error(), "is a replica") {
		s.Errorf("got the error %v from a repair whose server became a replica, want a refusal", err)
	}

	s.repair(s.source()).Expect(s.T, clitest.ExitNotChecked, s.servers[0].Addr, "is a replica")
	s.servers[0].Exec(s, "REVOKE REPLICATION CLIENT ON *.* FROM app")
	defer s.servers[0].Exec(s, "GRANT REPLICATION CLIENT ON *.* TO app")
	s.repair(s.source()).Expect(s.T, clitest.ExitNotChecked, "needs GRANT REPLICATION CLIENT")
	s.check()
	s.repair(s.source().with(settings{"assume_primary": true})).Prints(s.T, 0, "1 repaired")
}

func TestRepairRefusesReplicas(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, db *databaseServer, account string, demote func()) {
		db.exec("root", "shop", "CREATE TABLE likes_0 (u int PRIMARY KEY, n int)",
			"CREATE TABLE likes_1 (u int PRIMARY KEY, n int)", "INSERT INTO likes_1 VALUES (1, 1)")
		source := settings{"urls": db.url(account, "shop"), "table": "likes_*", "tables": 2, "columns": "src=u,dst=n"}
		args := tableArgs(db, "verify", clitest.StartWithSchema(t, migrationSchema), source,
			"--full", "--repair", "--dry-run")
		clitest.Run(args...).Prints(t, clitest.ExitFaults, "would add 1")
		demote()
		clitest.Run(args...).Expect(t, clitest.ExitNotChecked, "is a replica")
	}
	t.Run("MariaDB", func(t *testing.T) {
		db := startMariaDB(t)
		check(t, db, "app", func() { db.exec("root", "", "CHANGE MASTER 'named' TO MASTER_HOST = '127.0.0.1'") })
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		db := startPostgres(t)
		check(t, db, "root", func() {
			db.exec("root", "shop", "COPY (SELECT) TO PROGRAM 'touch standby.signal'", "CHECKPOINT")
			db.stop()
			db.start()
		})
	})
	t.Run("PostgreSQL subscriber", func(t *testing.T) {
		db := startPostgres(t)
		check(t, db, "root", func() {
			publisher := url.URL{
				Scheme: "postgres", User: url.UserPassword("root", clitest.SourcePassword), Host: db.addr, Path: "shop",
			}
			db.exec("root", "shop", "CREATE PUBLICATION p FOR TABLE likes_1",
				"CREATE SUBSCRIPTION s CONNECTION $$"+publisher.String()+"$$ PUBLICATION p "+
					"WITH (enabled = false, create_slot = false)")
		})
	})
	t.Run("Redis", func(t *testing.T) {
		s := clitest.StartRedis(t)
		s.Run("SADD likes:1 1", "REPLICAOF 127.0.0.1 1")
		_, addr := clitest.StartFake(t)
		redisCommand(t, s, addr)("verify", settings{"set": "likes:{user}=user:like:note"}, "--full --repair").
			Expect(t, clitest.ExitNotChecked, "is a replica")
	})
}
