package migrate_test

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/node"
)

const karmaUsers = 1000

// karmaSchema returns a schema file in which an upvote and a downvote have the given weights.
func karmaSchema(t *testing.T, weights string) string {
	return clitest.WriteTempFile(t, `vertices:
- {name: user, metrics: [{name: karma, derived: {sum: vote, over: published, weights: {`+weights+`}}}]}
- {name: note}
edges:
- {name: vote, from: user, to: note, labels: one}
- {name: published, from: user, to: note}
`)
}

// useKarma switches to a node that takes seconds to recompute a counter. Each user has two notes with one upvote.
func (c *syncCluster) useKarma() {
	n, _ := clitest.StartInProcess(c.T, func(cfg *node.Config) {
		cfg.Schema = karmaSchema(c.T, "up: 1")
		cfg.Storage.JobEdgesPerSecond = 1000
	})
	c.addr = n.Info().GRPCAddr

	c.importEdges("published", 2*karmaUsers, func(note int) string { return fmt.Sprint(1+note%karmaUsers, ",", note) })
	c.importEdges("vote", 2*karmaUsers, func(note int) string { return fmt.Sprint("0,", note) }, "--label", "up")
}

func testSyncWaitsForRecomputation(c *syncCluster, db, _ syncDatabase) {
	c.useKarma()
	db.exec("CREATE TABLE authors (id BIGINT PRIMARY KEY, karma INT)", "CREATE TABLE karma_history (karma INT)")
	db.fill("authors", karmaUsers)
	source := countSource(db, "authors", "user", "vertex_id=id,metric:karma=karma")
	const histogram = "SELECT CONCAT(COUNT(*), ' with ', karma) FROM %s GROUP BY karma"

	process := c.startSync(source)
	db.await(fmt.Sprintf(histogram, "authors"), "1000 with 2")
	db.exec("CREATE TRIGGER record AFTER UPDATE ON authors FOR EACH ROW INSERT INTO karma_history VALUES (NEW.karma)")

	c.run("schema put --yes " + karmaSchema(c.T, "up: 3"))
	db.await(fmt.Sprintf(histogram, "authors"), "1000 with 6")

	// The new weights are meant to reset the counts.
	c.run("schema put --yes " + karmaSchema(c.T, "down: -1"))
	db.await(fmt.Sprintf(histogram, "authors"), "1000 with 0")
	process.kill()

	c.run("schema put --yes " + karmaSchema(c.T, "up: 5"))
	c.syncOnce(source, "--trust-liana").Expect(c.T, 0)
	db.want(fmt.Sprintf(histogram, "karma_history"), "1000 with 6", "1000 with 0", "1000 with 10")
}

// beginLoad starts a bulk load of likes, and returns a function that aborts it.
func (c *syncCluster) beginLoad() (abort func()) {
	req := &toolsv1.BeginLoadRequest{Type: "like", Source: 1, Format: graph.LoadFormat}
	if _, err := c.env.Uploads().BeginLoad(c.Context(), req); err != nil {
		c.Fatal(err)
	}
	return func() { c.run("import abort --yes") }
}

func testSyncWaitsForBulkLoad(c *syncCluster, db, _ syncDatabase) {
	db.exec("CREATE TABLE loaded (id BIGINT PRIMARY KEY, likes INT, views INT)", "INSERT INTO loaded VALUES (1, 2, 2)",
		"CREATE TABLE loaded_users (id VARCHAR(9) PRIMARY KEY, likes INT)", "INSERT INTO loaded_users VALUES ('a', 2)")
	abort := c.beginLoad()

	for _, source := range [][]string{
		countSource(db, "loaded", "note", "vertex_id=id,count:liked_by=likes"),
		countSource(db, "loaded_users", "user", "vertex_id=id,metric:likes_received=likes"),
	} {
		process := c.startSync(source, "--trust-liana")
		c.awaitLog(process, `a bulk load of the edge type "like"`)
	}

	// The load does not affect this column.
	c.syncOnce(countSource(db, "loaded", "note", "vertex_id=id,metric:views=views")).Expect(c.T, 0)
	db.want("SELECT CONCAT(likes, views) FROM loaded UNION ALL SELECT likes FROM loaded_users", "20", "2")

	abort()
	db.await("SELECT likes FROM loaded UNION SELECT likes FROM loaded_users", "0")
}
