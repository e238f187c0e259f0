package migrate_test

import (
	"bytes"
	"database/sql"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/freeport"
	"github.com/lianadb/liana/server/testenv/mysqltest"
)

const syncSchema = `vertices:
- {name: user, ids: string, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
- {name: note, metrics: [{name: views}]}
- {name: comment}
edges:
- {name: like, from: user, to: [note, comment], inverse: liked_by}
- {name: published, from: user, to: note}
- {name: react, from: user, to: note, labels: one}
- {name: friend, from: user, to: user, symmetric: true}
`

// syncCluster is a node with syncSchema, and a model of its likes of notes.
type syncCluster struct {
	*testing.T
	node   *node.Node
	addr   string
	env    *cli.Env
	rng    *rand.Rand
	likes  map[syncLike]bool
	hidden map[string]bool
}

type syncLike struct {
	user string
	note int
}

const syncUsers, syncNotes = 30, 12

// syncUser returns an ID. Some IDs differ only in case, and all need quoting in SQL.
func syncUser(n int) string { return fmt.Sprintf("%c'é%d", "uU"[n%2], n/2) }

func startSyncCluster(t *testing.T) *syncCluster {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)

	// Another node can take over the address.
	n, cfg := clitest.StartInProcess(t, func(c *node.Config) {
		c.Schema, c.GRPCAddr = clitest.WriteTempFile(t, syncSchema), freeport.Addr()
	})
	c := &syncCluster{
		T:      t,
		node:   n,
		addr:   cfg.GRPCAddr,
		rng:    rand.New(rand.NewPCG(seed, 0)),
		likes:  map[syncLike]bool{},
		hidden: map[string]bool{},
	}
	c.env = &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Addr: c.addr, Timeout: time.Minute}}
	t.Cleanup(func() { _ = c.env.Conn.Close() })
	return c
}

func (c *syncCluster) args(line string, more ...string) []string {
	return slices.Concat(strings.Fields(line), more, []string{"--addr", c.addr})
}

func (c *syncCluster) run(line string, more ...string) string {
	c.Helper()
	return clitest.MustRun(c, c.args(line, more...)...)
}

// change writes likes of notes, and other edges that no table holds. It does not wait for the inverse edges.
func (c *syncCluster) change() {
	c.Helper()
	req := &lianav1.MutateEdgesRequest{Wait: lianav1.Wait_FORWARD}
	for range 200 {
		like := syncLike{syncUser(c.rng.IntN(syncUsers)), c.rng.IntN(syncNotes)}
		if c.hidden[like.user] {
			continue
		}

		m := &lianav1.Mutation{
			Op:    lianav1.MutationOp_UPSERT,
			Type:  "like",
			SrcId: like.user,
			DstId: strconv.Itoa(like.note),
		}
		switch c.rng.IntN(5) {
		case 0:
			m.Type = "react"
		case 1:
			m.DstType = "comment"
		case 2:
			m.Op = lianav1.MutationOp_DELETE
			delete(c.likes, like)
		default:
			c.likes[like] = true
		}
		req.Mutations = append(req.Mutations, m)
	}

	if _, err := c.env.Graph().MutateEdges(c.Context(), req); err != nil {
		c.Fatal(err)
	}
}

func (c *syncCluster) visibleLikes() map[syncLike]bool {
	likes := maps.Clone(c.likes)
	maps.DeleteFunc(likes, func(like syncLike, _ bool) bool { return c.hidden[like.user] })
	return likes
}

// changeVertices hides one user and deletes another.
func (c *syncCluster) changeVertices() {
	c.run("vertex hide --wait user:" + syncUser(2))
	c.hidden[syncUser(2)] = true
	c.run("vertex delete --wait user:" + syncUser(3))
	maps.DeleteFunc(c.likes, func(like syncLike, _ bool) bool { return like.user == syncUser(3) })
}

// syncProcess is a command, such as "liana sync", in another process.
type syncProcess struct {
	kill func()

	mu  sync.Mutex
	log bytes.Buffer
}

func (p *syncProcess) Write(text []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(text)
}

func (p *syncProcess) logged(text string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Contains(p.log.String(), text)
}

func (c *syncCluster) startSync(source []string, more ...string) *syncProcess {
	return c.start(slices.Concat([]string{"sync"}, source, more, []string{"--sync-interval=20ms", "--yes"})...)
}

func (c *syncCluster) start(args ...string) *syncProcess {
	p := new(syncProcess)
	command := exec.Command(os.Args[0], c.args("", args...)...)
	command.Env = append(os.Environ(), clitest.RunAsCommandEnv+"=1")
	command.Stderr = io.MultiWriter(p, c.Output())
	if err := command.Start(); err != nil {
		c.Fatal(err)
	}

	p.kill = sync.OnceFunc(func() {
		_ = command.Process.Kill() // The process may have exited already.
		_ = command.Wait()
	})
	c.Cleanup(p.kill)
	return p
}

func (c *syncCluster) awaitLog(p *syncProcess, text string) {
	c.Helper()
	clitest.Poll.Until(c, "the log has "+text, func() bool { return p.logged(text) })
}

// syncOnce runs a sync until it has caught up. It waits for the lock of an earlier process.
func (c *syncCluster) syncOnce(source []string, more ...string) (r clitest.Result) {
	c.Helper()
	clitest.Poll.Until(c, "the lock is free", func() bool {
		r = clitest.Run(c.args("sync", slices.Concat(source, more, []string{"--until-caught-up"})...)...)
		return !strings.Contains(r.Stderr, "another process")
	})
	return r
}

// syncDatabase is a database in which the account app may write.
type syncDatabase struct {
	*sql.DB
	t   *testing.T
	url string
}

func (d syncDatabase) exec(statements ...string) {
	d.t.Helper()
	for _, statement := range statements {
		if _, err := d.Exec(statement); err != nil {
			d.t.Fatalf("%.200s: %v", statement, err)
		}
	}
}

// query returns the results of a query that has one column.
func (d syncDatabase) query(statement string) []string {
	d.t.Helper()
	rows, err := d.Query(statement)
	if err != nil {
		d.t.Fatal(err)
	}
	defer rows.Close()

	var results []string
	for rows.Next() {
		var text sql.NullString
		if err := rows.Scan(&text); err != nil {
			d.t.Fatal(err)
		}
		results = append(results, text.String)
	}
	if err := rows.Err(); err != nil {
		d.t.Fatal(err)
	}
	return results
}

func compareRows(got, want []string) error {
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("got the rows\n%q, want\n%q", got, want)
	}
	return nil
}

func (d syncDatabase) want(statement string, rows ...string) {
	d.t.Helper()
	if err := compareRows(d.query(statement), rows); err != nil {
		d.t.Fatal(err)
	}
}

func TestSync(t *testing.T) {
	t.Parallel()
	mysql := mysqltest.Start(t)
	mysql.Exec(t, "GRANT CREATE, INSERT, UPDATE ON shop.* TO app")
	maria := startMariaDB(t)
	maria.exec("root", "", "GRANT CREATE, INSERT, UPDATE ON shop.* TO app@'%'")
	mariaDB, err := maria.open("root", "shop")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mariaDB.Close() })

	// This test locks the servers, so it runs before the others.
	t.Run("locked server", func(t *testing.T) {
		testSyncPassesLockedServer(startSyncCluster(t), syncDatabase{mysql.DB, t, mysql.URL()},
			syncDatabase{mariaDB, t, maria.url("app", "shop")})
	})

	tests := map[string]func(c *syncCluster, mysql, maria syncDatabase){
		"counts":         testSyncCounts,
		"count batches":  testSyncWritesOncePerInterval,
		"count mistakes": testSyncCountMistakes,
		"old totals":     testSyncKeepsOldTotals,
		"shards":         testSyncShards,
		"failover":       testSyncSurvivesFailover,
		"recomputation":  testSyncWaitsForRecomputation,
		"bulk load":      testSyncWaitsForBulkLoad,
	}
	for name, test := range map[string]func(*syncCluster, syncDatabase){
		"update times":  testSyncKeepsUpdateTimes,
		"other columns": testSyncRefusesToChangeOtherColumns,
		"locked rows":   testSyncPassesLockedRows,
		"locked tables": testSyncPassesLockedTables,
		"UUID keys":     testSyncUUIDKeys,
		"narrow IDs":    testSyncPassesIDsThatTableCannotHold,
	} {
		tests[name+" in MySQL"] = func(c *syncCluster, db, _ syncDatabase) { test(c, db) }
		tests[name+" in MariaDB"] = func(c *syncCluster, _, db syncDatabase) { test(c, db) }
	}

	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(startSyncCluster(t), syncDatabase{mysql.DB, t, mysql.URL()},
				syncDatabase{mariaDB, t, maria.url("app", "shop")})
		})
	}
}

func countSource(db syncDatabase, table, vertexType, columns string) []string {
	return []string{"mysql", db.url, "--table", table, "--vertex-type", vertexType, "--columns", columns}
}

func testSyncCounts(c *syncCluster, db, _ syncDatabase) {
	const author = "O'Neil"
	db.exec("CREATE TABLE notes (id BIGINT PRIMARY KEY, like_count INT UNSIGNED, view_count BIGINT NOT NULL)",
		"CREATE TABLE users (name VARCHAR(20) PRIMARY KEY, received INT, likes INT)",
		"INSERT INTO users VALUES ('O''Neil', 7, 7)",
		"INSERT INTO notes VALUES (100, 5, 5), (101, NULL, 0)") // Liana never hears of these two.
	for note := 1; note < syncNotes; note++ { // Note 0 has no row.
		db.exec(fmt.Sprintf("INSERT INTO notes VALUES (%d, 9, 0)", note))
	}
	notes := countSource(db, "notes", "note", "metric:views=view_count,vertex_id=id,count:like:in=like_count")
	users := countSource(db, "users", "user", "vertex_id=name,metric:likes_received=received,count:like:out:note=likes")

	views := map[int]int{}
	compare := func() error {
		counts := map[int]int{}
		for like := range c.visibleLikes() {
			counts[like.note]++
		}
		want := []string{"100 0 0", "101 0 0", fmt.Sprintf("%s %d 0", author, counts[1]+counts[2])}
		for note := 1; note < syncNotes; note++ {
			want = append(want, fmt.Sprint(note, counts[note], views[note]))
		}
		return compareRows(slices.Concat(db.query("SELECT CONCAT_WS(' ', id, like_count, view_count) FROM notes"),
			db.query("SELECT CONCAT_WS(' ', name, received, likes) FROM users")), want)
	}
	await := func(what string) {
		c.Helper()
		clitest.Poll.UntilSuccess(c, "the counts are right "+what, compare)
	}

	c.run("edge add user:" + author + " published note:1")
	c.run("edge add user:" + author + " published note:2")
	c.change()
	metricsAddr := freeport.Addr()
	first := c.startSync(notes, "--metrics-addr", metricsAddr)
	userSync := c.startSync(users)
	await("at the start")

	c.change()
	c.run("counter set note:4 views 9007199254740993")
	c.run("counter incr note:5 views 3")
	views[4] = 9007199254740993
	views[5] = 3
	c.changeVertices()
	await("with a hidden user")
	c.awaitSynced(metricsAddr)

	// A second process takes over where a killed one has stopped.
	second := c.startSync(notes)
	c.awaitLog(second, "another process")
	c.change()
	first.kill()
	c.run("cluster split 0")
	c.change()
	c.run("vertex unhide --wait user:" + syncUser(2))
	clear(c.hidden)
	c.run("vertex delete --wait note:5")
	maps.DeleteFunc(c.likes, func(like syncLike, _ bool) bool { return like.note == 5 })
	delete(views, 5)
	await("after a kill")
	if second.logged("comparing") {
		c.Error("the second process did not use the saved position")
	}

	backup := c.TempDir()
	c.run("backup create " + backup)
	saved := maps.Clone(c.likes)
	c.change()
	await("before a restore")
	if err := c.node.Close(); err != nil {
		c.Fatal(err)
	}
	clitest.StartEmptyNode(c.T, func(cfg *node.Config) { cfg.GRPCAddr = c.addr }).Restore(backup)
	c.awaitLog(second, "add --full once")
	c.awaitLog(userSync, "add --full once")
	c.syncOnce(notes).Expect(c.T, 1, "writes that this cluster lacks")
	await("for the lost history")

	c.likes = saved
	second = c.startSync(notes, "--full")
	c.startSync(users, "--full")
	await("after a restore")

	// Dropping a metric logs no change.
	second.kill()
	c.run("schema put --yes " + clitest.WriteTempFile(c.T, strings.Replace(syncSchema, ", metrics: [{name: views}]", "",
		1)))
	c.syncOnce(notes).Expect(c.T, 1, `no metric "views"`)
	c.run("schema put " + clitest.WriteTempFile(c.T, syncSchema))
	clear(views)
	c.syncOnce(notes).Expect(c.T, 1, "comparing", "10% of view_count")
	c.syncOnce(notes, "--trust-liana").Expect(c.T, 0)
	await("after a drop")
}

func testSyncWritesOncePerInterval(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE hot (id BIGINT PRIMARY KEY, likes INT, ups INT)",
		"INSERT INTO hot VALUES (1, 0, 0), (2, 0, 0)")
	source := countSource(db, "hot", "note", "vertex_id=id,count:liked_by=likes,count:react:in=up=ups")
	c.syncOnce(source).Expect(c.T, 0, "found 0 differences")

	// A bulk load logs no changes.
	c.run("import edges --mode bulk --yes --edge-type like --from user --to note",
		clitest.WriteTempFile(c.T, "src,dst\na,2\nb,2\n"))
	c.syncOnce(source).Expect(c.T, 0, "CHANGES_TRIMMED", "found 1 difference")

	for i := range 20 {
		c.run(fmt.Sprintf("edge add user:%d like note:1 --ack forward", i))
	}
	c.run("edge add user:a react note:1 --label up")
	c.run("edge add user:b react note:1 --label down")
	c.run("edge add user:a like note:3")

	r := c.syncOnce(source)
	r.Expect(c.T, 0, "resuming")
	if got := strings.Join(strings.Fields(r.Stdout), " "); !strings.HasSuffix(got, "REJECTED 23 1 1 0") {
		c.Errorf("got %s, want 23 changes, one update and one missing row", got)
	}
	db.want("SELECT CONCAT_WS(' ', id, likes, ups) FROM hot", "1 20 1", "2 2 0")

	db.exec("INSERT INTO hot VALUES (3, 0, 0)")
	c.syncOnce(source, "--full").Expect(c.T, 0, "found 1 difference")
	db.want("SELECT likes FROM hot WHERE id = 3", "1")
}

func testSyncKeepsOldTotals(c *syncCluster, _, db syncDatabase) {
	db.exec("CREATE TABLE old_notes (id BIGINT PRIMARY KEY, like_count INT, new_count INT)",
		"INSERT INTO old_notes SELECT seq, 501, NULL FROM seq_1_to_1000")
	c.importEdges("like", 1000, func(note int) string { return fmt.Sprint("1,", note) })
	source := countSource(db, "old_notes", "note", "vertex_id=id,count:like:in=like_count")

	c.syncOnce(source).Expect(c.T, 1, "501000 in MySQL and 1000 in Liana", "add a new column")
	c.syncOnce(countSource(db, "old_notes", "note", "vertex_id=id,count:like:in=new_count")).Expect(c.T, 0)
	db.want("SELECT CONCAT(SUM(like_count), ' ', SUM(new_count)) FROM old_notes", "501000 1000")

	// The condition slows the scan down, so that a like arrives during the comparison.
	startSlowly := func(user string) *syncProcess {
		process := c.startSync(source, "--where", "id <> 999 OR SLEEP(0.5) = 0")
		c.awaitLog(process, "comparing all rows")
		c.run("edge add " + user + " like note:1")
		return process
	}
	c.awaitLog(startSlowly("user:a"), "no count was changed")
	db.want("SELECT SUM(like_count) FROM old_notes", "501000")

	// A few rows can hold most of the total.
	db.exec("UPDATE old_notes SET like_count = IF(id = 7, 5000, 1)")
	c.syncOnce(source).Expect(c.T, 1, "5999 in MySQL")

	// A small drift needs no confirmation.
	db.exec("UPDATE old_notes SET like_count = IF(id < 50, 2, 1)")
	startSlowly("user:b")
	db.await("SELECT SUM(like_count) FROM old_notes", "1002")
}

func testSyncCountMistakes(c *syncCluster, _, db syncDatabase) {
	db.exec("CREATE TABLE pages (id BIGINT PRIMARY KEY, views TINYINT)",
		"INSERT INTO pages SELECT seq, 9 FROM seq_1_to_1500")
	source := countSource(db, "pages", "note", "vertex_id=id,metric:views=views")

	// The views have not been imported.
	db.exec("CREATE TABLE few_pages AS SELECT * FROM pages LIMIT 100", "ALTER TABLE few_pages ADD PRIMARY KEY (id)")
	c.syncOnce(countSource(db, "few_pages", "note", "vertex_id=id,metric:views=views")).Expect(c.T, 1, "100 of 100")
	c.syncOnce(source).Expect(c.T, 1, "1500 of 1500 rows", "--trust-liana")
	db.want("SELECT SUM(views) FROM pages", "13500")
	c.syncOnce(source, "--trust-liana").Expect(c.T, 0)
	db.want("SELECT SUM(views) FROM pages", "0")

	db.exec("CREATE TABLE half_0 (id BIGINT PRIMARY KEY, views INT)", "CREATE TABLE half_1 LIKE half_0")
	halves := append(countSource(db, "half_*", "note", "vertex_id=id,metric:views=views"),
		"--shard-rule", "CONCAT('half_', id % 2)")
	c.syncOnce(halves).Expect(c.T, 0)
	db.exec("DROP TABLE half_1")
	c.syncOnce(halves).Expect(c.T, 1, "the last run had 2")
	c.syncOnce(halves, "--full").Expect(c.T, 0)

	// This server is not in strict mode, so it would store 127.
	c.run("counter set note:1 views 300")
	c.run("counter set note:2 views 3")
	c.syncOnce(source).Expect(c.T, 1, "Out of range", "--policy skip")
	c.syncOnce(source, "--policy", "skip").Expect(c.T, clitest.ExitPartial, "skipped")
	db.want("SELECT SUM(views) FROM pages", "3")

	// The saved position is not valid in another cluster.
	c.addr = clitest.StartWithSchema(c.T, syncSchema)
	c.run("counter set note:2 views 1")
	c.syncOnce(source).Expect(c.T, 1, "add --full once")
	db.want("SELECT SUM(views) FROM pages", "3")
	c.syncOnce(source, "--full").Expect(c.T, 0)
	db.want("SELECT SUM(views) FROM pages", "1")

	c.syncOnce(source, "--policy", "ignore").Expect(c.T, clitest.ExitUsage, "want stop or skip")
	c.syncOnce(source, "--table", "page*").Expect(c.T, clitest.ExitUsage, "--shard-rule is required")
	c.syncOnce(countSource(db, "pages", "note", "vertex_id=id,count:like=views")).Expect(c.T, 1, "count:like:in")
	c.syncOnce(countSource(db, "pages", "note", "vertex_id=id,like=views")).Expect(c.T, clitest.ExitUsage, "count:LIST")
}

func testSyncShards(c *syncCluster, mysql, maria syncDatabase) {
	tables := testscale.RaiseForLong(8, 256)
	databases := []syncDatabase{mysql, maria}
	for i := range tables {
		databases[i%2].exec(fmt.Sprintf(`CREATE TABLE likers_%d (id INT AUTO_INCREMENT PRIMARY KEY,
			name VARCHAR(20), likes INT, KEY (name))`, i))
	}

	// The collation does not distinguish the names that differ only in case.
	tableOf := func(name string) int { return int(crc32.ChecksumIEEE([]byte(strings.ToLower(name)))) % tables }
	for user := range syncUsers {
		name := syncUser(user)
		table := tableOf(name)
		databases[table%2].exec(fmt.Sprintf(`INSERT INTO likers_%d VALUES (NULL, "%s", 0)`, table, name))
	}

	await := func(what string) {
		c.Helper()
		counts := map[string]int{}
		for like := range c.visibleLikes() {
			counts[like.user]++
		}
		var want []string
		for user := range syncUsers {
			want = append(want, fmt.Sprint(syncUser(user), " ", counts[syncUser(user)]))
		}

		clitest.SlowPoll.UntilSuccess(c, "the tables are right "+what, func() error {
			var got []string
			for i := range tables {
				query := fmt.Sprint("SELECT CONCAT(name, ' ', likes) FROM likers_", i)
				got = append(got, databases[i%2].query(query)...)
			}
			return compareRows(got, want)
		})
	}

	source := append(countSource(mysql, "likers_[0-9]*", "user", "vertex_id=name,count:like:out:note=likes"), maria.url)
	c.syncOnce(source, "--shard-rule", "'likers_1'").Expect(c.T, 1, "--shard-rule puts the row")
	c.syncOnce(source, "--shard-rule", "'other'").Expect(c.T, 1, `returns "other"`)
	source = append(source, "--shard-rule", fmt.Sprint("CONCAT('likers_', CRC32(LOWER(name)) % ", tables, ")"))

	c.change()
	process := c.startSync(source)
	await("at the start")

	c.change()
	process.kill()
	c.changeVertices()
	c.syncOnce(source).Expect(c.T, 0)
	await("after a kill")

	// One server loses some updates and its position.
	for i := 1; i < tables; i += 2 {
		maria.exec(fmt.Sprintf("UPDATE likers_%d SET likes = 0", i))
	}
	maria.exec("DELETE FROM liana_sync WHERE name LIKE 'likers%'")
	c.syncOnce(source).Expect(c.T, 0, "comparing")
	await("after a failover")

	// An integer column would mistake user 007 for user 7.
	mysql.exec("CREATE TABLE numbered (id BIGINT PRIMARY KEY, likes INT)", "INSERT INTO numbered VALUES (7, 0), (8, 0)")
	numbered := countSource(mysql, "numbered", "user", "vertex_id=id,count:like:out=likes")
	c.syncOnce(numbered).Expect(c.T, 0)
	c.run("edge add user:007 like note:2")
	c.run("edge add user:8 like note:2")
	c.syncOnce(numbered).Expect(c.T, 0)
	mysql.want("SELECT CONCAT(id, ' ', likes) FROM numbered", "7 0", "8 1")
}

func testSyncSurvivesFailover(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE posts (id BIGINT PRIMARY KEY, likes INT)", "INSERT INTO posts VALUES (1, 0)")
	c.syncOnce(countSource(db, "absent", "note", "vertex_id=id,count:like:in=likes")).Expect(c.T, 1, "doesn't exist")
	process := c.startSync(countSource(db, "posts", "note", "vertex_id=id,count:like:in=likes"))

	for i := 1; i <= 2; i++ {
		c.run(fmt.Sprintf("edge add user:%d like note:1", i))
		clitest.Poll.UntilSuccess(c, "the count has arrived", func() error {
			return compareRows(db.query("SELECT likes FROM posts"), []string{strconv.Itoa(i)})
		})

		// During a failover, the address may lead to an unsuitable server.
		const owner = "SELECT IS_USED_LOCK(CONCAT('liana_sync:', CRC32(DATABASE()), ':', LEFT(SHA2(name, 256), 32))) " +
			"FROM liana_sync WHERE name LIKE 'posts %'"
		db.exec("RENAME TABLE posts TO old_posts", "KILL "+db.query(owner)[0])
		c.awaitLog(process, "doesn't exist; retrying")
		db.exec("RENAME TABLE old_posts TO posts")
	}
}
