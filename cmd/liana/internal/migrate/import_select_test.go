package migrate_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// votesTable mixes posts and comments, upvotes and downvotes, and withdrawn votes. Only row 1 is a
// like of post 9.
var votesTable = []string{
	`CREATE TABLE votes (id INT PRIMARY KEY, user_id BIGINT, target_type VARCHAR(9), target_id BIGINT, score INT,
		deleted_at DATE, ref INT, label VARCHAR(9), weight FLOAT8)`,
	`INSERT INTO votes (id, user_id, target_type, target_id, score, deleted_at, ref, label) VALUES
		(1, 91, 'Post', 9, 1, NULL, 1, ''), (2, 92, 'Comment', 9, 1, NULL, 2, 'b'), (3, 93, 'Post', 9, -1, NULL, 3, 'c'),
		(4, 94, 'Post', 9, 1, '2024-01-05', NULL, 'd'), (5, 91, 'Post', 8, 1, NULL, 5, 'e')`,
	`CREATE VIEW post_likes AS SELECT * FROM votes WHERE target_type = 'Post' AND score = 1 AND deleted_at IS NULL`,
}

// otherVoteColumns lists the columns of votesTable that never have a role.
const otherVoteColumns = "ref,label,weight,score,deleted_at"

func TestImportAndVerifySelectedRows(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			s.exec("root", "shop", votesTable...)
			t.Run("where", func(t *testing.T) { testWhere(t, s) })
			t.Run("key columns", func(t *testing.T) { testKeyColumns(t, s) })
			t.Run("bad row in a bulk load", func(t *testing.T) { testBadRowInBulkLoad(t, s) })
			t.Run("time zone", func(t *testing.T) { testTimeZone(t, s) })
			t.Run("default time", func(t *testing.T) { testDefaultTime(t, s) })
			t.Run("join table", func(t *testing.T) { testJoinTable(t, s) })
			t.Run("votes", func(t *testing.T) { testAdviceForTableOfVotes(t, s) })
			if scheme == "postgres" {
				t.Run("extreme dates", func(t *testing.T) { testExtremeDates(t, s) })
			}
		})
	}
}

// votesArgs returns the arguments that import or verify the table "votes". An import reads one row
// per page.
func votesArgs(t *testing.T, s *databaseServer, command, addr string, source settings, more ...string) []string {
	votes := settings{
		"table":          "votes",
		"to":             "note=Post,comment=Comment",
		"columns":        "src=user_id,dst=target_id,dst_type=target_type",
		"ignore_columns": "ref,label,weight",
	}
	args := tableArgs(s, command, addr, votes.with(source))
	if command == "import" {
		args = append(args, "--batch", "1", "--progress-file", filepath.Join(t.TempDir(), "progress"))
	}
	return append(args, more...)
}

func testWhere(t *testing.T, s *databaseServer) {
	node := clitest.StartNode(t, "")
	// The OR and the comment must not affect the conditions that the import adds.
	const where = "score > 5 OR score = 1 AND deleted_at IS NULL AND target_type NOT LIKE '%?%' -- upvotes"
	wantOutput(t, 0, "read 3 = created 3 ", votesArgs(t, s, "import", node.Addr, settings{"where": where})...)
	if out := node.Run("edge count note:9 like --in --linearizable"); !slices.Contains(strings.Fields(out), "1") {
		t.Errorf("the post must have 1 like, got:\n%s", out)
	}
	verify := votesArgs(t, s, "verify", node.Addr, settings{"where": where})
	wantOutput(t, 0, "no differences", append(verify, "--samples", "40")...)
	wantOutput(t, 0, "3 source edges with 3 Liana edges: no differences", append(verify, "--full")...)
	wantOutput(t, 0, "2 source edges with 2 Liana edges: no differences",
		votesArgs(t, s, "verify", node.Addr, settings{
			"table": "post_likes", "key_columns": "id", "to": "note=Post", "ignore_columns": otherVoteColumns,
		}, "--full")...)

	node.Run("edge add user:94 like note:9") // The source has a row for this edge, but it is not selected.
	wantOutput(t, 0,
		"1 difference, 1 repaired, 0 left", append(verify, "--full", "--repair", "--save-dir", t.TempDir())...)

	for _, bad := range []string{
		"nothing = 1", "score = 1) OR (score = 2", "score = 1; DELETE FROM votes", "score = 1 ORDER BY id",
	} {
		clitest.Run(votesArgs(t, s, "import", node.Addr, settings{"where": bad})...).Expect(t, clitest.ExitFailed,
			"where: want an SQL condition")
	}

	// A selection that is ambiguous or empty changes nothing.
	before := node.SortedEdges()
	clitest.Run(votesArgs(t, s, "import", node.Addr, nil)...).
		Expect(t, clitest.ExitFailed, `column "score"`, `column "deleted_at"`, "row 3: user:93 like note:9")
	ignoreType := settings{"table": "votes", "columns": "src=user_id,dst=target_id"}
	for where, want := range map[string]string{
		"score = 1": "target_type,deleted_at",
		"SCORE = 1 AND target_type <> 'deleted_at' AND target_type = 'Post' -- deleted_at": "deleted_at",
		"score = 1 AND id < 3": "target_type,deleted_at",
	} {
		ignored := []string{"ref", "label", "weight"}
		dryRun := func() clitest.Result {
			source := ignoreType.with(settings{"where": where, "ignore_columns": ignored})
			return clitest.Run(tableArgs(s, "import", node.Addr, source, "--dry-run")...)
		}
		for column := range strings.SplitSeq(want, ",") {
			dryRun().Expect(t, clitest.ExitFailed, `column "`+column+`"`)
			ignored = append(ignored, column)
		}
		dryRun().Expect(t, 0)
	}
	s.exec("root", "shop",
		"CREATE TABLE no_votes (id INT PRIMARY KEY, user_id BIGINT, target_type VARCHAR(9), target_id BIGINT)")
	for _, c := range []struct{ key, value, want string }{
		{"where", "score=7", "matches nothing"},
		{"table", "no_votes", "matches nothing"},
		{"to", "note=post,comment=comment", "none is valid"},
	} {
		source := settings{c.key: c.value}
		clitest.Run(votesArgs(t, s, "import", node.Addr, source, "--policy", "skip")...).
			Expect(t, clitest.ExitFailed, c.want)
		for _, flags := range [][]string{nil, {"--full", "--repair", "--save-dir", t.TempDir()}} {
			clitest.Run(votesArgs(t, s, "verify", node.Addr, source, flags...)...).
				Expect(t, clitest.ExitNotChecked, c.want)
		}
	}
	firstRow := settings{"where": "id = 1", "ignore_columns": otherVoteColumns}
	clitest.Run(votesArgs(t, s, "verify", node.Addr, firstRow, "--full", "--repair", "--save-dir", t.TempDir())...).
		Expect(t, clitest.ExitNotChecked, "no valid like edges to a comment")
	if after := node.SortedEdges(); after != before {
		t.Errorf("got edges:\n%s\nwant:\n%s", after, before)
	}

	// A checkpoint is valid only for the selection that produced it.
	progress := filepath.Join(t.TempDir(), "progress")
	run := func(source settings) clitest.Result {
		return clitest.Run(votesArgs(t, s, "import", node.Addr, source, "--progress-file", progress)...)
	}
	posts := settings{"to": "note=Post", "ignore_columns": otherVoteColumns}
	run(posts).Expect(t, clitest.ExitFailed, `"Comment" is not listed in the key to`)
	run(posts.with(settings{"where": "id = 1"})).Expect(t, 0, "starting from the beginning")
}

func testKeyColumns(t *testing.T, s *databaseServer) {
	_, addr := clitest.StartFake(t)
	posts := settings{"to": "note=Post", "ignore_columns": "id," + otherVoteColumns}
	run := func(source settings, batch string) clitest.Result {
		return clitest.Run(votesArgs(t, s, "import", addr, posts.with(source), "--policy", "skip", "--batch", batch)...)
	}

	for _, c := range []struct {
		source settings
		want   string
	}{
		{settings{"table": "post_likes", "key_columns": "id"}, "read 2 "},
		// An empty string is not NULL.
		{settings{"table": "post_likes", "key_columns": "label"}, "read 2 "},
		{settings{"table": "post_likes", "key_columns": "user_id,target_id"}, "read 2 "},
		{settings{"where": "target_type='Post'", "key_columns": "target_id,user_id,id"}, "read 4 "},
	} {
		if r := run(c.source, "1"); r.Code != 0 || !strings.HasPrefix(r.Stdout, c.want) {
			t.Errorf("%v: exit code %d, want 0 and %q in:\n%s%s", c.source, r.Code, c.want, r.Stdout, r.Stderr)
		}
	}

	for _, c := range []struct{ key, value, batch, want string }{
		{"table", "post_likes", "1", "in key_columns"},
		{"key_columns", "nothing", "1", "key columns:"},
		{"key_columns", "weight", "1", "cannot be used for pagination"},
		{"key_columns", "user_id", "1", "several rows have user_id=91"},
		{"key_columns", "user_id", "100", "several rows have user_id=91"},
		{"key_columns", "ref", "1", "column ref is NULL"},
		{"key_columns", "ref", "100", "column ref is NULL"},
		{"key_columns", "target_id,ref", "1", "column ref is NULL"},
	} {
		if r := run(settings{c.key: c.value}, c.batch); r.Code != clitest.ExitFailed ||
			!strings.Contains(r.Stderr, c.want) {
			t.Errorf("%+v: exit code %d, want %d in:\n%s", c, r.Code, clitest.ExitFailed, r.Stderr)
		}
	}
}

// A date that overflows the conversion to microseconds must affect only its own row.
func testExtremeDates(t *testing.T, s *databaseServer) {
	s.exec("root", "shop", "CREATE TABLE likes (id INT PRIMARY KEY, day DATE, at TIMESTAMP)",
		`INSERT INTO likes VALUES (1, '5874897-12-31', '294276-12-31'), (2, '4714-11-24 BC', '4714-11-24 BC'), (3, '2020-01-01', '2020-01-01')`)
	_, addr := clitest.StartFake(t)
	for _, column := range []string{"day", "at"} {
		r := clitest.Run(tableArgs(s, "import", addr, settings{
			"columns":        "src=id,dst=id,time=" + column,
			"default_time":   "reject",
			"ignore_columns": "day,at",
			"time_zone":      "UTC",
		}, "--policy", "skip", "--progress-file", filepath.Join(t.TempDir(), "progress"))...)
		if r.Code != clitest.ExitPartial || !strings.HasPrefix(r.Stdout, "read 3 ") ||
			!strings.HasSuffix(r.Stdout, "rejected 2\n") {
			t.Errorf("%s: exit code %d, want 2 of 3 rows rejected:\n%s%s", column, r.Code, r.Stdout, r.Stderr)
		}
	}
}

func TestImportRedisSkipsEveryKindOfBadRecord(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SET quota:good 1", "SET views:1 1", "HSET follows:1 4 1378036800", "ZADD likes:1 1378036800 1",
		"SET quota:\xff 1", "SET quota:"+strings.Repeat("k", 600)+" 1", "SET quota:float 1.5",
		"SET quota:big 9223372036854775808",
		"SADD quota:set 1", "SET views:99999999999999999999 1", "SET likes:2 text",
		"ZADD likes:1 1378036800000 2 +inf 3 -inf 4 0 5 1378036800 \xff", "HSET follows:1 2 yesterday 3 NaN")
	node := clitest.StartNode(t, "")
	keys := settings{
		"counter": []string{"quota:*", "views:{note}=note:views"},
		"zset":    "likes:{user}=user:like:note",
		"hash":    "follows:{src}=user:follow:user",
	}
	r := clitest.Run(redisArgs(t, "import", s, node.Addr, keys, "--policy", "skip")...)
	r.Expect(t, clitest.ExitPartial, "the key is 606 bytes long", "is in the future")
	if r.Stdout != "read 18 = created 5 + existing 0 + rejected 13\n" || strings.Count(r.Stderr, "member ") != 13 {
		t.Errorf("got %s%s", r.Stdout, r.Stderr)
	}
	wantOutput(t, clitest.ExitPartial, "no differences", redisArgs(t, "verify", s, node.Addr, keys, "--full")...)
}

func TestDatabaseTimesIn1970StopImportAndRepair(t *testing.T) {
	t.Parallel()
	for scheme, c := range map[string]struct {
		mistake settings
		remedy  string
	}{
		"postgres": {settings{"columns": "src=a,dst=b,time=made"}, "the role time_s"},
		"redis":    {settings{"score": "ms"}, "s for seconds"},
	} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			source := startPairSource(t, scheme, [][3]int{{1, 2, 1378036800}})("follow").with(c.mistake)
			f, addr := clitest.StartFake(t)
			run := func(command, flags string) clitest.Result {
				return clitest.Run(migrateArgs(t, command, source, addr, strings.Fields(flags)...)...)
			}
			progress := "--progress-file " + filepath.Join(t.TempDir(), "progress")
			run("import", progress).Expect(t, clitest.ExitFailed, "are in 1970", c.remedy)
			run("verify", "--full --repair --save-dir "+t.TempDir()).Expect(t, clitest.ExitNotChecked, "are in 1970")
			if f.Size() != 0 {
				t.Errorf("%d edges were written", f.Size())
			}
			source["allow_1970"] = true
			run("import", progress).Expect(t, 0)
		})
	}
}
