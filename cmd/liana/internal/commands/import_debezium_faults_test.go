package commands

import (
	"crypto/rand"
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

// scriptedTable is a table with the columns id, u, n, at and label, and a topic with one partition.
// The test publishes the events, so it controls their timing and can damage them.
type scriptedTable struct {
	*testing.T
	db                   *databaseServer
	broker               *kafkatest.Broker
	client               *kgo.Client
	name, addr, edgeType string // name is that of both the table and the topic
	args                 []string
}

func newScriptedTable(t *testing.T, db *databaseServer, edgeType string, flags ...string) *scriptedTable {
	s := &scriptedTable{
		T: t, db: db, broker: kafkatest.Shared(t), name: "t" + strings.ToLower(rand.Text()), edgeType: edgeType,
		addr: startWithSchema(t, followSchema),
	}
	var err error
	if s.client, err = kgo.NewClient(kgo.SeedBrokers(s.broker.Addr), kgo.DefaultProduceTopic(s.name)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	if _, err := kadm.NewClient(s.client).CreateTopic(t.Context(), 1, 1, nil, s.name); err != nil {
		t.Fatal(err)
	}
	// The primary key has the ID columns, so the default replica identity is enough.
	s.exec("CREATE TABLE %s (id serial, u text, n text, at bigint DEFAULT 1700000000, label text, " +
		"PRIMARY KEY (id, u, n))")
	s.args = followArgs(s.broker, s.name,
		[]string{db.url("root", "shop"), "--addr", s.addr, "--table", s.name}, flags...)
	s.args = append(s.args, "--edge-type", edgeType, "--to", "note")
	if len(flags) == 0 {
		s.args = append(s.args, "--from", "user", "--columns", "src=u,dst=n,time_s=at")
	}
	return s
}

// exec runs a statement in which %s is the table. It then publishes an event for each pair "U,N".
func (s *scriptedTable) exec(statement string, pairs ...string) {
	s.Helper()
	s.db.exec("root", "shop", fmt.Sprintf(statement, s.name))
	for _, pair := range pairs {
		event := s.event(pair)
		if strings.HasPrefix(statement, "DELETE") {
			event = strings.Replace(event, `"op": "u", "after"`, `"op": "d", "before"`, 1)
		}
		s.publish(event)
	}
}

func (s *scriptedTable) insert(pairs ...string) {
	s.Helper()
	for _, pair := range pairs {
		s.exec("INSERT INTO %s (u, n) VALUES ('"+strings.Replace(pair, ",", "', '", 1)+"')", pair)
	}
}

func (s *scriptedTable) event(pair string) string {
	u, n, _ := strings.Cut(pair, ",")
	source := fmt.Sprintf(`{"db": "shop", "schema": "public", "table": %q}`, s.name)
	return fmt.Sprintf(`{"op": "u", "after": {"u": %q, "n": %q}, "source": %s}`, u, n, source)
}

func (s *scriptedTable) publish(value string) {
	s.Helper()
	if err := s.client.ProduceSync(s.Context(), kgo.StringRecord(value)).FirstErr(); err != nil {
		s.Fatal(err)
	}
}

// want checks the edges, each of which has the form "SRC>DST".
func (s *scriptedTable) want(edges ...string) {
	s.Helper()
	var got []string
	for name := range exportedEdges(s, s.addr, s.edgeType) {
		got = append(got, strings.Replace(name, "note:", "", 1))
	}
	slices.Sort(got)
	if !slices.Equal(got, edges) {
		s.Errorf("got edges %q, want %q", got, edges)
	}
}

// run catches up, and checks the exit code and the texts on standard error.
func (s *scriptedTable) run(code int, stderr ...string) {
	s.Helper()
	catchUp(s.args).expect(s.T, code, stderr...)
}

func (s *scriptedTable) committed() int64 {
	s.Helper()
	offsets, err := kadm.NewClient(s.client).FetchOffsets(s.Context(), "liana."+s.name+"."+s.edgeType)
	if err != nil {
		s.Fatal(err)
	}
	return offsets[s.name][0].At
}

func TestDebeziumWithScriptedEvents(t *testing.T) {
	t.Parallel()
	db := startPostgres(t)
	for name, test := range map[string]func(*testing.T, *databaseServer){
		"bad events": testBadEvents, "late commit": testLateCommit, "deleted events": testDeletedEvents,
		"restore": testFollowerDetectsRestore, "hidden vertex": testFollowHiddenVertex, "by time": testFollowByTime,
		"labels": testFollowLabels, "symmetric": testFollowSymmetric, "TLS and SASL": testFollowSecurely,
		"vertex jobs": testFollowVertexJobs, "empty table": testFollowEmptyTable,
		"stopped connector": testStoppedConnector, "cutover": testCutoverStopsFollowers,
		"omitted server": testUpdateOnOmittedServer, "doubts": testFollowDoubts, "history": testFollowHistory,
	} {
		t.Run(name, func(t *testing.T) { test(t, db) })
	}
}

func testBadEvents(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1", "a,x", "a,2")
	for range 2 {
		s.run(1, "partition 0, offset 1", `id "x" is not an unsigned decimal number`, "--policy skip")
		if got := s.committed(); got != 1 {
			t.Errorf("the committed offset is %d, want 1", got)
		}
	}
	s.exec("DELETE FROM %s WHERE n = 'x'")
	s.run(0)
	s.want("a>1", "a>2")

	s.publish("not JSON")
	s.exec("UPDATE %s SET at = 99999999999 WHERE n = '1'", "a,1")
	s.insert("a,007", "a,3")
	rejects := filepath.Join(t.TempDir(), "bad.csv")
	catchUp(s.args, "--policy", "skip", "--rejects", rejects).expect(t, 3)
	catchUp(s.args, "--policy", "skip", "--rejects", rejects).expect(t, 1, "has not caught up")
	s.want("a>1", "a>2", "a>3")
	text, _ := os.ReadFile(rejects)
	rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
	if err != nil || len(rows) != 3 || rows[0][3] != "not JSON" {
		t.Fatalf("the rejects file has error %v and holds:\n%s", err, text)
	}
	for i, reason := range []string{"not a Debezium change event", "in the future", "leading zeros"} {
		if rows[i][1] != fmt.Sprint(3+i) || !strings.Contains(rows[i][2], reason) {
			t.Errorf("got reject %q, want offset %d and %q", rows[i], 3+i, reason)
		}
	}
	catchUp(s.args, "--topic", "missing").expect(t, 1, "Kafka topic missing", "UNKNOWN_TOPIC")
	catchUp(s.args, "--where", "n <> '2'").expect(t, 1, "other flags", "new --group")
}

// The event of a row arrives before the row is visible, as it can with synchronous replication.
func testLateCommit(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.publish(s.event("a,2"))
	s.insert("a,1")
	follower := startFollower(t, append(s.args, "--recheck-after", "2m", "--status-interval", "50ms")...)
	poll.Until(t, "both events have been read", func() bool { return follower.status().Events == 2 })
	s.want("a>1")
	s.exec("INSERT INTO %s (u, n) VALUES ('a', '2')")
	if code, at := follower.signal(syscall.SIGTERM), s.committed(); code != 0 || at > 0 {
		t.Errorf("got exit code %d and offset %d, want 0 and no commit before the recheck", code, at)
	}
	s.run(0)
	s.want("a>1", "a>2")
}

// PostgreSQL's events do not name their server, so the follower accepts those of a server that it cannot read.
func testUpdateOnOmittedServer(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.args = append(s.args, "--where", "label IS NULL")
	s.insert("a,1", "a,2")
	s.run(0)
	mustRun(t, "edge", "add", "user:b", "like", "note:1", "--addr", s.addr)
	s.publish(s.event("b,1"))
	s.exec("UPDATE %s SET label = 'deleted' WHERE n = '2'", "a,2")
	s.run(1, "has not caught up", "user:b like note:1")
	s.want("a>1", "b>1")
}

func testDeletedEvents(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1")
	s.run(0)
	s.insert("a,2", "a,3")
	var before kadm.Offsets
	before.AddOffset(s.name, 0, 2, -1)
	if _, err := kadm.NewClient(s.client).DeleteRecords(t.Context(), before); err != nil {
		t.Fatal(err)
	}
	catchUp(s.args, "--policy", "skip").expect(t, 1, "Kafka has deleted unread events", "--full --repair")
	catchUp(s.args, "--group", s.name).expect(t, 1, "warning: Kafka has deleted the first events", "note:2 (missing)")
	s.want("a>1", "a>3")
}

func testFollowerDetectsRestore(t *testing.T, db *databaseServer) {
	s, backup := newScriptedTable(t, db, "like"), filepath.Join(t.TempDir(), "backup")
	mustRun(t, "backup", "create", backup, "--addr", s.addr)
	s.insert("a,1")
	follower := startFollower(t, append(s.args, "--recheck-after", "0s", "--status-interval", "50ms")...)
	poll.Until(t, "the event has been committed", func() bool {
		return follower.status().Events == 1 && s.committed() == 1
	})
	mustRun(t, "restore", backup, "--yes", "--temp-dir", t.TempDir(), "--addr", s.addr)
	code := follower.wait()
	if log := testenv.LogTail(follower.stderr); code != 1 || !strings.Contains(log, "restored") {
		t.Errorf("exit code %d after a restore, want 1 and the reason", code)
	}
	s.run(1, "restored from a backup", "new --group")
	catchUp(s.args, "--addr", startWithSchema(t, followSchema)).expect(t, 1, "or replaced")
	s.want()
	catchUp(s.args, "--group", s.name).expect(t, 0)
	s.want("a>1")
}

func testFollowHiddenVertex(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1", "b,1")
	s.run(0)
	mustRun(t, "vertex", "hide", "note:1", "--wait", "--addr", s.addr)
	s.exec("DELETE FROM %s WHERE u = 'a'", "a,1")
	s.insert("c,1")
	s.run(1, "offset 3", "hidden")
	mustRun(t, "vertex", "unhide", "note:1", "--wait", "--addr", s.addr)
	s.run(0)
	s.want("b>1", "c>1")
}

// Jobs are slow on this node, so each event arrives before its vertex is active again.
func testFollowVertexJobs(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.addr = startSchemaNode(t, func(c *node.Config) {
		c.Schema, c.Storage.JobEdgesPerSecond = writeTempFile(t, followSchema), 4
	}).Info().GRPCAddr
	s.args = append(s.args, "--addr", s.addr)
	pairs := []string{"a,1", "b,1", "c,1", "d,1", "e,1", "f,1"}
	s.insert(pairs...)
	s.run(0)
	mustRun(t, "vertex", "hide", "note:1", "--wait", "--addr", s.addr)
	s.exec("UPDATE %s SET at = at + 60", pairs...)
	mustRun(t, "vertex", "unhide", "note:1", "--addr", s.addr)
	s.run(0)
	s.want("a>1", "b>1", "c>1", "d>1", "e>1", "f>1")

	s.exec("DELETE FROM %s")
	s.insert("g,1")
	mustRun(t, "vertex", "delete", "note:1", "--addr", s.addr)
	s.run(0)
	s.want("g>1")
}

func testFollowEmptyTable(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1")
	s.run(0)
	s.exec("DELETE FROM %s", "a,1")
	catchUp(s.args, "--group", s.name).expect(t, 1, "matches nothing")
	s.want("a>1")
	s.run(0)
	s.want()
}

func testFollowByTime(t *testing.T, db *databaseServer) {
	s, at := newScriptedTable(t, db, "timed"), time.Now().Unix()-60
	s.insert("b,1") // Its time is older than the window.
	s.exec(fmt.Sprintf("INSERT INTO %%s (u, n, at) VALUES ('a', '1', %d)", at), "a,1")
	s.run(0)
	s.exec("DELETE FROM %s WHERE u = 'a'", "a,1")
	s.run(0)
	s.want("b>1")
	s.exec(fmt.Sprintf("INSERT INTO %%s (u, n, at) VALUES ('a', '1', %d)", at), "a,1")
	s.run(1, "user:a timed note:1 cannot be changed", "by_time")
	s.exec("UPDATE %s SET at = at + 1 WHERE u = 'a'", "a,1")
	s.run(0)
	s.want("a>1", "b>1")
}

func testFollowLabels(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "reaction", "--from", "user", "--columns", "src=u,dst=n,time_s=at,label=label")
	s.exec("INSERT INTO %s (u, n, label) VALUES ('a', '1', 'fire'), ('a', '1', 'wow'), ('a', '1', 'heart')", "a,1")
	s.run(0)
	s.exec("DELETE FROM %s WHERE label = 'fire'", "a,1")
	s.run(0)
	awaitEdges(t, s.addr, "reaction", map[string]string{"a>note:1": "1700000000 map[] [heart wow]"})
}

// The table becomes a history while it is followed. Without a check, the canceled like would remain.
func testFollowHistory(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.exec("ALTER TABLE %s ADD x int DEFAULT 0")
	s.insert("a,1", "b,1")
	follower := startFollower(t, append(s.args, "--where", "x = 0", "--group", rand.Text())...)
	poll.Until(t, "the likes have arrived", func() bool { return len(exportedEdges(t, s.addr, "like")) == 2 })

	s.exec("INSERT INTO %s (u, n, x) VALUES ('a', '1', 1)", "a,1")
	code := follower.wait()
	if code != 1 || !strings.Contains(testenv.LogTail(follower.stderr), "only the latest row") {
		t.Errorf("got exit code %d, want 1 and the remedy for a history", code)
	}

	catchUp(s.args, "--where", "x = 0", "--duplicates", "first").expect(t, 0)
	s.want("a>1", "b>1")
	catchUp(s.args, "--where", latestRows(s.name), "--group", rand.Text()).expect(t, 0)
	s.want("b>1")
}

func testFollowSymmetric(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "related", "--from", "note", "--columns", "src=u,dst=n")
	s.insert("1,2", "2,1", "3,4", "4,3")
	s.run(0)
	s.exec("DELETE FROM %s WHERE u <> '2'", "1,2", "3,4", "4,3")
	s.insert("5,5")
	s.run(1, "self-loop")
	s.want("1>2")
}

func testFollowSecurely(t *testing.T, db *databaseServer) {
	s := newScriptedTable(t, db, "like")
	s.insert("a,1")
	acls := kadm.NewACLs().Topics(s.name).Groups("liana." + s.name + ".like").Allow("User:" + kafkatest.User).
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead)
	args := slices.Clone(s.args)
	args[slices.Index(args, s.broker.Addr)] = s.broker.SecureAddr
	args = append(args, "--kafka-ca", s.broker.CAFile, "--kafka-cert", s.broker.CertFile, "--kafka-cert-key",
		s.broker.KeyFile, "--kafka-sasl", "SCRAM-SHA-512", "--kafka-username", kafkatest.User,
		"--kafka-password-file", writeTempFile(t, kafkatest.Password+"\n"))
	catchUp(args).expect(t, 1, "AUTHORIZATION_FAILED")
	if _, err := kadm.NewClient(s.client).CreateACLs(t.Context(), acls); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the permissions are in effect", func() bool { return catchUp(args).code == 0 })
	s.want("a>1")
}

// The test kills the shared broker, so it is not parallel.
func TestDebeziumSurvivesKafkaRestart(t *testing.T) {
	s := newScriptedTable(t, startPostgres(t), "like")
	s.insert("a,1")
	follower := startFollower(t, append(s.args, "--recheck-after", "0s", "--status-interval", "50ms")...)
	poll.Until(t, "the event has been read", func() bool { return follower.status().Events == 1 })
	s.broker.Kill()
	defer s.broker.Restart(t)
	poll.Until(t, "the follower has missed Kafka", func() bool {
		return strings.Contains(testenv.LogTail(follower.stderr), "reading ")
	})
	s.broker.Restart(t)
	s.insert("a,2")
	poll.Until(t, "the next event has been read", func() bool { return follower.status().Events >= 2 })
}

func TestDebeziumUsageErrors(t *testing.T) {
	for flags, text := range map[string]string{
		"--topic=":                                "--brokers and --topic are required",
		"--brokers user:secret@kafka:9092":        "without a password",
		"--kafka-sasl PLAIN":                      "kafka-username",
		"--kafka-sasl PLAIN --kafka-username app": "LIANA_KAFKA_PASSWORD",
		"--kafka-cert-key key.pem":                "--kafka-cert-key requires --kafka-cert",
		"--recheck-after 1h":                      "0s to 2m",
		"--rejects bad.csv":                       "skip with --rejects",
		"--policy retry":                          "--policy: want stop or skip",
		"--duplicates newest":                     "--duplicates: want first or last",
	} {
		r := liana(strings.Fields("import debezium mysql://app@127.0.0.1:1/shop --brokers 127.0.0.1:1 --topic t " +
			"--table likes --columns src=u,dst=n --edge-type like --from user --to note " + flags)...)
		r.expect(t, exitUsage, text)
		if strings.Contains(r.stderr, "secret") {
			t.Errorf("the error reveals a password: %s", r.stderr)
		}
	}
}
