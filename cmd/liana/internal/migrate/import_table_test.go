package migrate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// databases maps URL schemes to functions that start a server, or skip if it is not installed.
var databases = map[string]func(testing.TB) *databaseServer{"mysql": startMariaDB, "postgres": startPostgres}

// account returns the database user for imports.
func (s *databaseServer) account() string {
	return map[string]string{"mysql": "app", "postgres": "root"}[s.scheme]
}

// tableArgs returns the arguments that import or verify the table "likes". The keys in source
// replace those that select this table.
func tableArgs(s *databaseServer, command, addr string, source settings, flags ...string) []string {
	likes := edgeSettings("like").with(settings{"urls": s.url(s.account(), "shop"), "table": "likes"})
	return migrateArgs(s.t, command, likes.with(source), addr, flags...)
}

// The table covers unsigned IDs, zero dates, NULL, time zones, character sets and duplicates.
func TestImportTableCornerCases(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			s.exec("root", "shop", cornerCases[scheme]...)
			f, addr := clitest.StartFake(t)
			progress := filepath.Join(t.TempDir(), "progress")
			source := settings{
				"columns":        "src=user_id,dst=post_id,time=created_at,prop:name=name",
				"time_zone":      "+05:30",
				"ignore_columns": "stamp",
				"default_time":   "1970-01-02",
			}
			run := func(changes settings) clitest.Result {
				return clitest.Run(tableArgs(s, "import", addr, source.with(changes), "--progress-file", progress,
					"--policy", "skip")...)
			}
			r := run(nil)
			r.Expect(t, clitest.ExitPartial,
				"row 1: src: id 18446744073709551615 is outside 0 to 18446744073709551614",
				"row 10: dst: must not be NULL")
			if r.Stdout != "read 12 = created 9 + existing 1 + rejected 2\n" {
				t.Errorf("got %s%s", r.Stdout, r.Stderr)
			}
			if strings.Contains(r.Stderr+r.Stdout, clitest.SourcePassword) {
				t.Error("the output contains the password")
			}
			check := func(src, dst uint64, at, name string) {
				t.Helper()
				e := f.Edges[clitest.Key("like", src, dst)]
				if e == nil || cli.FormatTime(e.Time) != at || e.Properties["name"] != name {
					t.Errorf("%d likes %d: got %v", src, dst, e)
				}
			}
			const maxSigned = 1 << 63
			check(18446744073709551614, maxSigned, "2020-06-30T18:30:00Z", "Zoë 🦎") // midnight at +05:30
			check(maxSigned, 1, "1970-01-02T00:00:00Z", "")
			check(3, 1, "1970-01-02T00:00:00Z", "")
			check(4, 1, "2020-06-30T18:30:00.123456Z", "é")
			check(6, 1, "2020-01-01T00:00:00Z", "first")
			// With "duplicates: last", the last of several rows for the same edge wins.
			run(settings{"duplicates": "last"}).Expect(t, clitest.ExitPartial)
			check(6, 1, "2021-01-01T00:00:00Z", "last")
			check(4, 1, "2020-06-30T18:30:00.123456Z", "é")
			// Override the time zone, and reject rows without a time.
			r = run(settings{"duplicates": "last", "time_zone": "+00:00", "default_time": "reject"})
			r.Expect(t, clitest.ExitPartial, "time: must not be NULL")
			check(4, 1, "2020-07-01T00:00:00.123456Z", "é")
			// A column that has a time zone ignores time_zone.
			clitest.MustRun(t, tableArgs(s, "import", addr, settings{
				"columns":        "src=id,dst=id,time=stamp",
				"time_zone":      "+09:00",
				"ignore_columns": "user_id,post_id,created_at,name",
			}, "--progress-file", progress)...)
			check(4, 4, "2020-06-30T18:30:00Z", "")
		})
	}
}

// cornerCases holds the setup statements for each server. Both run in the time zone +05:30.
var cornerCases = map[string][]string{
	"mysql": {
		`CREATE TABLE likes (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, user_id BIGINT UNSIGNED, post_id BIGINT UNSIGNED,
			created_at DATETIME(6) NULL, stamp TIMESTAMP NOT NULL DEFAULT '2020-07-01 00:00:00', name VARCHAR(20) CHARACTER SET utf8mb4)`,
		`INSERT INTO likes (user_id, post_id, created_at, name) VALUES
			(18446744073709551615, 1, '2020-07-01', ''), (18446744073709551614, 9223372036854775808, '2020-07-01', 'Zoë 🦎'),
			(9223372036854775808, 1, '0000-00-00', NULL), (3, 1, NULL, '')`,
		`ALTER TABLE likes MODIFY name VARCHAR(20) CHARACTER SET utf8mb4`,
		`INSERT INTO likes (user_id, post_id, created_at, name) VALUES (4, 1, '2020-07-01 00:00:00.123456', CONVERT('é' USING latin1)),
			(5, 1, '2020-07-01', NULL), (6, 1, '2020-01-01 05:30:00', 'first'), (6, 1, '2021-01-01 05:30:00', 'last'),
			(7, 1, '2020-07-01', NULL), (8, NULL, '2020-07-01', NULL), (0, 1, '2020-07-01', NULL), (9, 1, '1969-01-01', NULL)`,
	},
	"postgres": {
		`CREATE TABLE likes (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, user_id NUMERIC(20), post_id NUMERIC(20),
			created_at TIMESTAMP, stamp TIMESTAMPTZ NOT NULL DEFAULT '2020-07-01 00:00:00+05:30', name TEXT)`,
		`INSERT INTO likes (user_id, post_id, created_at, name) VALUES
			(18446744073709551615, 1, '2020-07-01', ''), (18446744073709551614, 9223372036854775808, '2020-07-01', 'Zoë 🦎'),
			(9223372036854775808, 1, 'infinity', NULL), (3, 1, NULL, ''), (4, 1, '2020-07-01 00:00:00.123456', 'é'),
			(5, 1, '2020-07-01', NULL), (6, 1, '2020-01-01 05:30:00', 'first'), (6, 1, '2021-01-01 05:30:00', 'last'),
			(7, 1, '2020-07-01', NULL), (8, NULL, '2020-07-01', NULL), (0, 1, '2020-07-01', NULL), (9, 1, '1969-01-01', NULL)`,
	},
}

// fill creates the table "likes" with n rows whose times are one second apart.
func (s *databaseServer) fill(n int) {
	s.t.Helper()
	table := map[string]string{
		"mysql":    `CREATE TABLE likes (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, user_id BIGINT UNSIGNED, post_id BIGINT UNSIGNED, created_at TIMESTAMP)`,
		"postgres": `CREATE TABLE likes (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, user_id BIGINT, post_id BIGINT, created_at TIMESTAMPTZ)`,
	}[s.scheme]
	numbers := map[string]string{"mysql": "seq_1_to_%d", "postgres": "generate_series(1, %d) seq"}[s.scheme]
	timestamp := map[string]string{
		"mysql": "FROM_UNIXTIME(1500000000 + seq)", "postgres": "to_timestamp(1500000000 + seq)",
	}[s.scheme]
	s.exec("root", "shop", table,
		fmt.Sprintf("INSERT INTO likes (user_id, post_id, created_at) SELECT seq %% 5003 + 1, seq / 5003 + 1, %s FROM "+
			numbers, timestamp, n),
		"CREATE INDEX pairs ON likes (user_id, post_id)") // Indexing after the insert is much faster.
}

func TestImportTableUnderWritesAndRestarts(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			n := testscale.RaiseForLong(20_000, 1_000_000)
			s.fill(n)
			f, addr := clitest.StartFake(t)
			progress := filepath.Join(t.TempDir(), "progress")
			writes := 0
			f.SetBatchHook(func(batch int) error {
				if batch%20 == 5 { // Insert rows during the import.
					writes++
					s.exec("root", "shop", fmt.Sprintf(
						"INSERT INTO likes (user_id, post_id, created_at) VALUES (%d, 9999999, '2020-01-01')", writes))
				}
				if batch == 13 {
					s.stop()
					s.start()
				}
				return nil
			})
			args := tableArgs(s, "import", addr, settings{"columns": "src=user_id,dst=post_id,time=created_at"},
				"--batch", "500", "--progress-file", progress)
			got := importJSON(t, 0, args...)
			if got.Read != uint64(n+writes) || got.Created != got.Read || writes == 0 {
				t.Errorf("got %+v of %d rows and %d added ones", got, n, writes)
			}
			if e := f.Edges[clitest.Key("like", 1, 2)]; e == nil || e.Time != (1500000000+5003)*1e6 {
				t.Errorf("got %v", e)
			}
			if _, err := os.Stat(progress); err == nil {
				t.Error("the progress file was not removed")
			}
		})
	}
}
