package migrate_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv/mysqltest"
)

const jpaSchema = `vertices:
- {name: user, ids: string}
- {name: note, ids: string, metrics: [{name: views}]}
- {name: comment, ids: string}
edges: [{name: like, from: user, to: [note, comment]}, {name: vote, from: user, to: note, labels: one}]`

// testUUID returns a different random UUID for each number. Its last byte is zero, like the padding of a column.
func testUUID(n int) string {
	b := sha256.Sum256([]byte{byte(n)})
	b[6], b[8], b[15] = 0x40|b[6]&0xf, 0x80|b[8]&0x3f, 0
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// uuidLiteral returns the SQL constant of a UUID for a column type.
func uuidLiteral(sqlType, id string) string {
	digits := strings.ReplaceAll(id, "-", "")
	switch sqlType {
	case "uuid":
		return "'" + id + "'"
	case "bytea":
		return `'\x` + digits + "'"
	}
	return "x'" + digits + "'"
}

func TestTablesOfJPA(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			types := []string{"uuid", "bytea"}
			if scheme == "mysql" {
				types = []string{"uuid", "binary(16)", "binary(255)", "varbinary(255)"}
				t.Run("other formats", func(t *testing.T) { testOtherBinaryIDs(t, db) })
				t.Run("enums and booleans", func(t *testing.T) { testEnumsAndBits(t, db) })
			}
			for _, sqlType := range types {
				t.Run(sqlType, func(t *testing.T) { testUUIDTables(t, db, sqlType) })
			}
		})
	}
}

func testUUIDTables(t *testing.T, db *databaseServer, sqlType string) {
	id := func(n int) string { return uuidLiteral(sqlType, testUUID(n)) }
	create := func(table, definition string) {
		db.exec("root", "shop", "DROP TABLE IF EXISTS "+table,
			"CREATE TABLE "+table+" ("+strings.ReplaceAll(definition, "ID", sqlType)+")")
	}
	create("likes", "id ID PRIMARY KEY, u ID, n ID")
	create("as_set", "u ID, n ID, PRIMARY KEY (u, n)")
	create("as_list", "u ID NOT NULL, n ID NOT NULL")
	create("part_0", "u ID, n ID, PRIMARY KEY (u, n)")
	create("part_1", "u ID, n ID, PRIMARY KEY (u, n)")
	create("notes", "id ID PRIMARY KEY, views int")

	var want, statements []string
	for i := range 12 {
		pair := id(i/3) + ", " + id(20+i%3)
		want = append(want, testUUID(i/3)+">"+testUUID(20+i%3))
		statements = append(statements, "INSERT INTO likes VALUES ("+id(100+i)+", "+pair+")")
		for _, table := range []string{"as_set", "as_list", fmt.Sprint("part_", i/3%2)} {
			statements = append(statements, "INSERT INTO "+table+" VALUES ("+pair+")")
		}
	}
	middle := uuidLiteral(sqlType, "80000000-0000-4000-8000-800000000000")
	db.exec("root", "shop", append(statements, "INSERT INTO notes VALUES ("+id(20)+", 5)",
		"INSERT INTO likes VALUES ("+middle+", NULL, "+id(20)+")")...)

	// The import stops at the row without a user, which is in the middle of the table, and then resumes.
	addr := clitest.StartWithSchema(t, jpaSchema)
	rejects := filepath.Join(t.TempDir(), "rejects")
	args := likesArgs(t, db, "import", addr, nil, "--batch", "2", "--rejects", rejects)
	clitest.Run(args...).Expect(t, clitest.ExitFailed, "must not be NULL")
	if text, _ := os.ReadFile(rejects); !strings.Contains(string(text), "80000000") {
		t.Errorf("the rejects file does not show the key of the row:\n%q", text)
	}
	db.exec("root", "shop", "DELETE FROM likes WHERE u IS NULL")
	r := clitest.Run(args...)
	r.Expect(t, 0, "resuming after row")
	r.Prints(t, 0, "read 12 = created 12")
	wantEdges(t, addr, "like", want)

	for _, source := range []settings{
		{"table": "likes"}, {"table": "as_set"}, {"table": "as_list"},
		{"table": "part_?", "tables": 2, "sharded_by": "u"},
	} {
		run := func(step string, flags ...string) clitest.Result {
			return clitest.Run(likesArgs(t, db, step, addr, source, flags...)...)
		}
		run("import", "--batch", "5").Prints(t, 0, "existing 12")
		run("verify").Prints(t, 0, "no differences")

		// The repair looks up each difference again. One of the extra edges has an ID that is not a UUID.
		clitest.MustRun(t, "edge", "delete", "user:"+testUUID(1), "like", "note:"+testUUID(21), "--addr", addr)
		clitest.MustRun(t, "edge", "add", "user:"+testUUID(1), "like", "note:"+testUUID(30), "--addr", addr)
		clitest.MustRun(t, "edge", "add", "user:ann", "like", "note:"+testUUID(21), "--addr", addr)
		run("verify", "--full", "--repair", "--save-dir", t.TempDir()).Prints(t, 0, "3 repaired")
		wantEdges(t, addr, "like", want)
	}

	views := settings{
		"urls": db.url(db.account(), "shop"), "table": "notes",
		"vertex_type": "note", "columns": "vertex_id=id,metric:views=views",
	}
	clitest.MustRun(t, migrateArgs(t, "import", views, addr, "--progress-file", filepath.Join(t.TempDir(), "p"))...)
	wantOutput(t, 0, " 5 ", "counter", "get", "note:"+testUUID(20), "views", "--addr", addr)
}

func testOtherBinaryIDs(t *testing.T, db *databaseServer) {
	for _, tc := range []struct {
		name, value string
		// format is what the user must write, and id the result.
		format, id string
	}{
		// The middle of this value looks like the version of a UUID.
		{"swapped", "x'11efbaba4ccd780c95645b8c656024db'", ":swapped_uuid", "4ccd780c-baba-11ef-9564-5b8c656024db"},
		{"swapped_v1", "x'1026baba6ccd780c95645b8c656024db'", ":swapped_uuid", "6ccd780c-baba-1026-9564-5b8c656024db"},
		{"swapped_v4", "x'4026baba6ccd480c95645b8c656024db'", ":swapped_uuid", "6ccd480c-baba-4026-9564-5b8c656024db"},
		{"hash", "x'c4ca4238a0b923820dcc509a6f75849b'", ":uuid", "c4ca4238-a0b9-2382-0dcc-509a6f75849b"},
		{"text", "'sixteen_letters_'", "", "sixteen_letters_"},
	} {
		addr := clitest.StartWithSchema(t, jpaSchema)
		db.exec("root", "shop", "CREATE TABLE "+tc.name+" (u binary(16) PRIMARY KEY, n int)",
			"INSERT INTO "+tc.name+" VALUES ("+tc.value+", 7)")
		run := func(step, columns string, flags ...string) clitest.Result {
			source := settings{"table": tc.name, "columns": columns}
			return clitest.Run(likesArgs(t, db, step, addr, source, flags...)...)
		}

		if tc.format != "" {
			run("import", "src=u,dst=n").Expect(t, clitest.ExitFailed, "u"+tc.format, tc.id)
			wantEdges(t, addr, "like", nil)
		}
		run("import", "src=u,dst=n:uuid").Expect(t, clitest.ExitFailed, "needs a binary column")
		run("verify", "src=u"+tc.format+",dst=n", "--full", "--repair").Prints(t, 0, "1 repaired")
		wantEdges(t, addr, "like", []string{tc.id + ">7"})
	}
}

// The members of the ENUM are not in alphabetical order.
func testEnumsAndBits(t *testing.T, db *databaseServer) {
	db.exec("root", "shop", `CREATE TABLE votes (kind enum('POST', 'COMMENT'), up bit(1), u int, n int, ordinal tinyint,
		PRIMARY KEY (kind, up, u, n))`,
		"INSERT INTO votes SELECT 1 + seq % 2, seq % 3 = 0, seq, 7, seq % 2 FROM seq_1_to_12")
	addr := clitest.StartWithSchema(t, jpaSchema)

	for _, source := range []settings{
		{"columns": "src=u,dst=n,dst_type=kind", "to": "note=POST,comment=COMMENT"},
		{"columns": "src=u,dst=n,dst_type=ordinal", "to": "note=0,comment=1"},
		{"columns": "src=u,dst=n,label=up", "edge_type": "vote", "label": "up=1,down=0"},
	} {
		source = source.with(settings{"table": "votes", "ignore_columns": "kind,up,ordinal"})
		clitest.Run(likesArgs(t, db, "import", addr, source, "--batch", "1")...).Prints(t, 0, "read 12 ")
		clitest.Run(likesArgs(t, db, "verify", addr, source)...).Prints(t, 0, "no differences")
	}
	wantOutput(t, 0, "4", "edge", "count", "note:7", "vote", "--in", "--label", "up", "--addr", addr)
}

func TestKeysOfJPAInMySQL(t *testing.T) {
	t.Parallel()
	db := mysqltest.Start(t)
	db.Exec(t, `CREATE TABLE likes (kind enum('POST', 'COMMENT'), up bit(1), u binary(16), n int, t timestamp(6),
		PRIMARY KEY (kind, up, u, n))`)

	var want []string
	for i := range 12 {
		db.Exec(t, fmt.Sprintf("INSERT INTO likes VALUES (%d, %t, UUID_TO_BIN('%s', 1), 7, '2024-01-01 00:00:00.5')",
			1+i%2, i%3 == 0, testUUID(i)))
		want = append(want, testUUID(i)+">7@2024-01-01T00:00:00.5")
	}

	addr := clitest.StartWithSchema(t, jpaSchema)
	run := func(columns string) clitest.Result {
		source := edgeSettings("like").with(settings{
			"urls": db.URL(), "table": "likes", "columns": columns, "time_zone": "Europe/Berlin",
			"ignore_columns": "kind,up",
		})
		return clitest.Run(migrateArgs(t, "import", source, addr, "--batch", "1",
			"--progress-file", filepath.Join(t.TempDir(), "progress"))...)
	}

	run("src=u,dst=n,time=t").Expect(t, clitest.ExitFailed, "u:swapped_uuid")
	run("src=u:swapped_uuid,dst=n,time=t").Prints(t, 0, "read 12 = created 12")
	wantEdges(t, addr, "like", want)
}

func testSyncUUIDKeys(c *syncCluster, db syncDatabase) {
	for i := range 4 {
		for note := range i {
			c.run(fmt.Sprintf("edge add user:%s like note:%d", testUUID(i), note))
		}
	}
	c.run("edge add user:sixteen_letters_ like note:1")

	for _, width := range []int{16, 255} {
		// The UUID's first byte selects the table.
		table := fmt.Sprint("uuids", width, "_")
		for shard := range 2 {
			db.exec(fmt.Sprintf("CREATE TABLE %s%d (id binary(%d) PRIMARY KEY, likes int DEFAULT 0)",
				table, shard, width))
		}
		for i := range 4 {
			db.exec(fmt.Sprintf("INSERT INTO %s%d (id) VALUES (%s)", table, sha256.Sum256([]byte{byte(i)})[0]%2,
				uuidLiteral("binary", testUUID(i))))
		}

		source := slices.Concat(countSource(db, table+"?", "user", "vertex_id=id,count:like:out:note=likes"),
			[]string{"--shard-rule", "CONCAT('" + table + "', ASCII(id) % 2)"})
		counts := fmt.Sprintf("SELECT likes FROM %s0 UNION ALL SELECT likes FROM %[1]s1", table)
		c.syncOnce(source).Expect(c.T, 0)
		db.want(counts, "0", "1", "2", "3")

		// These changes arrive through the log, and one of them has no row.
		for _, user := range []string{testUUID(3), "sixteen_letters_"} {
			c.run("edge add user:" + user + " like note:9")
		}
		c.syncOnce(source).Expect(c.T, 0)
		db.want(counts, "0", "1", "2", "4")
		for _, user := range []string{testUUID(3), "sixteen_letters_"} {
			c.run("edge delete user:" + user + " like note:9")
		}
	}
}
