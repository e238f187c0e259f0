package migrate_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// lock runs a statement in a transaction of a separate connection, and holds its locks until release is called.
func (d syncDatabase) lock(statement string) (release func()) {
	d.t.Helper()
	conn, err := d.Conn(d.t.Context())
	if err != nil {
		d.t.Fatal(err)
	}
	run := func(statements ...string) {
		for _, statement := range statements {
			if _, err := conn.ExecContext(context.Background(), statement); err != nil {
				d.t.Fatalf("%s: %v", statement, err)
			}
		}
	}

	run("BEGIN", statement)
	release = sync.OnceFunc(func() {
		run("COMMIT", "UNLOCK TABLES")
		_ = conn.Close() // The connection only returns to the pool.
	})
	d.t.Cleanup(release)
	return release
}

// syncedTime returns the value of liana_sync_synced_timestamp_seconds.
func (c *syncCluster) syncedTime(addr string) time.Time {
	c.Helper()
	resp, err := http.Get("http://" + addr + "/metrics")
	if err != nil {
		c.Fatal(err)
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	match := regexp.MustCompile(`\nliana_sync_synced_timestamp_seconds (\S+)`).FindSubmatch(text)
	if match == nil {
		c.Fatalf("got the metrics %s and the error %v", text, err)
	}
	seconds, err := strconv.ParseFloat(string(match[1]), 64)
	if err != nil {
		c.Fatal(err)
	}
	return time.UnixMilli(int64(seconds * 1000))
}

func (c *syncCluster) awaitSynced(addr string) {
	c.Helper()
	now := time.Now()
	clitest.Poll.Until(c, "the sync has caught up", func() bool { return c.syncedTime(addr).After(now) })
}

func testSyncPassesLockedRows(c *syncCluster, db syncDatabase) {
	db.exec("CREATE TABLE busy (id BIGINT PRIMARY KEY, likes INT DEFAULT 0, edits INT DEFAULT 0)")
	db.fill("busy", 1000)
	source := countSource(db, "busy", "note", likeColumns)
	const histogram = "SELECT CONCAT(COUNT(*), ' with ', likes) FROM busy GROUP BY likes"
	addr := freeport.Addr()

	// A comparison is not complete while one of its rows is locked.
	c.likeNotes("a", 1000)
	release := db.lock("UPDATE busy SET edits = 1 WHERE id = 100")
	process := c.startSync(source, "--metrics-addr", addr)
	db.await(histogram, "999 with 1", "1 with 0")
	c.awaitLog(process, `locked in MySQL, such as that of "100"`)
	c.likeNotes("b", 99)
	db.await(histogram, "99 with 2", "900 with 1", "1 with 0")
	if synced := c.syncedTime(addr); synced.Unix() != 0 {
		c.Errorf("the sync claims to have caught up at %v", synced)
	}

	process.kill()
	release()
	process = c.startSync(source, "--metrics-addr", addr)
	db.await(histogram, "99 with 2", "901 with 1")
	c.awaitSynced(addr)

	// Many rows are locked while the sync follows the changes.
	c.likeNotes("b", 1000)
	db.await(histogram, "1000 with 2")
	release = db.lock("UPDATE busy SET edits = 2 WHERE id BETWEEN 2 AND 500 ORDER BY id LIMIT 499")
	c.likeNotes("c", 1000)
	liked := time.Now()
	db.await(histogram, "501 with 3", "499 with 2")
	for likes := 4; likes < 7; likes++ {
		c.likeNotes(fmt.Sprint("user", likes), 1)
		db.await("SELECT likes FROM busy WHERE id = 1", fmt.Sprint(likes))
	}
	if synced := c.syncedTime(addr); synced.After(liked) {
		c.Errorf("the sync claims to have caught up at %v, but lacks likes from before %v", synced, liked)
	}

	// The saved position has not passed the locked rows.
	process.kill()
	release()
	c.syncOnce(source).Expect(c.T, 0, "resuming")
	db.want(histogram, "1 with 6", "999 with 3")

	// The position advances although some row is always locked.
	release = db.lock("UPDATE busy SET edits = 3 WHERE id = 2")
	c.likeNotes("d", 2)
	c.startSync(source, "--metrics-addr", addr)
	db.await("SELECT likes FROM busy WHERE id = 1", "7")
	between := time.Now()
	for likes := 8; likes < 10; likes++ { // The second like is read by a round that starts after that time.
		c.likeNotes(fmt.Sprint("user", likes), 1)
		db.await("SELECT likes FROM busy WHERE id = 1", fmt.Sprint(likes))
	}
	releaseNext := db.lock("UPDATE busy SET edits = 3 WHERE id = 3")
	c.likeNotes("d", 4)
	db.await("SELECT likes FROM busy WHERE id = 4", "4")
	release()
	clitest.Poll.Until(c, "the sync has passed the first row", func() bool { return c.syncedTime(addr).After(between) })
	releaseNext()
	db.await("SELECT likes FROM busy WHERE id IN (2, 3)", "4", "4")
}

func testSyncPassesLockedTables(c *syncCluster, db syncDatabase) {
	for i := range 3 {
		db.exec(fmt.Sprintf("CREATE TABLE part_%d (id BIGINT PRIMARY KEY, likes INT DEFAULT 0, KEY (likes))", i),
			fmt.Sprintf("INSERT INTO part_%[1]d (id) VALUES (%[1]d + 3), (%[1]d + 6), (%[1]d + 9)", i))
	}
	source := append(countSource(db, "part_*", "note", likeColumns), "--shard-rule", "CONCAT('part_', id % 3)")
	addr := freeport.Addr()
	process := c.startSync(source, "--metrics-addr", addr)
	c.awaitLog(process, "compared")

	for i, mode := range []string{"READ", "WRITE"} {
		release := db.lock("LOCK TABLES part_0 " + mode + ", part_1 " + mode)
		c.likeNotes(mode, 11)
		db.await("SELECT DISTINCT likes FROM part_2", fmt.Sprint(i+1))
		release()
		db.await("SELECT likes FROM part_0 UNION SELECT likes FROM part_1", fmt.Sprint(i+1))
	}

	// The row 6 is free, but its new entry in the index falls into a locked gap.
	db.exec("INSERT INTO part_0 VALUES (300, 3)")
	release := db.lock("SELECT id FROM part_0 FORCE INDEX (likes) WHERE likes > 3 FOR UPDATE")
	process.kill()
	c.likeNotes("a", 11)
	c.run("edge add user:b like note:6")
	c.startSync(source, "--metrics-addr", addr)
	db.await("SELECT CONCAT(id, ' ', likes) FROM part_0 WHERE id < 300", "3 3", "6 2", "9 3")
	release()
	db.await("SELECT likes FROM part_0 WHERE id = 6", "4")
	c.awaitSynced(addr)
}

// A backup of one server locks all of its tables, including that of the position.
func testSyncPassesLockedServer(c *syncCluster, mysql, maria syncDatabase) {
	databases := []syncDatabase{mysql, maria}
	for i, db := range databases {
		db.exec(fmt.Sprintf("CREATE TABLE frozen_%d (id BIGINT PRIMARY KEY, likes INT)", i),
			fmt.Sprintf("INSERT INTO frozen_%[1]d VALUES (%[1]d + 1, 0)", i))
	}
	source := append(countSource(mysql, "frozen_*", "note", likeColumns),
		maria.url, "--shard-rule", "CONCAT('frozen_', id > 1)")
	addr := freeport.Addr()
	process := c.startSync(source, "--metrics-addr", addr)
	c.awaitLog(process, "compared")
	c.awaitSynced(addr)

	// The row of note i + 1 is in server i.
	likes := make([]int, len(databases))
	like := func(i int) {
		likes[i]++
		c.run(fmt.Sprintf("edge add user:%d like note:%d", likes[i], i+1))
	}
	await := func(i int) { databases[i].await(fmt.Sprint("SELECT likes FROM frozen_", i), fmt.Sprint(likes[i])) }

	for locked, db := range databases {
		free := 1 - locked
		release := db.lock("FLUSH TABLES WITH READ LOCK")
		for step := range 4 {
			if step == 2 { // Until now, only saving the position has met the lock.
				like(locked)
			}
			like(free)
			await(free)
		}
		release()
		await(locked)
	}
}
