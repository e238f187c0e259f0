package migrate_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// likesArgs returns the arguments that import or verify the columns u and n of the table "likes".
func likesArgs(t *testing.T, s *databaseServer, step, addr string, source settings, more ...string) []string {
	args := tableArgs(s, step, addr, settings{"columns": "src=u,dst=n"}.with(source))
	if step == "import" {
		args = append(args, "--progress-file", filepath.Join(t.TempDir(), "progress"))
	}
	return append(args, more...)
}

func TestRowLevelSecurityIsRefused(t *testing.T) {
	t.Parallel()
	db, addr := startPostgres(t), clitest.StartWithSchema(t, migrationSchema)
	db.exec("root", "shop", "CREATE TABLE likes (u int PRIMARY KEY, n int)",
		"INSERT INTO likes SELECT u, u % 10 FROM generate_series(1, 10000) u",
		"CREATE ROLE app LOGIN PASSWORD $$"+clitest.SourcePassword+"$$", "GRANT SELECT ON likes TO app",
		"ALTER TABLE likes ENABLE ROW LEVEL SECURITY", "CREATE POLICY public_notes ON likes USING (n <> 0)")
	run := func(step string, flags ...string) clitest.Result {
		source := settings{"urls": db.url("app", "shop") + "?row_security=on"}
		return clitest.Run(likesArgs(t, db, step, addr, source, flags...)...)
	}

	run("import").Expect(t, clitest.ExitFailed, "row-level security", "BYPASSRLS")
	run("verify", "--full", "--repair").Expect(t, clitest.ExitNotChecked, "BYPASSRLS")
	wantEdges(t, addr, "like", nil)

	db.exec("root", "shop", "ALTER ROLE app BYPASSRLS")
	run("import").Prints(t, 0, "created 10000")
}

func TestDefaultRowLimitOfMySQLIsIgnored(t *testing.T) {
	t.Parallel()
	db, addr := startMariaDB(t), clitest.StartWithSchema(t, migrationSchema)
	db.exec("root", "shop", "CREATE TABLE likes (u int PRIMARY KEY, n int) SELECT seq u, 7 n FROM seq_1_to_20",
		"SET GLOBAL sql_select_limit = 5")
	clitest.Run(likesArgs(t, db, "verify", addr, nil, "--full", "--repair")...).Prints(t, 0, "20 repaired")
}

func TestIDsInColumnThatIgnoresCase(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			db, addr := start(t), clitest.StartWithSchema(t, migrationSchema)
			ignoresCase, exact := "varchar(20)", "varchar(20) COLLATE utf8mb4_bin"
			if scheme == "postgres" {
				ignoresCase, exact = "citext", "text"
				db.exec("root", "shop", "CREATE EXTENSION citext")
			}
			fill := func(idType, rows string) {
				db.exec("root", "shop", "DROP TABLE IF EXISTS likes",
					"CREATE TABLE likes (id int PRIMARY KEY, u "+idType+", n int)", "INSERT INTO likes VALUES "+rows)
			}

			for _, second := range []string{"ANN", "Bob", "änn"} {
				fill(ignoresCase, fmt.Sprintf("(1, 'ann', 1), (2, '%s', 2)", second))
				clitest.Run(likesArgs(t, db, "import", addr, nil)...).
					Expect(t, clitest.ExitFailed, second, "exact_ids: true")
				clitest.Run(likesArgs(t, db, "verify", addr, nil, "--full", "--repair")...).
					Expect(t, clitest.ExitNotChecked, "exact_ids")
			}
			wantEdges(t, addr, "like", nil)

			clitest.Run(likesArgs(t, db, "import", addr, settings{"exact_ids": true}, "--dry-run")...).Expect(t, 0)
			fill(exact, "(1, 'ann', 1), (2, 'ANN', 2)")
			clitest.Run(likesArgs(t, db, "import", addr, nil, "--dry-run")...).Expect(t, 0)
			fill(ignoresCase, "(1, 'ann', 1), (2, 'bob', 2)")
			clitest.Run(likesArgs(t, db, "import", addr, nil)...).Prints(t, 0, "created 2")
		})
	}
}

// The sample omits the 200 rows in the middle.
func TestLateIDInOtherCaseStopsImport(t *testing.T) {
	t.Parallel()
	db, addr := startMariaDB(t), clitest.StartWithSchema(t, migrationSchema)
	db.exec("root", "shop", "CREATE TABLE likes (id int PRIMARY KEY, u varchar(20), n int) "+
		"SELECT seq id, IF(seq = 50100, 'Ann', 'ann') u, seq n FROM seq_1_to_100200")

	clitest.Run(likesArgs(t, db, "import", addr, settings{"where": "id % 100 = 0"}, "--mode", "bulk", "--yes")...).
		Expect(t, clitest.ExitFailed, "stopped at the row id=50100", "exact_ids: true")
	wantEdges(t, addr, "like", nil)
}

func TestTablesThatWouldBeMisread(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			addr := clitest.StartWithSchema(t, "vertices: [{name: user, ids: string}, {name: note}]\n"+
				"edges: [{name: like, from: user, to: note, ttl: 30d}]")
			run := func(source settings) clitest.Result {
				return clitest.Run(likesArgs(t, db, "import", addr, source)...)
			}

			// The like is older than the ttl, so it would be deleted if its own expiry were lost.
			dateType, never := "datetime", "2099-12-31"
			if scheme == "postgres" {
				dateType, never = "timestamp", "infinity"
			}
			db.exec("root", "shop", "CREATE TABLE likes (u int PRIMARY KEY, n int, t "+dateType+", x "+dateType+")",
				"INSERT INTO likes VALUES (1, 7, '2024-01-01', '"+never+"')")
			run(settings{"columns": "src=u,dst=n,time=t,expire_at=x", "time_zone": "+05:30"}).Expect(t, 0)
			wantEdges(t, addr, "like", []string{"1>7@2023-12-31T18:30:00"})

			alias := strings.Replace(db.url(db.account(), "shop"), "127.0.0.1", "localhost", 1)
			run(settings{"urls": []string{db.url(db.account(), "shop"), alias}, "tables": 2}).
				Expect(t, clitest.ExitFailed, "are the same table")
			if scheme != "postgres" {
				return
			}

			db.exec("root", "shop", "CREATE TABLE child () INHERITS (likes)", "INSERT INTO child (u, n) VALUES (1, 8)")
			run(nil).Expect(t, clitest.ExitFailed, "parent table", "key_columns")

			db.exec("root", "shop", "CREATE EXTENSION postgres_fdw",
				"CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw", "CREATE USER MAPPING FOR root SERVER s",
				"CREATE FOREIGN TABLE remote (u int, n int) SERVER s")
			run(settings{"table": "remote", "key_columns": "u"}).Expect(t, clitest.ExitFailed, "foreign table")

			db.exec("root", "shop", "CREATE EXTENSION citext", "CREATE DOMAIN user_name AS citext",
				"CREATE TABLE named (u user_name, n int PRIMARY KEY)",
				"INSERT INTO named VALUES ('ann', 1), ('Ann', 2)")
			run(settings{"table": "named"}).Expect(t, clitest.ExitFailed, "exact_ids")
		})
	}
}
