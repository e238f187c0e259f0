package migrate_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const voteSchema = `vertices: [{name: user}, {name: note}]
edges: [{name: like, from: user, to: note, labels: one, allowed_labels: [up, down]}]`

// series returns a table whose column seq has the numbers from 1 to n.
func (s *databaseServer) series(n int) string {
	if s.scheme == "postgres" {
		return fmt.Sprintf("generate_series(1, %d) seq", n)
	}
	return fmt.Sprintf("seq_1_to_%d", n)
}

// localTimeType returns the type of a time without a zone.
func (s *databaseServer) localTimeType() string {
	if s.scheme == "postgres" {
		return "timestamp"
	}
	return "datetime"
}

func testBadRowInBulkLoad(t *testing.T, db *databaseServer) {
	db.exec("root", "shop", "CREATE TABLE holes (id int PRIMARY KEY, u int, n int)",
		"INSERT INTO holes SELECT seq, NULLIF(seq, 2001), 7 FROM "+db.series(5000))
	addr := clitest.StartWithSchema(t, migrationSchema)
	args := likesArgs(t, db, "import", addr, settings{"table": "holes"}, "--mode", "bulk", "--yes")

	clitest.Run(args...).Expect(t, clitest.ExitFailed, "imported nothing", "id=2001")
	wantEdges(t, addr, "like", nil)

	db.exec("root", "shop", "DELETE FROM holes WHERE u IS NULL")
	clitest.Run(args...).Prints(t, 0, "created 4999")
}

func testTimeZone(t *testing.T, db *databaseServer) {
	now := time.Now().UTC()
	inShanghai := now.Add(8 * time.Hour).Format(time.DateTime)
	db.exec("root", "shop", "CREATE TABLE zoned (u int PRIMARY KEY, n int, t "+db.localTimeType()+")",
		"INSERT INTO zoned VALUES (1, 7, '2020-01-01 08:00:00'), (2, 7, '"+inShanghai+"')")
	addr := clitest.StartWithSchema(t, migrationSchema)
	zoned := settings{"table": "zoned", "columns": "src=u,dst=n,time=t"}
	run := func(source settings, flags string) clitest.Result {
		return clitest.Run(likesArgs(t, db, "import", addr, zoned.with(source), strings.Fields(flags)...)...)
	}

	for _, flags := range []string{"", "--dry-run", "--policy skip", "--mode bulk --yes"} {
		run(nil, flags).Expect(t, clitest.ExitFailed, "nothing was written", "time_zone: '+08:00'")
	}
	run(settings{"where": "u=1"}, "").Expect(t, clitest.ExitFailed, "nothing was written", "time_zone: '+08:00'")
	run(settings{"time_zone": "+00:00"}, "--mode bulk --yes").
		Expect(t, clitest.ExitFailed, "imported nothing", "future", "time_zone")
	run(settings{"where": "u=1", "time_zone": "-03:30"}, "--dry-run").Prints(t, 0, "2020-01-01T11:30:00Z")
	wantEdges(t, addr, "like", nil)

	run(settings{"time_zone": "+08:00"}, "--mode bulk --yes").Expect(t, 0)
	wantOutput(t, 0, "2020-01-01T00:00:00Z", "edge", "list", "user:1", "like", "--addr", addr)
	wantOutput(t, 0, now.Format(time.RFC3339), "edge", "list", "user:2", "like", "--addr", addr)
}

func testDefaultTime(t *testing.T, db *databaseServer) {
	db.exec("root", "shop", "CREATE TABLE undated (u int PRIMARY KEY, n int, t int)",
		"INSERT INTO undated VALUES (1, 7, NULL), (2, 7, 0)")

	for _, column := range []settings{{"ignore_columns": "t"}, {"columns": "src=u,dst=n,time_s=t"}} {
		addr := clitest.StartWithSchema(t, migrationSchema)
		source := column.with(settings{"table": "undated", "default_time": "2020-01-01T00:00:00Z"})
		clitest.Run(likesArgs(t, db, "import", addr, source)...).Expect(t, 0)
		wantEdges(t, addr, "like", []string{"1>7@2020-01-01T00:00:00", "2>7@2020-01-01T00:00:00"})
		clitest.Run(likesArgs(t, db, "verify", addr, source, "--full")...).Prints(t, 0, "no differences")
	}

	addr := clitest.StartWithSchema(t, migrationSchema)
	source := settings{"table": "undated", "columns": "src=u,dst=n,time_s=t"}
	clitest.Run(likesArgs(t, db, "import", addr, source)...).
		Expect(t, clitest.ExitFailed, "u=1", "default_time: 1970-01-02", "default_time: reject")
	wantEdges(t, addr, "like", nil)

	source = source.with(settings{"default_time": "1970-01-02", "time_zone": "UTC"})
	wantNoWarning(t, clitest.Run(likesArgs(t, db, "import", addr, source)...))
	wantEdges(t, addr, "like", []string{"1>7", "2>7"})
}

func testJoinTable(t *testing.T, db *databaseServer) {
	db.exec("root", "shop", "CREATE TABLE joined (u bigint NOT NULL, n bigint NOT NULL)",
		"INSERT INTO joined SELECT seq % 50, seq FROM "+db.series(5000), "INSERT INTO joined VALUES (1, 1), (1, 1)")
	addr := clitest.StartWithSchema(t, migrationSchema)
	run := func(step string, source settings, flags string) clitest.Result {
		return clitest.Run(likesArgs(t, db, step, addr, source.with(settings{"table": "joined"}),
			strings.Fields(flags)...)...)
	}

	run("import", nil, "").Prints(t, 0, "created 5000 + existing 2")
	run("verify", nil, "--full").Prints(t, 0, "no differences")

	// A page may end within the repeats, but not within rows that differ.
	run("import", settings{"key_columns": "u,n", "where": "n<4"}, "--batch 1").Prints(t, 0, "read 3 ")
	db.exec("root", "shop", "DELETE FROM joined WHERE n > 3",
		"ALTER TABLE joined ADD t "+db.localTimeType()+" DEFAULT '2020-01-01'",
		"INSERT INTO joined VALUES (1, 1, '2021-01-01')")
	timed := settings{"columns": "src=u,dst=n,time=t", "time_zone": "+08:00", "duplicates": "last"}
	run("import", timed.with(settings{"key_columns": "u,n"}), "--batch 1").
		Expect(t, clitest.ExitFailed, "several rows have u=1 n=1")
	run("import", timed.with(settings{"key_columns": "u,n,t"}), "--batch 1").Prints(t, 0, "read 4 ")
	run("import", timed, "--batch 1").Prints(t, 0, "read 6 ")
}

// wantVotes checks that there are two upvotes, one downvote and no other edges.
func wantVotes(t *testing.T, addr string) {
	t.Helper()
	exported := clitest.MustRun(t, "export", "edges", "--addr", addr)
	want := map[string]int{`"up"`: 2, `"down"`: 1, "user:": 3}
	got := make(map[string]int)
	for text := range want {
		got[text] = strings.Count(exported, text)
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func testAdviceForTableOfVotes(t *testing.T, db *databaseServer) {
	db.exec("root", "shop", "CREATE TABLE ballots (u int PRIMARY KEY, n int, vote int)",
		"INSERT INTO ballots VALUES (1, 7, 1), (2, 7, -1), (3, 7, 0), (4, 7, 1)")
	addr := clitest.StartWithSchema(t, voteSchema)
	progress := filepath.Join(t.TempDir(), "progress")
	run := func(source settings) clitest.Result {
		source = source.with(settings{"table": "ballots"})
		return clitest.Run(likesArgs(t, db, "import", addr, source, "--progress-file", progress)...)
	}

	run(nil).Expect(t, clitest.ExitFailed, `column "vote": "1", "-1", "0"`, "a filter or a label")
	run(settings{"columns": "src=u,dst=n,label=vote", "label": "up=1,down=-1", "where": "vote != 0"}).Expect(t, 0)
	wantVotes(t, addr)
}

func TestFileOfVotesNeedsLabelColumn(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, voteSchema)
	args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, "user,note,vote\n1,7,1\n2,7,-1\n3,7,0\n4,7,1\n"))
	clitest.Run(args...).Expect(t, clitest.ExitFailed, `column "vote": "1", "-1", "0"`, "a filter or a label")

	args = append(args, "--columns", "src=user,dst=note,label=vote", "--label", "up=1,down=-1", "--where", "vote!=0")
	clitest.Run(args...).Expect(t, 0)
	wantVotes(t, addr)

	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "user,note,vote\n1,8,2\n2,8,3\n3,8,3\n"))...).
		Expect(t, clitest.ExitFailed, `column "vote": "2", "3"`)
}

func TestImportRefusesFlagsWithoutEffect(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "1,7\n"), "--time-zone", "+08:00")...).
		Expect(t, clitest.ExitFailed, "--time-zone applies to no column")
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, `{"src":1,"dst":7}`), "--comment", "#")...).
		Expect(t, clitest.ExitFailed, "do not apply to JSON Lines")
}
