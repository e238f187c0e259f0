package commands

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/sqlsync"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/debeziumtest"
	"github.com/lianadb/liana/server/testenv/freeport"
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
	addr   string
	env    *cli.Env
	rng    *rand.Rand
	likes  map[syncLike]int64 // the time in seconds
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

	c := &syncCluster{
		T:      t,
		addr:   startWithSchema(t, syncSchema),
		rng:    rand.New(rand.NewPCG(seed, 0)),
		likes:  map[syncLike]int64{},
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
	return mustRun(c, c.args(line, more...)...)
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
			Time:  1_700_000_000_000_000 + c.rng.Int64N(1e12),
		}
		switch c.rng.IntN(5) {
		case 0:
			m.Type = "react"
		case 1:
			m.DstType = "comment"
		case 2:
			m.Op = lianav1.MutationOp_DELETE
			m.Time = 0
			delete(c.likes, like)
		default:
			c.likes[like] = m.Time / 1e6
		}
		req.Mutations = append(req.Mutations, m)
	}

	if _, err := c.env.Graph().MutateEdges(c.Context(), req); err != nil {
		c.Fatal(err)
	}
}

func (c *syncCluster) visibleLikes() map[syncLike]int64 {
	likes := maps.Clone(c.likes)
	maps.DeleteFunc(likes, func(like syncLike, _ int64) bool { return c.hidden[like.user] })
	return likes
}

// changeVertices hides one user and deletes another.
func (c *syncCluster) changeVertices() {
	c.run("vertex hide --wait user:" + syncUser(2))
	c.hidden[syncUser(2)] = true
	c.run("vertex delete --wait user:" + syncUser(3))
	maps.DeleteFunc(c.likes, func(like syncLike, _ int64) bool { return like.user == syncUser(3) })
}

// syncProcess is a "liana sync" in another process.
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
	p := new(syncProcess)
	args := slices.Concat(source, more, []string{"--sync-interval=20ms"})
	command := exec.Command(os.Args[0], c.args("sync", args...)...)
	command.Env = append(os.Environ(), runAsCommandEnv+"=1")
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
	poll.Until(c, "the log has "+text, func() bool { return p.logged(text) })
}

// syncOnce runs a sync until it has caught up. It waits for the lock of an earlier process.
func (c *syncCluster) syncOnce(source []string, more ...string) (r result) {
	c.Helper()
	poll.Until(c, "the lock is free", func() bool {
		r = liana(c.args("sync", slices.Concat(source, more, []string{"--until-caught-up"})...)...)
		return !strings.Contains(r.stderr, "another process")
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
	mysql := debeziumtest.StartMySQL(t)
	mysql.Exec(t, "GRANT CREATE, INSERT, UPDATE, DELETE ON shop.* TO app")
	maria := startMariaDB(t)
	maria.exec("root", "", "GRANT CREATE, INSERT, UPDATE, DELETE ON shop.* TO app@'%'")
	mariaDB, err := maria.open("root", "shop")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mariaDB.Close() })

	for name, test := range map[string]func(c *syncCluster, mysql, maria syncDatabase){
		"counts":           testSyncCounts,
		"count batches":    testSyncWritesOncePerInterval,
		"count mistakes":   testSyncCountMistakes,
		"way back":         testSyncWayBack,
		"attributes":       func(c *syncCluster, db, _ syncDatabase) { testSyncAttributes(c, db) },
		"MariaDB":          func(c *syncCluster, _, db syncDatabase) { testSyncAttributes(c, db) },
		"edge mistakes":    testSyncEdgeMistakes,
		"new edges":        testSyncComparesUnderWrites,
		"locked row":       testSyncYieldsToApplication,
		"separate targets": testSyncTargetsAreIndependent,
	} {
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
		db.exec(fmt.Sprintf("INSERT INTO notes VALUES (%d, 99, 0)", note))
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
		poll.UntilSuccess(c, "the counts are right "+what, compare)
	}

	c.run("edge add user:" + author + " published note:1")
	c.run("edge add user:" + author + " published note:2")
	c.change()
	metricsAddr := freeport.Addr()
	first := c.startSync(notes, "--metrics-addr", metricsAddr)
	c.startSync(users)
	await("at the start")

	c.change()
	c.run("counter set note:4 views 9007199254740993")
	c.run("counter incr note:5 views 3")
	views[4] = 9007199254740993
	views[5] = 3
	c.changeVertices()
	await("with a hidden user")
	awaitSyncMetric(c.T, metricsAddr, `synced_timestamp_seconds{target="notes (note counts)"} 1.`)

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
	maps.DeleteFunc(c.likes, func(like syncLike, _ int64) bool { return like.note == 5 })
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
	c.run("restore --yes --temp-dir " + c.TempDir() + " " + backup)
	c.likes = saved
	await("after a restore")

	// Dropping a metric logs no change.
	second.kill()
	c.run("schema put --yes " + writeTempFile(c.T, strings.Replace(syncSchema, ", metrics: [{name: views}]", "", 1)))
	c.syncOnce(notes).expect(c.T, 1, `no metric "views"`)
	c.run("schema put " + writeTempFile(c.T, syncSchema))
	clear(views)
	c.syncOnce(notes).expect(c.T, 0, "comparing")
	await("after a drop")
}

func awaitSyncMetric(t *testing.T, addr, sample string) {
	t.Helper()
	poll.UntilSuccess(t, "the metrics have "+sample, func() error {
		resp, err := http.Get("http://" + addr + "/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		text, err := io.ReadAll(resp.Body)
		if !strings.Contains(string(text), "\nliana_sync_"+sample) {
			return fmt.Errorf("got the metrics %s and the error %v", text, err)
		}
		return nil
	})
}

func testSyncWritesOncePerInterval(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE hot (id BIGINT PRIMARY KEY, likes INT, ups INT)",
		"INSERT INTO hot VALUES (1, 0, 0), (2, 0, 0)")
	source := countSource(db, "hot", "note", "vertex_id=id,count:liked_by=likes,count:react:in=up=ups")
	c.syncOnce(source).expect(c.T, 0, "found 0 differences")

	// A bulk load logs no changes.
	c.run("import edges --mode bulk --edge-type like --from user --to note", writeTempFile(c.T, "src,dst\na,2\nb,2\n"))
	c.syncOnce(source).expect(c.T, 0, "CHANGES_TRIMMED", "found 1 difference")

	for i := range 20 {
		c.run(fmt.Sprintf("edge add user:%d like note:1 --ack forward", i))
	}
	c.run("edge add user:a react note:1 --label up")
	c.run("edge add user:b react note:1 --label down")
	c.run("edge add user:a like note:3")

	r := c.syncOnce(source)
	r.expect(c.T, 0, "resuming")
	if got := strings.Join(strings.Fields(r.stdout), " "); !strings.HasSuffix(got, "counts) 23 0 1 0 1 0") {
		c.Errorf("got %s, want 23 changes, one update and one missing row", got)
	}
	db.want("SELECT CONCAT_WS(' ', id, likes, ups) FROM hot", "1 20 1", "2 2 0")

	db.exec("INSERT INTO hot VALUES (3, 0, 0)")
	c.syncOnce(source, "--full").expect(c.T, 0, "found 1 difference")
	db.want("SELECT likes FROM hot WHERE id = 3", "1")
}

func testSyncCountMistakes(c *syncCluster, _, db syncDatabase) {
	db.exec("CREATE TABLE pages (id BIGINT PRIMARY KEY, views TINYINT)",
		"INSERT INTO pages SELECT seq, 9 FROM seq_1_to_1500")
	source := countSource(db, "pages", "note", "vertex_id=id,metric:views=views")

	// The views have not been imported.
	db.exec("CREATE TABLE few_pages AS SELECT * FROM pages LIMIT 100", "ALTER TABLE few_pages ADD PRIMARY KEY (id)")
	c.syncOnce(countSource(db, "few_pages", "note", "vertex_id=id,metric:views=views")).expect(c.T, 1, "100 of 100")
	c.syncOnce(source).expect(c.T, 1, "1500 of 1500 rows", "--trust-liana")
	db.want("SELECT SUM(views) FROM pages", "13500")
	c.syncOnce(source, "--trust-liana").expect(c.T, 0)
	db.want("SELECT SUM(views) FROM pages", "0")

	db.exec("CREATE TABLE half_0 (id BIGINT PRIMARY KEY, views INT)", "CREATE TABLE half_1 LIKE half_0")
	halves := append(countSource(db, "half_*", "note", "vertex_id=id,metric:views=views"),
		"--shard-rule", "CONCAT('half_', id % 2)")
	c.syncOnce(halves).expect(c.T, 0)
	db.exec("DROP TABLE half_1")
	c.syncOnce(halves).expect(c.T, 1, "the last run had 2")
	c.syncOnce(halves, "--full").expect(c.T, 0)

	// This server is not in strict mode, so it would store 127.
	c.run("counter set note:1 views 300")
	c.run("counter set note:2 views 3 --expire-at +1h")
	c.syncOnce(source).expect(c.T, 1, "Out of range", "--policy skip", "the metric views expires")
	c.syncOnce(source, "--policy", "skip").expect(c.T, exitPartial, "skipped")
	db.want("SELECT SUM(views) FROM pages", "3")

	// The saved position is not valid in another cluster.
	c.addr = startWithSchema(c.T, syncSchema)
	c.syncOnce(source).expect(c.T, 0, "OLD_TIMELINE")
	db.want("SELECT SUM(views) FROM pages", "0")

	c.syncOnce(source, "--table", "page*").expect(c.T, exitUsage, "--shard-rule is required")
	c.syncOnce(countSource(db, "pages", "note", "vertex_id=id,count:like=views")).expect(c.T, 1, "count:like:in")
	c.syncOnce(countSource(db, "pages", "note", "vertex_id=id,like=views")).expect(c.T, exitUsage, "count:LIST")
}

func testSyncWayBack(c *syncCluster, mysql, maria syncDatabase) {
	tables := testscale.RaiseForLong(8, 256)
	databases := []syncDatabase{mysql, maria}
	for i := range tables {
		databases[i%2].exec(fmt.Sprintf(`CREATE TABLE likes_%d (id INT AUTO_INCREMENT PRIMARY KEY,
			user_id VARCHAR(20) COLLATE utf8mb4_bin, note_id BIGINT, created_at DATETIME, KEY (user_id, note_id))`, i))
	}

	// The application has written the first rows.
	const shard = "(LENGTH(user_id) + note_id * 23)"
	tableOf := func(like syncLike) int { return (len(like.user) + like.note*23) % tables }
	for user := range syncUsers {
		like := syncLike{syncUser(user), user % syncNotes}
		c.likes[like] = 1_600_000_000
		databases[tableOf(like)%2].exec(fmt.Sprintf(`INSERT INTO likes_%d VALUES (NULL, "%s", %d, FROM_UNIXTIME(%d))`,
			tableOf(like), like.user, like.note, c.likes[like]))
	}

	compare := func(likes map[syncLike]int64) error {
		var got, want []string
		for like, at := range likes {
			want = append(want, fmt.Sprintf("%d %s %d %d", tableOf(like), like.user, like.note, at))
		}
		for i := range tables {
			got = append(got, databases[i%2].query(fmt.Sprintf(
				"SELECT CONCAT_WS(' ', %d, user_id, note_id, UNIX_TIMESTAMP(created_at)) FROM likes_%[1]d", i))...)
		}
		return compareRows(got, want)
	}
	await := func(what string) {
		c.Helper()
		slowPoll.UntilSuccess(c, "the tables are right "+what, func() error { return compare(c.visibleLikes()) })
	}
	wantFrozen := func(likes map[syncLike]int64) {
		c.Helper()
		if err := compare(likes); err != nil {
			c.Fatal(err)
		}
	}

	source := strings.Fields("mysql " + mysql.url + " " + maria.url + " --table likes_[0-9]* " +
		"--columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note")
	target := append(slices.Clone(source), "--shard-rule", fmt.Sprintf("CONCAT('likes_', %s %% %d)", shard, tables))
	c.run("import", append(source, "--progress-file", c.TempDir()+"/progress")...)
	imported := maps.Clone(c.likes)

	c.syncOnce(source, "--shard-rule", "'likes_1'").expect(c.T, 1, "--shard-rule puts the row")
	c.syncOnce(source, "--shard-rule", "'other'").expect(c.T, 1, `returns "other"`)
	c.syncOnce(target).expect(c.T, 1, "until their cutover is complete")

	// The application writes to Liana during the audit.
	process := c.startSync(target)
	c.awaitLog(process, "until their cutover is complete")
	c.setCutover("like", lianav1.CutoverStep_CUTOVER_BEGIN, lianav1.CutoverStep_CUTOVER_SWITCH)
	c.change()
	c.syncOnce(target).expect(c.T, 1, "until their cutover is complete")
	wantFrozen(imported)
	c.setCutover("like", lianav1.CutoverStep_CUTOVER_COMPLETE)
	await("after the cutover")

	c.change()
	process.kill()
	c.changeVertices()
	process = c.startSync(target)
	await("after a kill")
	c.run("vertex unhide --wait user:" + syncUser(2))
	clear(c.hidden)
	await("after an unhide")

	backup := c.TempDir()
	c.run("backup create " + backup)
	saved := maps.Clone(c.likes)
	c.change()
	await("before a restore")
	c.run("restore --yes --temp-dir " + c.TempDir() + " " + backup)
	c.likes = saved
	await("after a restore")

	// One server loses some rows and its position.
	process.kill()
	c.syncOnce(target).expect(c.T, 0)
	maria.exec("DELETE FROM likes_1", "DELETE FROM liana_sync WHERE name LIKE 'likes%'")
	process = c.startSync(target)
	await("after a failover")
	c.run("verify", append(source, "--full")...)

	c.run("cutover revert like --yes")
	reverted := maps.Clone(c.likes)
	c.change()
	c.awaitLog(process, "until their cutover is complete")
	wantFrozen(reverted)
}

// setCutover takes a step of a cutover without comparing the data.
func (c *syncCluster) setCutover(edgeType string, steps ...lianav1.CutoverStep) {
	c.Helper()
	for _, step := range steps {
		req := &lianav1.SetCutoverRequest{
			Targets: []*lianav1.CutoverTarget{{Type: edgeType, AuditPosition: "unused"}},
			Step:    step,
			Attempt: 1,
		}
		if _, err := c.env.Admin().SetCutover(c.Context(), req); err != nil {
			c.Fatal(err)
		}
	}
}

func (c *syncCluster) completeCutover(edgeType string) {
	c.Helper()
	c.setCutover(edgeType, lianav1.CutoverStep_CUTOVER_BEGIN, lianav1.CutoverStep_CUTOVER_COMPLETE)
}

func testSyncAttributes(c *syncCluster, db syncDatabase) {
	db.exec(`CREATE TABLE marks (user_id VARCHAR(20), target BIGINT, kind TINYINT, at DATETIME(3), device VARCHAR(9),
		extra JSON NOT NULL, until_s BIGINT NOT NULL, deleted_at DATETIME, remark VARCHAR(9) DEFAULT 'new',
		PRIMARY KEY (user_id, target, kind))`,
		`INSERT INTO marks VALUES ('a', 1, 1, NULL, '', '{"z": "1", "b": "2"}', 0, NULL, 'kept'),
			('a', 2, 1, NULL, NULL, '{}', 0, NOW(), 'revived'), ('a', 3, 9, NULL, NULL, '{}', 0, NULL, 'foreign'),
			('a', 4, 2, NULL, 'tv', '{}', 0, NULL, 'updated'), ('a', 5, 2, NULL, NULL, '{}', 0, NULL, 'deleted')`,
		"CREATE TABLE ups (user_id VARCHAR(20), note_id BIGINT, PRIMARY KEY (user_id, note_id))",
		"CREATE TABLE reactions (user_id VARCHAR(20), note_id BIGINT, emoji VARCHAR(9), at BIGINT, "+
			"PRIMARY KEY (user_id, note_id))")
	source := strings.Fields("mysql " + db.url + " --table marks --edge-type like --from user --to note=1,comment=2 " +
		"--columns time=at,src=user_id,dst=target,dst_type=kind," +
		"prop:device=device,properties=extra,expire_at_s=until_s")
	source = append(source, "--ignore-columns", "remark")
	selected := append(slices.Clone(source), "--where", "deleted_at IS NULL AND kind < 9")
	c.run("import", append(selected, "--progress-file", c.TempDir()+"/progress")...)

	source = append(source, "--where", "deleted_at IS NULL")
	c.completeCutover("like")
	c.syncOnce(source).expect(c.T, 0, "found 0 differences")

	c.run("edge add user:a like note:2 --time 1700000000999999 --prop device=pc --prop x=y --expire-at 4000000000s")
	c.run("edge update user:a like comment:4 --time 1700000001s --prop x=é")
	c.run("edge delete user:a like comment:5")
	c.run("edge add user:b like comment:2 --time 1700000002s")
	c.syncOnce(source).expect(c.T, 1, "--insert-value")

	source = append(source, "--insert-value", "deleted_at=NULL")
	c.syncOnce(source).expect(c.T, 0)
	db.want(`SELECT CONCAT_WS(' ', user_id, target, kind, UNIX_TIMESTAMP(at), device, REPLACE(extra, ' ', ''), until_s,
		deleted_at, remark) FROM marks WHERE remark <> 'kept'`,
		`a 2 1 1700000000.999 pc {"x":"y"} 4000000000 revived`, `a 3 9 {} 0 foreign`,
		`a 4 2 1700000001.000 {"x":"é"} 0 updated`, `b 2 2 1700000002.000 {} 0 new`)
	db.want("SELECT at IS NULL FROM marks WHERE remark = 'kept'", "1")
	c.syncOnce(source, "--full").expect(c.T, 0, "found 0 differences")

	c.completeCutover("react")
	reactions := strings.Fields("mysql " + db.url +
		" --edge-type react --from user --to note --columns src=user_id,dst=note_id")
	for _, label := range []string{"up", "down"} {
		c.run("edge delete user:a react note:1")
		c.run("edge add user:a react note:1 --time 1700000000123456 --label " + label)
		c.syncOnce(reactions, "--table", "ups", "--label", "up").expect(c.T, 0)
		c.syncOnce(reactions, "--table", "reactions", "--columns", "label=emoji,time_ms=at").expect(c.T, 0)
		db.want("SELECT CONCAT(emoji, at) FROM reactions", label+"1700000000123")
		db.want("SELECT COUNT(*) FROM ups", map[string]string{"up": "1", "down": "0"}[label])
	}
}

func testSyncEdgeMistakes(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE stars (id BIGINT NOT NULL, u VARCHAR(9), n BIGINT, PRIMARY KEY (id), UNIQUE (u, n))",
		`INSERT INTO stars WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 300)
			SELECT n, 'old', n FROM s`)
	source := strings.Fields("mysql " + db.url +
		" --table stars --columns src=u,dst=n --edge-type like --from user --to note")
	c.completeCutover("like")

	// Liana has lost its edges.
	c.syncOnce(source).expect(c.T, 1, "300 of 300 rows", "--trust-liana")
	db.want("SELECT COUNT(*) FROM stars", "300")
	c.syncOnce(source, "--trust-liana").expect(c.T, 0)

	c.run("edge add user:a like note:1")
	c.syncOnce(source).expect(c.T, 1, "--insert-value")
	source = append(source, "--insert-value", "id=UUID_SHORT() % 1000000")
	c.syncOnce(source).expect(c.T, 0)

	// The collation confuses the first ID with another, and the column cannot hold the second.
	c.run("edge add user:A like note:1")
	c.run("edge add user:far-too-long like note:1")
	c.run("edge add user:b like note:1")
	c.syncOnce(source).expect(c.T, 1, "binary collation")
	c.syncOnce(source, "--policy", "skip").expect(c.T, exitPartial, "binary collation", "too long")
	db.want("SELECT u FROM stars", "a", "b")

	// An integer column would store the likes of user 007 as those of user 7.
	db.exec("CREATE TABLE numbered (u BIGINT, n BIGINT, PRIMARY KEY (u, n))")
	c.run("edge add user:007 like note:2")
	c.run("edge add user:8 like note:2")
	lenient := strings.Fields("mysql " + db.url +
		" --columns src=u,dst=n --edge-type like --from user --to note --policy skip")
	c.syncOnce(lenient, "--table", "numbered").expect(c.T, exitPartial, `"007"`)
	db.want("SELECT u FROM numbered", "8")

	// The row has the IDs of an edge, but belongs to another type of source.
	db.exec("CREATE TABLE mixed (kind VARCHAR(9), u VARCHAR(9), n BIGINT, PRIMARY KEY (kind, u, n))",
		"INSERT INTO mixed VALUES ('page', 'b', 1)")
	mixed := append(lenient, "--table", "mixed")
	c.syncOnce(mixed, "--columns", "src_type=kind").expect(c.T, 1, "--where", "--insert-value")
	c.syncOnce(mixed, "--where", "kind = 'user'", "--insert-value", "kind='user'").expect(c.T, exitPartial)
	db.want("SELECT kind FROM mixed WHERE u = 'b'", "page", "user")

	c.syncOnce(source, "--policy", "ignore").expect(c.T, exitUsage, "want stop or skip")
	c.syncOnce(source, "--id-wrapper", "json").expect(c.T, exitUsage, "only plain IDs")
	c.syncOnce(source, "--edge-type", "friend", "--to", "user").expect(c.T, 1, "symmetric")
}

// begin returns a transaction that lasts until the end of the test, unless the caller ends it.
func (d syncDatabase) begin(statement string) *sql.Tx {
	d.t.Helper()
	tx, err := d.BeginTx(d.t.Context(), nil)
	if err != nil {
		d.t.Fatal(err)
	}
	if _, err := tx.Exec(statement); err != nil {
		d.t.Fatal(err)
	}
	return tx
}

// awaitStatement waits until the account of the sync runs a statement that matches a LIKE pattern.
func (d syncDatabase) awaitStatement(pattern string) {
	d.t.Helper()
	poll.Until(d.t, "MySQL runs "+pattern, func() bool {
		return len(d.query("SELECT id FROM information_schema.processlist "+
			"WHERE user = 'app' AND info LIKE '"+pattern+"'")) > 0
	})
}

// The scan of a comparison also sees the rows of the edges that were added after its export. They are no losses.
func testSyncComparesUnderWrites(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE late_0 (u VARCHAR(9), n BIGINT, PRIMARY KEY (u, n))", "CREATE TABLE late_1 LIKE late_0",
		"INSERT INTO late_0 VALUES ('a', 2), ('a', 4), ('a', 6), ('a', 8), ('a', 10), ('a', 12)")
	c.completeCutover("like")

	// The scan waits at the last row of the first table.
	gate := db.begin("DO GET_LOCK('late', 0)")
	process := c.startSync(strings.Fields("mysql "+db.url+
		" --table late_* --columns src=u,dst=n --edge-type like --from user --to note"),
		"--shard-rule", "CONCAT('late_', n % 2)",
		"--where", "IF(n = 12, GET_LOCK('late', 60) + RELEASE_LOCK('late') > 0, TRUE)")
	db.awaitStatement("%late_0%LIMIT 1000")

	const added = 30
	for user := range added {
		c.run(fmt.Sprintf("edge add user:%d like note:1", user))
	}
	poll.Until(c, "the new edges have rows", func() bool { return len(db.query("SELECT u FROM late_1")) == added })
	if _, err := gate.Exec("DO RELEASE_LOCK('late')"); err != nil {
		c.Fatal(err)
	}

	c.awaitLog(process, "compared 36 rows, and found 6 differences")
	db.want("SELECT u FROM late_0")
}

// While a transaction of the sync waits for one row, it must not keep the application from its other rows.
func testSyncYieldsToApplication(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE busy (id BIGINT PRIMARY KEY, likes INT, edits INT)",
		"INSERT INTO busy VALUES (1, 0, 0), (2, 0, 0)")
	c.run("edge add user:a like note:1")
	c.run("edge add user:a like note:2")

	slow := db.begin("UPDATE busy SET edits = 1 WHERE id = 2")
	c.startSync(countSource(db, "busy", "note", "vertex_id=id,count:like:in=likes"))
	db.awaitStatement("UPDATE%busy%CASE%")

	// By default, the sync would wait for 50 seconds.
	other := db.begin("SET innodb_lock_wait_timeout = 30")
	if _, err := other.Exec("UPDATE busy SET edits = 1 WHERE id = 1"); err != nil {
		c.Fatal(err)
	}
	if err := errors.Join(other.Commit(), slow.Commit()); err != nil {
		c.Fatal(err)
	}

	poll.UntilSuccess(c, "the sync has repeated its transaction", func() error {
		return compareRows(db.query("SELECT CONCAT(likes, edits) FROM busy"), []string{"11", "11"})
	})
}

func testSyncTargetsAreIndependent(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE posts (id BIGINT PRIMARY KEY, likes INT)", "INSERT INTO posts VALUES (1, 0)")
	var targets []sqlsync.Target
	for _, table := range []string{"absent", "posts"} {
		targets = append(targets, sqlsync.Target{
			URLs:   []string{db.url},
			Policy: "stop",
			TableOptions: migrate.TableOptions{
				Table:      table,
				VertexType: "note",
				Columns:    []string{"vertex_id=id", "count:like:in=likes"},
			},
		})
	}

	log := new(syncProcess)
	c.env.Stderr = io.MultiWriter(log, c.Output())
	ctx, stop := context.WithCancel(c.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		_, err := sqlsync.Run(ctx, c.env, targets, sqlsync.Options{Interval: 20 * time.Millisecond})
		if err == nil || !strings.Contains(err.Error(), "absent") || strings.Contains(err.Error(), "posts") {
			c.Errorf("got the error %v, want one for only the first target", err)
		}
	})

	for i := 1; i <= 2; i++ {
		c.run(fmt.Sprintf("edge add user:%d like note:1", i))
		poll.UntilSuccess(c, "the count has arrived", func() error {
			return compareRows(db.query("SELECT likes FROM posts"), []string{strconv.Itoa(i)})
		})

		// The target must recover from a failover, during which the address may lead to an unsuitable server.
		const owner = "SELECT IS_USED_LOCK(CONCAT('liana_sync:', CRC32(DATABASE()), ':', LEFT(SHA2(name, 256), 32))) " +
			"FROM liana_sync WHERE name LIKE 'posts %'"
		db.exec("RENAME TABLE posts TO old_posts", "KILL "+db.query(owner)[0])
		c.awaitLog(log, "doesn't exist; retrying")
		db.exec("RENAME TABLE old_posts TO posts")
	}
}
