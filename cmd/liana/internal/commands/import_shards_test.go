package commands

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/debeziumtest"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

const (
	likeShards  = 16
	likePattern = "part_*.likes_[0-9]*"
)

// shardedLikes is a table of likes that is sharded by user. Each of two servers has two databases with a quarter
// of the tables each. Both servers use the same names, so a name alone does not identify a shard.
type shardedLikes struct {
	servers []*debeziumtest.MySQL
	tables  int
}

func startShardedLikes(t testing.TB, tables int) *shardedLikes {
	s := &shardedLikes{tables: tables}
	for range 2 {
		db := debeziumtest.StartMySQL(t)
		db.Exec(t, "CREATE DATABASE part_0", "CREATE DATABASE part_1", "GRANT SELECT ON `part%`.* TO app")
		s.servers = append(s.servers, db)
	}
	s.execAll(t, `CREATE TABLE %s (user_id bigint, note_id bigint, created_at datetime, device varchar(20),
		PRIMARY KEY (user_id, note_id))`)
	return s
}

// shard returns the server and the table of a user.
func (s *shardedLikes) shard(user int) (*debeziumtest.MySQL, string) {
	n := s.tables / 4
	return s.servers[user/n/2%2], fmt.Sprintf("part_%d.likes_%d", user/n%2, user%n)
}

// allowCutover does what the guide asks for before a cutover.
func (s *shardedLikes) allowCutover(t testing.TB) {
	for _, db := range s.servers {
		db.Exec(t, "CREATE TABLE liana_markers (liana_marker VARCHAR(64) PRIMARY KEY)",
			"GRANT INSERT ON liana_markers TO app", "GRANT LOCK TABLES ON `part%`.* TO app")
	}
}

// migrationFile returns a file that describes the tables and their topic.
func (s *shardedLikes) migrationFile(t testing.TB, broker *kafkatest.Broker, topic string) string {
	return testenv.WriteFile(t, "migration.yaml", fmt.Sprintf(`urls: [%s, %s]
brokers: %s
sources:
  likes:
    table: %s
    sharded_by: user_id
    columns: src=user_id,dst=note_id,time=created_at,prop:device=device
    edge_type: like
    from: user
    to: note
    topic: %s
`, s.servers[0].URL(), s.servers[1].URL(), broker.Addr, likePattern, topic))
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

// args returns the arguments that select all shards.
func (s *shardedLikes) args() []string {
	return []string{s.servers[0].URL(), s.servers[1].URL(), "--table", likePattern}
}

// capture starts a connector for each server, and returns their topic.
func (s *shardedLikes) capture(t testing.TB, broker *kafkatest.Broker, properties ...string) string {
	sources := []debeziumtest.Source{s.servers[0].Source, s.servers[1].Source}
	const tables = "(part_[0-9]+[.]likes_[0-9]+|shop[.]liana_markers)"
	return debeziumtest.CaptureShards(t, broker.Addr, sources, tables, properties...)
}

// shardTest has a node, and shards in which each user likes note 1. It publishes the events itself.
type shardTest struct {
	*testing.T
	*shardedLikes
	broker      *kafkatest.Broker
	client      *kgo.Client
	addr, topic string
	likes       []string // the model, as "USER>NOTE"
}

func newShardTest(t *testing.T, shards *shardedLikes) *shardTest {
	s := &shardTest{
		T: t, shardedLikes: shards, broker: kafkatest.Shared(t), addr: startWithSchema(t, followSchema),
		topic: rand.Text(),
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(s.broker.Addr), kgo.DefaultProduceTopic(s.topic))
	if err != nil {
		t.Fatal(err)
	}
	s.client = client
	t.Cleanup(client.Close)
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, nil, s.topic); err != nil {
		t.Fatal(err)
	}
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

func (s *shardTest) flags(source []string) []string {
	return slices.Concat(source, strings.Fields("--edge-type like --from user --to note "+
		"--columns src=user_id,dst=note_id,time=created_at --addr "+s.addr))
}

func (s *shardTest) run(command string, source []string) result {
	return liana(append(strings.Fields(command), s.flags(source)...)...)
}

func (s *shardTest) load() {
	s.run("import mysql --mode bulk --progress-file "+filepath.Join(s.TempDir(), "progress"), s.args()).
		expect(s.T, 0, "reading 8 tables of")
	s.check()
}

func (s *shardTest) repair(source []string) result {
	return s.run("verify mysql --full --repair --save-dir "+s.TempDir(), source)
}

// follow returns the arguments of a follower that reads the topic from its start.
func (s *shardTest) follow(source []string) []string {
	return followArgs(s.broker, s.topic, s.flags(source), "--group", rand.Text(),
		"--recheck-after", "0s", "--status-interval", "50ms")
}

// publish sends an event for the like of a user, from the user's shard.
func (s *shardTest) publish(op string, user int) { s.publishFrom(user, op, user) }

func (s *shardTest) publishFrom(shard int, op string, user int) {
	db, name := s.shard(shard)
	database, table, _ := strings.Cut(name, ".")
	_, serverID, _ := strings.Cut(db.Source.Addr, ":")
	image := "after"
	switch op {
	case "r":
		serverID = "0"
	case "d":
		image = "before"
	}
	value := fmt.Sprintf(`{"op": %q, %q: {"user_id": %d, "note_id": 1},
		"source": {"db": %q, "table": %q, "server_id": %s}}`, op, image, user, database, table, serverID)
	if err := s.client.ProduceSync(s.Context(), kgo.StringRecord(value)).FirstErr(); err != nil {
		s.Fatal(err)
	}
}

func (s *shardTest) check() {
	s.Helper()
	wantEdges(s.T, s.addr, "like", slices.Clone(s.likes))
}

// wantStop checks that a running follower stops, and deletes nothing, after a change that publishes an event.
func (s *shardTest) wantStop(reason string, change func()) {
	s.Helper()
	s.publish("u", 1)
	follower := startFollower(s, s.follow(s.args())...)
	poll.Until(s, "the follower has started", func() bool { return follower.status().Events > 0 })
	change()
	code := follower.wait()
	if code != 1 || !strings.Contains(testenv.LogTail(follower.stderr), reason) {
		s.Errorf("got exit code %d, want 1 and %q", code, reason)
	}
	s.check()
}

func TestShardedSource(t *testing.T) {
	t.Parallel()
	shards := startShardedLikes(t, likeShards)
	for name, test := range map[string]func(*shardTest){
		"resume": (*shardTest).testResume, "missing shards": (*shardTest).testMissingShards,
		"moved rows": (*shardTest).testMovedRows, "move during lookup": (*shardTest).testMoveDuringLookup,
		"replica": (*shardTest).testReplica, "random moves": (*shardTest).testRandomMoves,
		"open transaction":  (*shardTest).testOpenTransaction,
		"table of an event": (*shardTest).testEventAsksItsTable, "table of a row": (*shardTest).testRecheckAsksItsTable,
		"invisible table": (*shardTest).testInvisibleTable, "partial imports": (*shardTest).testPartialImports,
	} {
		t.Run(name, func(t *testing.T) { test(newShardTest(t, shards)) })
	}
}

func (s *shardTest) testResume() {
	s.exec(s.T, 5, "INSERT INTO %s (user_id, note_id) VALUES (37, -1)")
	command := "import mysql --batch 3 --progress-file " + filepath.Join(s.TempDir(), "progress")
	s.run(command, s.args()).expect(s.T, 1, "-1")
	s.exec(s.T, 5, "DELETE FROM %s WHERE note_id = -1")
	swapped := s.args()
	slices.Reverse(swapped[:2])
	s.run(command, swapped).prints(s.T, 0, "read 80 = created 80 + existing 0")
	s.check()
	s.run("verify mysql --samples 40", s.args()).prints(s.T, 0, "no differences")
	s.run(command, append(s.args(), "--table", "likes_*")).expect(s.T, 1, "matches no table")
	s.run(command, append(s.args(), s.servers[0].URL())).expect(s.T, exitUsage, "given twice")
}

// The cluster has no record of the tables, as after the import of a file.
func (s *shardTest) testMissingShards() {
	s.load()
	forget := func() { mustRun(s, "import", "retire", "like", "*", "--yes", "--addr", s.addr) }
	forget()
	oneServer := s.args()[1:]
	oneDatabase := append(s.args(), "--table", "part_1.likes_*")
	s.publish("r", 0) // A snapshot does not identify its server.
	s.publish("u", 1)
	catchUp(s.follow(oneServer)).expect(s.T, 1, "offset 1", "on another server")
	forget()
	catchUp(s.follow(oneDatabase)).expect(s.T, 1, "offset 0", "part_0.likes_0", "not part of the source")
	forget()
	s.repair(append(s.args(), "--table", "part_*.likes_[0-2]")).
		expect(s.T, exitNotChecked, "delete 20 of", "--trust-source")
	s.check()
}

func (s *shardTest) testMovedRows() {
	s.load()
	s.insert(15, 2)
	for _, user := range []int{0, 2} {
		s.exec(s.T, user, "DELETE FROM %s WHERE user_id = "+fmt.Sprint(user))
		s.publish("d", user)
	}
	s.likes = s.likes[1:]
	catchUp(s.follow(s.args())).expect(s.T, 0)
	s.check()

	defer s.servers[1].Exec(s, "DROP TABLE IF EXISTS part_0.likes_4")
	s.wantStop("have changed", func() {
		s.servers[1].Exec(s, "CREATE TABLE part_0.likes_4 LIKE part_0.likes_0",
			"INSERT INTO part_0.likes_4 (user_id, note_id) VALUES (3, 1)")
		s.exec(s.T, 3, "DELETE FROM %s WHERE user_id = 3")
		s.publish("d", 3)
	})
	catchUp(s.follow(s.args())).expect(s.T, 0, "reading 9 tables")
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
	db, err := sqltable.Open(ctx, address, debeziumtest.Password, "", s.Logf)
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
	poll.Until(s, "the lookup waits for the lock", func() bool {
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
	s.wantStop("is a replica", func() {
		s.servers[0].Exec(s, "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")
		s.exec(s.T, 0, "DELETE FROM %s WHERE user_id = 0")
		s.publish("u", 0)
	})
	catchUp(s.follow(s.args())).expect(s.T, 1, "is a replica")
	s.run("cutover mysql", s.args()).expect(s.T, 1, "is a replica")
	s.repair(s.args()).expect(s.T, exitNotChecked, s.servers[0].Source.Addr, "is a replica")
	s.servers[0].Exec(s, "REVOKE REPLICATION CLIENT ON *.* FROM app")
	defer s.servers[0].Exec(s, "GRANT REPLICATION CLIENT ON *.* TO app")
	s.repair(s.args()).expect(s.T, exitNotChecked, "needs GRANT REPLICATION CLIENT")
	s.check()
	s.repair(append(s.args(), "--assume-primary")).prints(s.T, 0, "1 repaired")
}

func TestRepairRefusesReplicas(t *testing.T) {
	t.Parallel()
	const flags = " --table likes_* --columns src=u,dst=n --edge-type like --from user --to note" +
		" --full --repair --dry-run"
	check := func(t *testing.T, db *databaseServer, account string, demote func()) {
		db.exec("root", "shop", "CREATE TABLE likes_0 (u int PRIMARY KEY, n int)",
			"CREATE TABLE likes_1 (u int PRIMARY KEY, n int)", "INSERT INTO likes_1 VALUES (1, 1)")
		args := strings.Fields(fmt.Sprint("verify ", db.scheme, " ", db.url(account, "shop"), flags,
			" --addr ", startWithSchema(t, followSchema)))
		liana(args...).prints(t, exitFaults, "would add 1")
		demote()
		liana(args...).expect(t, exitNotChecked, "is a replica")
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
				Scheme: "postgres", User: url.UserPassword("root", sourcePassword), Host: db.addr, Path: "shop",
			}
			db.exec("root", "shop", "CREATE PUBLICATION p FOR TABLE likes_1",
				"CREATE SUBSCRIPTION s CONNECTION $$"+publisher.String()+"$$ PUBLICATION p "+
					"WITH (enabled = false, create_slot = false)")
		})
	})
	t.Run("Redis", func(t *testing.T) {
		s := startRedis(t)
		s.run("SADD likes:1 1", "REPLICAOF 127.0.0.1 1")
		_, addr := startFake(t)
		redisCommand(t, s, addr)("verify", "--set likes:{user}=user:like:note --full --repair").
			expect(t, exitNotChecked, "is a replica")
	})
}

// A cutover must wait for a transaction that began before the pause, and must not block its server afterward.
func (s *shardTest) testOpenTransaction() {
	db, table := s.shard(0)
	address, _ := url.Parse(db.URL())
	database, err := sqltable.Open(s.Context(), address, debeziumtest.Password, "", s.Logf)
	if err != nil {
		s.Fatal(err)
	}
	defer database.Close()
	set, err := sqltable.OpenSet(s.Context(), []*sqltable.Database{database},
		sqltable.Selection{Table: likePattern, Columns: []sqltable.Column{{Name: "user_id"}}})
	if err != nil {
		s.Fatal(err)
	}

	if err := set.CheckAwaitWriters(s.Context()); !strings.Contains(fmt.Sprint(err), "GRANT LOCK TABLES") {
		s.Errorf("got %v, want the missing privilege", err)
	}
	// MySQL applies a grant on a database to new connections, and AwaitWriters has closed the old one.
	db.Exec(s, "GRANT LOCK TABLES ON `part%`.* TO app")
	if err := set.CheckAwaitWriters(s.Context()); err != nil {
		s.Fatal(err)
	}

	tx, err := db.DB.Begin()
	if err != nil {
		s.Fatal(err)
	}
	defer tx.Rollback()
	if _, err := tx.Exec("INSERT INTO " + table + " (user_id, note_id) VALUES (2000, 1)"); err != nil {
		s.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(s.Context(), 500*time.Millisecond)
	defer cancel()
	if err := set.AwaitWriters(ctx); err == nil {
		s.Error("AwaitWriters returned during a transaction")
	}
	s.insert(0, 1000) // The abandoned lock must give up.

	if err := cmp.Or(tx.Commit(), set.AwaitWriters(s.Context())); err != nil {
		s.Fatal(err)
	}
}
