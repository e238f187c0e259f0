package migrate_test

import (
	"fmt"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// fill inserts the IDs 1 to n, for n up to 1,000.
func (d syncDatabase) fill(table string, n int) {
	d.t.Helper()
	d.exec(fmt.Sprintf("INSERT INTO %s (id) WITH RECURSIVE s (n) AS "+
		"(SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < %d) SELECT n FROM s", table, n))
}

// newAccount returns the database as seen by an account that has only what the guide grants for all tables.
func (d syncDatabase) newAccount(name string) syncDatabase {
	d.t.Helper()
	monitor := "REPLICATION CLIENT"
	if strings.Contains(d.query("SELECT VERSION()")[0], "MariaDB") {
		monitor = "SLAVE MONITOR"
	}
	d.exec(fmt.Sprintf("CREATE USER %s IDENTIFIED BY %q", name, clitest.SourcePassword),
		"GRANT CREATE, SELECT, INSERT, UPDATE ON shop.liana_sync TO "+name, "GRANT "+monitor+" ON *.* TO "+name)

	d.url = strings.Replace(d.url, "//app@", "//"+name+"@", 1)
	return d
}

// likeNotes lets a user like the notes 1 to n.
func (c *syncCluster) likeNotes(user string, n int) {
	c.Helper()
	c.importEdges("like", n, func(note int) string { return fmt.Sprint(user, ",", note) })
}

// importEdges imports the rows that line returns for 1 to n.
func (c *syncCluster) importEdges(edgeType string, n int, line func(int) string, flags ...string) {
	c.Helper()
	text := "src,dst\n"
	for i := 1; i <= n; i++ {
		text += line(i) + "\n"
	}
	c.run("import edges --from user --to note --edge-type "+edgeType,
		append(flags, clitest.WriteTempFile(c.T, text))...)
}

func (d syncDatabase) await(statement string, rows ...string) {
	d.t.Helper()
	clitest.Poll.UntilSuccess(d.t, statement, func() error { return compareRows(d.query(statement), rows) })
}

const likeColumns = "vertex_id=id,count:like:in=likes"

func testSyncKeepsUpdateTimes(c *syncCluster, db syncDatabase) {
	const oldTime = "TIMESTAMP NOT NULL DEFAULT '2022-02-02 00:00:00' ON UPDATE CURRENT_TIMESTAMP"
	db.exec("CREATE TABLE blog_0 (id BIGINT PRIMARY KEY, likes INT, score INT AS (likes * 2) STORED, place POINT, "+
		"tags JSON, edited "+oldTime+", audited "+oldTime+" INVISIBLE)",
		"CREATE TABLE blog_1 (id BIGINT PRIMARY KEY, likes INT)")
	db.fill("blog_0", 100)
	db.exec("UPDATE blog_0 SET place = POINT(1, 2), tags = '[1]', edited = edited, audited = audited",
		"UPDATE IGNORE blog_0 SET edited = '0000-00-00', audited = audited WHERE id = 1",
		"INSERT INTO blog_1 VALUES (101, 0)")
	source := append(countSource(db, "blog_*", "note", likeColumns), "--shard-rule", "CONCAT('blog_', id > 100)")

	c.likeNotes("a", 101)
	c.startSync(source)
	db.await("SELECT SUM(score) FROM blog_0", "200")
	db.want("SELECT COUNT(*) FROM blog_0 WHERE YEAR(edited) > 2022 OR YEAR(audited) > 2022", "0")

	// Only one shard gets such a column while the sync runs.
	db.await("SELECT likes FROM blog_1", "1")
	db.exec("ALTER TABLE blog_1 ADD `changed at` " + oldTime)
	c.likeNotes("b", 101)
	db.await("SELECT CONCAT(likes, ' ', YEAR(`changed at`)) FROM blog_1", "2 2022")
}

func testSyncRefusesToChangeOtherColumns(c *syncCluster, db syncDatabase) {
	db.exec("CREATE TABLE essays (id BIGINT PRIMARY KEY, likes INT, title TEXT, revision INT DEFAULT 1, "+
		"edited DATETIME DEFAULT '2022-02-02' ON UPDATE CURRENT_TIMESTAMP INVISIBLE)",
		"CREATE VIEW essay_likes AS SELECT id, likes FROM essays",
		"CREATE TABLE old_essays (id BIGINT PRIMARY KEY, likes INT) ENGINE = MyISAM")
	db.fill("essays", 3)
	c.likeNotes("a", 3)
	const contents = "SELECT DISTINCT CONCAT_WS(' ', likes, revision, YEAR(edited)) FROM essays"

	// A view hides the columns of its table, and MyISAM cannot roll back.
	for _, table := range []string{"essay_likes", "old_essays"} {
		c.syncOnce(countSource(db, table, "note", likeColumns)).Expect(c.T, 1)
	}

	source := countSource(db.newAccount("essayist"), "essays", "note", likeColumns)
	db.exec("GRANT SELECT (id, likes, title, revision), UPDATE (likes) ON essays TO essayist")
	c.syncOnce(source).Expect(c.T, 1, "GRANT SELECT ON `shop`.`essays`")
	db.exec("GRANT TRIGGER ON essays TO essayist") // This reveals the definition of the table.
	c.syncOnce(source).Expect(c.T, 1, "GRANT SELECT ON `shop`.`essays`")
	db.exec("REVOKE TRIGGER ON essays FROM essayist", "GRANT SELECT ON essays TO essayist")
	c.syncOnce(source).Expect(c.T, 1, "GRANT UPDATE (`likes`, `edited`) ON `shop`.`essays`")
	db.exec("GRANT UPDATE (`likes`, `edited`) ON `shop`.`essays` TO essayist")
	db.want(contents, "1 2022")

	// The account cannot see the triggers.
	const trigger = "CREATE TRIGGER revise BEFORE UPDATE ON essays FOR EACH ROW "
	db.exec(trigger + "SET NEW.revision = OLD.revision + 1")
	c.syncOnce(source, "--policy", "skip").Expect(c.T, 1, "a trigger changes the column `revision`")
	db.want(contents, "1 2022")

	db.exec("DROP TRIGGER revise", trigger+"SET NEW.likes = OLD.likes")
	c.syncOnce(source).Expect(c.T, 1, "a trigger changes the counts")

	db.exec("DROP TRIGGER revise",
		trigger+"IF NEW.likes <=> OLD.likes THEN SET NEW.revision = OLD.revision + 1; END IF")
	c.syncOnce(source).Expect(c.T, 0)
	db.want(contents, "1 1 2022")
}
