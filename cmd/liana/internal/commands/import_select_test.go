package commands

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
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
func votesArgs(t *testing.T, s *databaseServer, command, addr string, more ...string) []string {
	args := tableArgs(s, command, addr, "--table", "votes", "--to", "note=Post,comment=Comment",
		"--columns", "src=user_id,dst=target_id,dst_type=target_type")
	args = append(args, "--ignore-columns", "ref,label")
	if command == "import" {
		args = append(args, "--batch", "1", "--progress-file", filepath.Join(t.TempDir(), "progress"))
	}
	return append(args, more...)
}

func testWhere(t *testing.T, s *databaseServer) {
	node := startLianad(t)
	node.WaitReady(t)
	// The OR and the comment must not affect the conditions that the import adds.
	const where = "score > 5 OR score = 1 AND deleted_at IS NULL AND target_type NOT LIKE '%?%' -- upvotes"
	wantOutput(t, 0, "read 3 = created 3 ", votesArgs(t, s, "import", node.Addr, "--where", where)...)
	if out := node.run("edge count note:9 like --in --linearizable"); !slices.Contains(strings.Fields(out), "1") {
		t.Errorf("the post must have 1 like, got:\n%s", out)
	}
	verify := votesArgs(t, s, "verify", node.Addr, "--where", where)
	wantOutput(t, 0, "no differences", append(verify, "--samples", "40")...)
	wantOutput(t, 0, "3 source edges with 3 Liana edges: no differences", append(verify, "--full")...)
	wantOutput(t, 0, "2 source edges with 2 Liana edges: no differences",
		votesArgs(t, s, "verify", node.Addr, "--table", "post_likes", "--key-columns", "id", "--to", "note=Post",
			"--full")...)

	node.run("edge add user:94 like note:9") // The source has a row for this edge, but it is not selected.
	wantOutput(t, 0,
		"1 difference, 1 repaired, 0 left", append(verify, "--full", "--repair", "--save-dir", t.TempDir())...)

	for _, bad := range []string{
		"nothing = 1", "score = 1) OR (score = 2", "score = 1; DELETE FROM votes", "score = 1 ORDER BY id",
	} {
		liana(votesArgs(t, s, "import", node.Addr, "--where", bad)...).expect(t, exitFailed,
			"where: want an SQL condition")
	}

	// A selection that is ambiguous or empty changes nothing.
	before := node.sortedEdges()
	liana(votesArgs(t, s, "import", node.Addr)...).
		expect(t, exitFailed, `column "score"`, `column "deleted_at"`, `where: "score = 1"`,
			"row 3: user:93 like note:9")
	ignoreType := tableArgs(s, "import", node.Addr, "--table", "votes", "--columns", "src=user_id,dst=target_id",
		"--ignore-columns", "ref,label", "--dry-run")
	for where, want := range map[string]string{
		"score = 1": "target_type,deleted_at",
		"SCORE = 1 AND target_type <> 'deleted_at' AND target_type = 'Post' -- deleted_at": "deleted_at",
		"score = 1 AND id < 3": "target_type",
	} {
		args := append(slices.Clone(ignoreType), "--where", where)
		for column := range strings.SplitSeq(want, ",") {
			liana(args...).expect(t, exitFailed, `column "`+column+`"`)
			args = append(args, "--ignore-columns", column)
		}
		liana(args...).expect(t, 0)
	}
	s.exec("root", "shop",
		"CREATE TABLE no_votes (id INT PRIMARY KEY, user_id BIGINT, target_type VARCHAR(9), target_id BIGINT)")
	for flags, want := range map[string]string{
		"--where score=7": "matches nothing", "--table no_votes": "matches nothing",
		"--to note=post,comment=comment": "none is valid",
	} {
		liana(votesArgs(t, s, "import", node.Addr, strings.Fields(flags+" --policy skip")...)...).expect(t,
			exitFailed, want)
		for _, more := range []string{"", " --full --repair --save-dir " + t.TempDir()} {
			liana(votesArgs(t, s, "verify", node.Addr, strings.Fields(flags+more)...)...).expect(t,
				exitNotChecked, want)
		}
	}
	liana(votesArgs(t, s, "verify", node.Addr, "--where",
		"id = 1", "--full", "--repair", "--save-dir", t.TempDir())...).
		expect(t, exitNotChecked, "no valid like edges to a comment")
	if after := node.sortedEdges(); after != before {
		t.Errorf("got edges:\n%s\nwant:\n%s", after, before)
	}

	// A checkpoint is valid only for the selection that produced it.
	posts := votesArgs(t, s, "import", node.Addr, "--to", "note=Post", "--ignore-columns", "score,deleted_at")
	liana(posts...).expect(t, exitFailed, `"Comment" is not listed in the key to`)
	liana(append(posts, "--where", "id = 1")...).expect(t, 0, "starting from the beginning")
}

func testKeyColumns(t *testing.T, s *databaseServer) {
	_, addr := startFake(t)
	run := func(flags string) result {
		args := strings.Fields("--ignore-columns id,score,deleted_at --policy skip " + flags)
		for i := range args { // A plus sign stands for a space within an argument.
			args[i] = strings.ReplaceAll(args[i], "+", " ")
		}
		return liana(votesArgs(t, s, "import", addr, args...)...)
	}
	for flags, want := range map[string]string{
		"--table post_likes --key-columns id": "read 2 ",
		// An empty string is not NULL.
		"--table post_likes --key-columns label":                        "read 2 ",
		"--table post_likes --key-columns user_id,target_id":            "read 2 ",
		"--where target_type='Post' --key-columns target_id,user_id,id": "read 4 ",
	} {
		if r := run("--to note=Post " + flags); r.code != 0 || !strings.HasPrefix(r.stdout, want) {
			t.Errorf("%s: exit code %d, want 0 and %q in:\n%s%s", flags, r.code, want, r.stdout, r.stderr)
		}
	}
	for flags, want := range map[string]string{
		"--table post_likes":                "in key_columns",
		"--key-columns nothing":             "key columns:",
		"--key-columns weight":              "cannot be used for pagination",
		"--key-columns user_id":             "several rows have user_id=91",
		"--key-columns user_id --batch 100": "several rows have user_id=91",
		"--key-columns ref":                 "column ref is NULL",
		"--key-columns ref --batch 100":     "column ref is NULL",
		"--key-columns target_id,ref":       "column ref is NULL",
	} {
		if r := run("--to note=Post " + flags); r.code != exitFailed || !strings.Contains(r.stderr, want) {
			t.Errorf("%s: exit code %d, want %d and %q in:\n%s", flags, r.code, exitFailed, want, r.stderr)
		}
	}
}

// A date that overflows the conversion to microseconds must affect only its own row.
func testExtremeDates(t *testing.T, s *databaseServer) {
	s.exec("root", "shop", "CREATE TABLE likes (id INT PRIMARY KEY, day DATE, at TIMESTAMP)",
		`INSERT INTO likes VALUES (1, '5874897-12-31', '294276-12-31'), (2, '4714-11-24 BC', '4714-11-24 BC'), (3, '2020-01-01', '2020-01-01')`)
	_, addr := startFake(t)
	for _, column := range []string{"day", "at"} {
		r := liana(tableArgs(s, "import", addr, "--columns", "src=id,dst=id,time="+column, "--default-time",
			"reject", "--policy", "skip", "--ignore-columns", "day,at", "--time-zone", "UTC",
			"--progress-file", filepath.Join(t.TempDir(), "progress"))...)
		if r.code != exitPartial || !strings.HasPrefix(r.stdout, "read 3 ") ||
			!strings.HasSuffix(r.stdout, "rejected 2\n") {
			t.Errorf("%s: exit code %d, want 2 of 3 rows rejected:\n%s%s", column, r.code, r.stdout, r.stderr)
		}
	}
}

func TestImportRedisSkipsEveryKindOfBadRecord(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	s.run("SET quota:good 1", "SET views:1 1", "HSET follows:1 4 1378036800", "ZADD likes:1 1378036800 1",
		"SET quota:\xff 1", "SET quota:"+strings.Repeat("k", 600)+" 1", "SET quota:float 1.5",
		"SET quota:big 9223372036854775808",
		"SADD quota:set 1", "SET views:99999999999999999999 1", "SET likes:2 text",
		"ZADD likes:1 1378036800000 2 +inf 3 -inf 4 0 5 1378036800 \xff", "HSET follows:1 2 yesterday 3 NaN")
	node := startLianad(t)
	node.WaitReady(t)
	keys := []string{
		"--counter", "quota:*", "--counter", "views:{note}=note:views", "--zset", "likes:{user}=user:like:note",
		"--hash", "follows:{src}=user:follow:user",
	}
	r := liana(redisArgs(t, "import", s, node.Addr, append(keys, "--policy", "skip")...)...)
	r.expect(t, exitPartial, "the key is 606 bytes long", "is in the future")
	if r.stdout != "read 18 = created 5 + existing 0 + rejected 13\n" || strings.Count(r.stderr, "member ") != 13 {
		t.Errorf("got %s%s", r.stdout, r.stderr)
	}
	wantOutput(t, 0, "no differences", redisArgs(t, "verify", s, node.Addr, append(keys, "--full")...)...)
}

func TestDatabaseTimesIn1970StopImportAndRepair(t *testing.T) {
	t.Parallel()
	for scheme, c := range map[string]struct{ from, to, remedy string }{
		"postgres": {"time_s=made", "time=made", "columns: src=a,dst=b,time_s=made"},
		"redis":    {"--zset", "--score ms --zset", "score: s\n"},
	} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			source := strings.Join(startPairSource(t, scheme, [][3]int{{1, 2, 1378036800}})("follow"), " ")
			f, addr := startFake(t)
			run := func(command, flags string) result {
				return liana(strings.Fields("migrate " + command + " " + strings.Replace(source, c.from, c.to,
					1) + " --addr " + addr + " " + flags)...)
			}
			progress := "--progress-file " + filepath.Join(t.TempDir(), "progress")
			run("import", progress).expect(t, exitFailed, "are in 1970", c.remedy)
			run("verify", "--full --repair --save-dir "+t.TempDir()).expect(t, exitNotChecked, "are in 1970")
			if f.size() != 0 {
				t.Errorf("%d edges were written", f.size())
			}
			run("import", progress+" --allow-1970").expect(t, 0)
		})
	}
}
