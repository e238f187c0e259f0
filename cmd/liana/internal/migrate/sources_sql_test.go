package migrate_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// startPgBouncer starts a pool in front of a server, in which each transaction may get another session. settings holds
// more lines of its configuration.
func startPgBouncer(t *testing.T, db *databaseServer, settings string) *databaseServer {
	t.Helper()
	binary, dir := testenv.Program(t, "pgbouncer"), databaseDir(t)
	attrs := serviceAccount(t, dir)
	pool := &databaseServer{t: t, scheme: "postgres", addr: freeport.Addr()}
	_, port, _ := strings.Cut(pool.addr, ":")
	_, serverPort, _ := strings.Cut(db.addr, ":")

	for name, text := range map[string]string{
		"users": fmt.Sprintf("\"root\" %q\n\"app\" %[1]q\n", clitest.SourcePassword),
		"pgbouncer.ini": fmt.Sprintf("[databases]\n* = host=127.0.0.1 port=%s\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"+
			"listen_port = %s\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\n"+
			"pool_mode = transaction\n%s\n", serverPort, port, settings),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	pool.command = func() *exec.Cmd {
		c := exec.Command(binary, "pgbouncer.ini")
		c.SysProcAttr, c.Dir = attrs, dir
		return c
	}
	pool.start()
	t.Cleanup(pool.stop)
	return pool
}

func TestRepairBehindPgBouncer(t *testing.T) {
	t.Parallel()
	db, addr := startPostgres(t), clitest.StartWithSchema(t, migrationSchema)
	db.exec("root", "shop", "CREATE TABLE likes (u int PRIMARY KEY, n int)",
		"INSERT INTO likes SELECT u, u % 150 FROM generate_series(1, 3000) u",
		"CREATE ROLE app LOGIN PASSWORD $$"+clitest.SourcePassword+"$$", "GRANT SELECT ON likes TO app",
		"ALTER TABLE likes ENABLE ROW LEVEL SECURITY", "CREATE POLICY public_notes ON likes USING (n <> 0)")
	clitest.Run(likesArgs(t, db, "import", addr, nil)...).Prints(t, 0, "created 3000")
	repair := func(pool *databaseServer) clitest.Result {
		source := settings{"urls": pool.url("app", "shop")}
		return clitest.Run(likesArgs(t, db, "verify", addr, source, "--full", "--repair", "--save-dir", t.TempDir())...)
	}

	pools := []*databaseServer{
		startPgBouncer(t, db, "ignore_startup_parameters = row_security, default_transaction_read_only"),
		startPgBouncer(t, db, ""),
	}
	for _, pool := range pools {
		repair(pool).Expect(t, clitest.ExitNotChecked, "BYPASSRLS")
	}

	db.exec("root", "shop", "ALTER ROLE app BYPASSRLS", "INSERT INTO likes VALUES (3001, 7)")
	repair(pools[0]).Prints(t, 0, "3001 source edges with 3000 Liana edges", "1 repaired")
	repair(pools[1]).Prints(t, 0, "no differences")
}

func TestUnvalidatedNotNullIsNoKey(t *testing.T) {
	t.Parallel()
	initdb, err := filepath.EvalSymlinks(testenv.Program(t, "newest-initdb"))
	if err != nil {
		t.Fatal(err)
	}
	db, addr := startPostgresIn(t, filepath.Dir(initdb)), clitest.StartWithSchema(t, migrationSchema)
	db.exec("root", "shop", "CREATE TABLE likes (u int, n int, id int UNIQUE)",
		"INSERT INTO likes SELECT u, 7, CASE WHEN u > 1000 THEN u END FROM generate_series(1, 3000) u",
		"ALTER TABLE likes ADD CONSTRAINT has_id NOT NULL id NOT VALID")
	run := func(source settings) clitest.Result {
		source = source.with(settings{"ignore_columns": "id"})
		return clitest.Run(likesArgs(t, db, "import", addr, source, "--batch", "500")...)
	}

	run(nil).Expect(t, clitest.ExitFailed, "key_columns")
	run(settings{"key_columns": "u"}).Prints(t, 0, "created 3000")

	db.exec("root", "shop", "UPDATE likes SET id = u", "ALTER TABLE likes VALIDATE CONSTRAINT has_id")
	run(nil).Prints(t, 0, "existing 3000")
}

func TestKeyOfMergeTableIsNotTrusted(t *testing.T) {
	t.Parallel()
	db, addr := startMariaDB(t), clitest.StartWithSchema(t, migrationSchema)
	const columns = " (id int PRIMARY KEY, u int, n int) ENGINE = "
	db.exec("root", "shop", "CREATE TABLE a"+columns+"MyISAM", "CREATE TABLE b"+columns+"MyISAM",
		"INSERT INTO a VALUES (1, 1, 7), (2, 2, 7)", "INSERT INTO b VALUES (1, 3, 7), (2, 4, 7)",
		"CREATE TABLE likes"+columns+"MERGE UNION = (a, b)")
	run := func(source settings) clitest.Result {
		return clitest.Run(likesArgs(t, db, "import", addr, source, "--batch", "1")...)
	}

	run(nil).Expect(t, clitest.ExitFailed, "parent table", "key_columns")
	run(settings{"key_columns": "id,u", "ignore_columns": "id"}).Prints(t, 0, "created 4")
}

// The relays stand in for proxies that rewrite statements. Each keeps the length of the packet.
func TestMySQLBehindProxy(t *testing.T) {
	t.Parallel()
	db, addr := startMariaDB(t), clitest.StartWithSchema(t, migrationSchema)
	db.exec("root", "shop", "CREATE TABLE likes (u int PRIMARY KEY, n int) SELECT seq u, 7 n FROM seq_1_to_6000",
		"SET GLOBAL sql_select_limit = 5")
	run := func(old, new, step string, flags ...string) clitest.Result {
		relay := startRelay(t, db.addr, strings.NewReplacer(old, new).Replace, nil)
		source := settings{"urls": "mysql://app@" + relay + "/shop?tls=false"}
		return clitest.Run(likesArgs(t, db, step, addr, source, flags...)...)
	}

	run("sql_select_limit =", "@ql_select_limit =", "verify", "--full", "--repair").
		Expect(t, clitest.ExitNotChecked, "sql_select_limit", "proxy")

	// The scan skips one row, which only the server's count reveals.
	run("> 5000", "> 5001", "verify", "--full", "--repair").
		Expect(t, clitest.ExitNotChecked, "counts 6000 rows", "only 5999")
	wantEdges(t, addr, "like", nil)

	run("LIMIT 5000", "LIMIT 1000", "import", "--batch", "5000").Prints(t, 0, "created 6000")
	run("LIMIT 5000", "LIMIT 1000", "verify", "--full").Prints(t, 0, "no differences")
}

func TestIDsThatTableCannotHold(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			db, addr := start(t), clitest.StartWithSchema(t, migrationSchema)
			rows := "('?', 7), ('é', 7), ('ann', 7)"
			if scheme == "postgres" {
				db.exec("root", "postgres", "CREATE DATABASE old ENCODING LATIN1 TEMPLATE template0")
				rows = strings.Replace(rows, "'é'", "chr(233)", 1)
			} else {
				db.exec("root", "", "CREATE DATABASE old CHARACTER SET latin1", "GRANT SELECT ON old.* TO app@'%'",
					"SET GLOBAL init_connect = 'SET NAMES latin1'")
			}
			db.exec("root", "old", "CREATE TABLE likes_0 (u varchar(9) PRIMARY KEY, n int)",
				"CREATE TABLE likes_1 (u varchar(9) PRIMARY KEY, n int)", "INSERT INTO likes_0 VALUES "+rows)

			repair := func(source settings) clitest.Result {
				flags := []string{"--full", "--repair", "--save-dir", t.TempDir()}
				return clitest.Run(likesArgs(t, db, "verify", addr, source, flags...)...)
			}
			single := settings{"urls": db.url(db.account(), "old"), "table": "likes_0", "exact_ids": true}
			sharded := single.with(settings{"table": "likes_*", "tables": 2, "sharded_by": "u"})
			clitest.Run(likesArgs(t, db, "import", addr, single)...).Prints(t, 0, "created 3")
			for _, source := range []settings{single, sharded} {
				clitest.MustRun(t, "edge", "add", "user:🦎", "like", "note:7", "--addr", addr)
				clitest.MustRun(t, "edge", "delete", "user:é", "like", "note:7", "--addr", addr)

				repair(source).Prints(t, 0, "2 repaired")
				wantEdges(t, addr, "like", []string{"?>7", "é>7", "ann>7"})
				clitest.Run(likesArgs(t, db, "verify", addr, source)...).Prints(t, 0, "no differences")
			}

			// Neither an enum nor a UUID can hold arbitrary text.
			const id = "0190a6f2-3b7c-7d4e-8f10-123456789abc"
			enum := "ENUM('" + id + "')"
			if scheme == "postgres" {
				db.exec("root", "shop", "CREATE TYPE member AS "+enum)
				enum = "member"
			}
			for _, idType := range []string{enum, "uuid"} {
				db.exec("root", "shop", "DROP TABLE IF EXISTS likes",
					"CREATE TABLE likes (u "+idType+", n int PRIMARY KEY)",
					"INSERT INTO likes VALUES ('"+id+"', 1), ('"+id+"', 2), ('"+id+"', 3), ('"+id+"', 4)")
				addr = clitest.StartWithSchema(t, migrationSchema)
				repair(nil).Prints(t, 0, "4 repaired")
				for _, user := range []string{"user:🦎", "user:bob"} {
					clitest.MustRun(t, "edge", "add", user, "like", "note:1", "--addr", addr)
				}
				repair(nil).Prints(t, 0, "2 repaired")
			}
		})
	}
}

// The shard rule must see the bytes of the column, and must not see an ID that the column cannot hold.
func testSyncPassesIDsThatTableCannotHold(c *syncCluster, db syncDatabase) {
	const columns = "vertex_id=name,count:like:out=likes"
	var sources [][]string
	for _, charset := range []string{"latin1", "utf8mb3"} {
		for _, suffix := range []string{"", "_1", "_2"} {
			db.exec("CREATE TABLE " + charset + suffix + " (name VARCHAR(9) CHARACTER SET " + charset +
				" PRIMARY KEY, likes INT DEFAULT 0)")
		}
		db.exec("INSERT INTO " + charset + " (name) VALUES ('?'), ('é')")
		rule := "CONCAT('" + charset + "_', IF(name = '?', 9, LENGTH(name)))"
		sources = append(sources, countSource(db, charset, "user", columns),
			append(countSource(db, charset+"_*", "user", columns), "--shard-rule", rule))
	}
	db.exec("INSERT INTO latin1_1 (name) VALUES ('é')", "INSERT INTO utf8mb3_2 (name) VALUES ('é')")
	syncAll := func() {
		for _, source := range sources {
			c.syncOnce(source).Expect(c.T, 0)
		}
	}
	syncAll()

	c.likeNotes("🦎", 3)
	c.likeNotes("é", 2)
	syncAll()
	for _, table := range []string{"latin1", "utf8mb3"} {
		db.want("SELECT CONCAT(name, likes) FROM "+table, "?0", "é2")
	}
	db.want("SELECT likes FROM latin1_1 UNION ALL SELECT likes FROM utf8mb3_2", "2", "2")
}
