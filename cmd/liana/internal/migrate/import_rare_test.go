package migrate_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// These tests have a value that says that a row does not count, in a place that a sample misses.

func TestImportRefusesColumnWithLateValueInStandardInput(t *testing.T) {
	t.Parallel()
	f, addr := clitest.StartFake(t)
	var text strings.Builder
	for user := range 3000 {
		fmt.Fprintf(&text, "%d,7,%0100d,0\n", user, user)
	}
	text.WriteString("9999,7,1,1\n")

	run := func(flags ...string) clitest.Result {
		args := clitest.ImportArgs(addr, "-", append(flags, "--columns", "src,dst,-,-", "--ignore-columns", "3",
			"--policy", "skip")...)
		return clitest.RunWith(commands.Config{Stdin: strings.NewReader(text.String())}, args...)
	}
	run().Expect(t, clitest.ExitFailed, "nothing was written", `column "4": "0"`)
	run("--where", "4=0").Expect(t, clitest.ExitFailed, "if no row cancels another", "--duplicates first")
	run("--where", "4=0", "--duplicates", "first").Expect(t, 0)
	if f.Size() != 3000 {
		t.Errorf("got %d edges, want 3000", f.Size())
	}
}

func TestImportRejectsLateKeyInStandardInput(t *testing.T) {
	t.Parallel()
	f, addr := clitest.StartFake(t)
	text := strings.Repeat(`{"src":1,"dst":7}`+strings.Repeat(" ", 3000)+"\n", 1000) + `{"src":2,"dst":7,"off":true}`

	clitest.RunWith(commands.Config{Stdin: strings.NewReader(text)}, clitest.ImportArgs(addr, "-")...).
		Expect(t, clitest.ExitFailed, `line 1001: the key "off" is neither mapped nor ignored`)
	if f.Size() != 1 {
		t.Errorf("got %d edges, want 1", f.Size())
	}
}

// Another value may appear at any time, so one value does not excuse the column.
func TestImportRefusesUniformValuesInRedis(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	_, addr := clitest.StartFake(t)
	s.Run("ZADD votes:1 1 7 1 8")

	clitest.Run(redisArgs(t, "import", s, addr, settings{"zset": "votes:{user}=user:like:note", "score": "none"})...).
		Expect(t, clitest.ExitFailed, "nothing was written", `column "value": "1"`)
}

func testRareValuesInTable(t *testing.T, s *databaseServer) {
	const rows = 100_200 // The sample omits the 200 rows in the middle.
	numbers := map[string]string{"mysql": "seq_1_to_%d", "postgres": "generate_series(1, %d) seq"}[s.scheme]
	s.exec("root", "shop", "CREATE TABLE likes (id INT PRIMARY KEY, u INT, n INT, cancel SMALLINT)",
		fmt.Sprintf("INSERT INTO likes SELECT seq, seq, 7, 0 FROM "+numbers, rows))
	cancel := func(id int) {
		s.exec("root", "shop", "UPDATE likes SET cancel = 0 WHERE cancel = 1",
			fmt.Sprint("UPDATE likes SET cancel = 1 WHERE id = ", id))
	}

	f, addr := clitest.StartFake(t)
	progress := filepath.Join(t.TempDir(), "progress")
	source := settings{"columns": "src=u,dst=n", "where": "id % 100 = 0"}
	args := func(command string, flags ...string) []string { return tableArgs(s, command, addr, source, flags...) }

	cancel(rows)
	clitest.Run(args("import", "--progress-file", progress)...).
		Expect(t, clitest.ExitFailed, "nothing was written", `column "cancel": "0", "1"`)

	cancel(50_100)
	clitest.Run(args("import", "--progress-file", progress)...).
		Expect(t, clitest.ExitFailed, "nothing was written", `column "cancel": "0"`)
	clitest.Run(args("verify", "--full")...).Expect(t, clitest.ExitNotChecked, `column "cancel": "0"`)

	source["where"] = "id % 100 = 0 AND cancel = 0"
	clitest.Run(args("import", "--progress-file", progress)...).Expect(t, 0)
	if f.Size() != rows/100-1 || f.Edges[clitest.Key("like", 50_100, 7)] != nil {
		t.Errorf("got %d edges, want all but the canceled one", f.Size())
	}
}

func testRareValuesInShards(t *testing.T, s *databaseServer) {
	const shards = 256
	var statements []string
	for shard := range shards {
		statements = append(statements, fmt.Sprintf("CREATE TABLE shard_%03d (id INT PRIMARY KEY, u INT, n INT, "+
			"gone DATETIME) ENGINE=MEMORY SELECT seq id, %[1]d u, seq n FROM seq_1_to_1000", shard))
	}
	s.exec("root", "shop", append(statements, "UPDATE shard_255 SET gone = NOW() WHERE id > 990")...)

	// The sample has 100,000 of the 256,000 rows.
	_, addr := clitest.StartFake(t)
	clitest.Run(tableArgs(s, "import", addr, settings{"table": "shard_*", "tables": 256, "columns": "src=u,dst=n"},
		"--dry-run")...).
		Expect(t, clitest.ExitFailed, `column "gone": NULL, "2`)

	// One of those rows cancels a like that is not in the sample.
	s.exec("root", "shop", "UPDATE shard_255 SET n = 500 WHERE id = 995")
	clitest.Run(tableArgs(s, "import", addr, settings{"table": "shard_*", "tables": 256, "columns": "src=u,dst=n",
		"where": "gone IS NULL"}, "--dry-run")...).Expect(t, clitest.ExitFailed, "id=500 of", "and id=995 of")
}
