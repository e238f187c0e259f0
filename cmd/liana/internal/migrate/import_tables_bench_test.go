package migrate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv/mysqltest"
)

// BenchmarkTables measures what one change costs if the same likes are in 1 or in 256 tables of one MySQL server.
// It reports the CPU time of MySQL and the elapsed time, for the differences that "verify --full" rechecks.
func BenchmarkTables(b *testing.B) {
	db := mysqltest.Start(b)
	for i, c := range []struct {
		name   string
		tables int
		keys   settings
		// changes is lower if each one is expensive.
		changes int
	}{
		{"1", 1, nil, 10_000},
		{"256-sharded-by", 256, settings{"sharded_by": "user_id"}, 10_000},
		{"256", 256, nil, 250},
	} {
		b.Run(c.name, func(b *testing.B) {
			bench := newTableBench(b, db, fmt.Sprint("set", i), c.tables, c.keys)
			bench.measureRechecks(b, c.changes)
			b.ReportMetric(0, "ns/op")
		})
	}
}

// benchUsers is the number of users of a tableBench. At first, each of them likes the notes 1 to 5.
const benchUsers = 10_240

// tableBench is a set of tables that is sharded by user, and a node that has imported it.
type tableBench struct {
	db           *mysqltest.Server
	prefix, addr string
	tables       int
	source       settings
}

func newTableBench(b *testing.B, db *mysqltest.Server, prefix string, tables int, keys settings) *tableBench {
	bench := &tableBench{db: db, prefix: prefix, addr: clitest.StartWithSchema(b, migrationSchema), tables: tables}
	bench.source = edgeSettings("like").with(keys).with(settings{
		"urls":      db.URL(),
		"table":     prefix + "_*",
		"tables":    tables,
		"columns":   "src=user_id,dst=note_id,time=created_at",
		"time_zone": "+00:00",
	})

	for i := range tables {
		db.Exec(b, "CREATE TABLE "+bench.table(i)+` (id BIGINT AUTO_INCREMENT PRIMARY KEY, user_id BIGINT NOT NULL,
			note_id BIGINT NOT NULL, created_at DATETIME NOT NULL DEFAULT '2020-01-01', KEY (user_id, note_id))`)
	}
	bench.insert(b, benchUsers, 1, 2, 3, 4, 5)
	for i := range tables { // MySQL would otherwise plan with the statistics of an empty table for some seconds.
		db.Exec(b, "ANALYZE TABLE "+bench.table(i))
	}
	progress := filepath.Join(b.TempDir(), "progress")
	clitest.MustRun(b, migrateArgs(b, "import", bench.source, bench.addr, "--mode", "bulk", "--yes", "--progress-file",
		progress)...)
	return bench
}

func (bench *tableBench) table(user int) string {
	return fmt.Sprint(bench.prefix, "_", user%bench.tables)
}

// insert adds a row for each of the first users and each note.
func (bench *tableBench) insert(b *testing.B, users int, notes ...int) {
	values := make(map[string][]string)
	for user := range users {
		for _, note := range notes {
			values[bench.table(user)] = append(values[bench.table(user)], fmt.Sprintf("(%d, %d)", user, note))
		}
	}
	for table, rows := range values {
		bench.db.Exec(b, "INSERT INTO "+table+" (user_id, note_id) VALUES "+strings.Join(rows, ","))
	}
}

func (bench *tableBench) delete(b *testing.B, users int, condition string) {
	for i := range bench.tables {
		bench.db.Exec(b, fmt.Sprintf("DELETE FROM %s WHERE user_id < %d AND %s", bench.table(i), users, condition))
	}
}

// cpuTime returns the CPU time that MySQL has used.
func (bench *tableBench) cpuTime(b *testing.B) time.Duration {
	var pidFile string
	if err := bench.db.DB.QueryRow("SELECT @@pid_file").Scan(&pidFile); err != nil {
		b.Fatal(err)
	}
	text, _ := os.ReadFile(pidFile)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		b.Fatal(err)
	}

	// This is the clock that clock_getcpuclockid returns on Linux. The times in /proc have steps of 10 ms, which is
	// as long as the shortest measurement.
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil {
		b.Skipf("the CPU time of MySQL is not available: %v", err)
	}
	return time.Duration(used.Nano())
}

// start begins a measurement. The returned function ends it, and reports the cost of one of n changes.
func (bench *tableBench) start(b *testing.B, name string, n int) (stop func()) {
	cpu, begin := bench.cpuTime(b), time.Now()
	return func() {
		b.ReportMetric(float64(time.Since(begin).Microseconds())/float64(n), "µs/"+name)
		b.ReportMetric(float64((bench.cpuTime(b)-cpu).Microseconds())/float64(n), "mysql-µs/"+name)
	}
}

// measureRechecks measures lasting differences. Each is rechecked three times, and the elapsed time includes the
// two pauses in between. An orphan is an edge that only Liana has, of a user who has no row at all.
func (bench *tableBench) measureRechecks(b *testing.B, n int) {
	measure := func(name string, differences int) {
		// The writes that caused the differences are not part of the cost of a recheck.
		clitest.Poll.Until(b, "MySQL has flushed its pages", func() bool {
			const status = "SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_pages_dirty'"
			var dirty int
			err := bench.db.DB.QueryRow(status).Scan(new(string), &dirty)
			return err == nil && dirty == 0
		})

		var stop func()
		args := migrateArgs(b, "verify", bench.source, bench.addr)
		report, err := verifyWithHook(b, args, func() { stop = bench.start(b, name, differences) })
		if err != nil || report.DifferenceCount != uint64(differences) {
			b.Fatalf("got %d differences and the error %v, want %d", report.DifferenceCount, err, differences)
		}
		stop()
	}

	bench.insert(b, n, 6)
	measure("missing", n)
	bench.delete(b, n, "note_id IN (1, 6)")
	measure("extra", n)
	bench.insert(b, n, 1)

	const orphanedUsers = 20
	bench.delete(b, orphanedUsers, "true")
	measure("orphan", 5*orphanedUsers)
	bench.insert(b, orphanedUsers, 1, 2, 3, 4, 5)
}
