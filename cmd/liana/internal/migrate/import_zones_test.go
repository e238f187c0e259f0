package migrate_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// localTimes has a time in winter and in summer, the times that Berlin and New York skip and repeat, and a zero date.
var localTimes = []string{
	"2024-01-15 12:00:00.123456", "2024-07-15 12:00:00", "2024-03-31 02:30:00", "2024-10-27 02:30:00",
	"2024-03-10 02:30:00", "2024-11-03 01:30:00", "0000-00-00 00:00:00",
}

// utcTimes holds the moments of localTimes in each zone, without the year and the zero date.
var utcTimes = map[string]string{
	"UTC":              "01-15T12:00 07-15T12:00 03-31T02:30 10-27T02:30 03-10T02:30 11-03T01:30",
	"Asia/Shanghai":    "01-15T04:00 07-15T04:00 03-30T18:30 10-26T18:30 03-09T18:30 11-02T17:30",
	"Europe/Berlin":    "01-15T11:00 07-15T10:00 03-31T01:30 10-27T00:30 03-10T01:30 11-03T00:30",
	"America/New_York": "01-15T17:00 07-15T16:00 03-31T06:30 10-27T06:30 03-10T07:30 11-03T05:30",
	"-0330":            "01-15T15:30 07-15T15:30 03-31T06:00 10-27T06:00 03-10T06:00 11-03T05:00",
	"+14:00":           "01-14T22:00 07-14T22:00 03-30T12:30 10-26T12:30 03-09T12:30 11-02T11:30",
}

// The MariaDB server has no zone tables.
func TestTimeZoneMeansTheSameForEverySource(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			t.Run("local times", func(t *testing.T) { testLocalTimes(t, db) })
			t.Run("moments", func(t *testing.T) { testMoments(t, db) })
			if scheme == "mysql" {
				t.Run("key in a repeated hour", func(t *testing.T) { testKeyInRepeatedHour(t, db) })
			}
		})
	}
}

func testLocalTimes(t *testing.T, db *databaseServer) {
	db.exec("root", "shop", "CREATE TABLE likes (u int PRIMARY KEY, n int, t "+db.localTimeType()+"(6), s varchar(30))")
	var file string
	for i, text := range localTimes {
		file += fmt.Sprintf("%d,7,%s\n", i, text)
		value := "'" + text + "'"
		if db.scheme == "postgres" && strings.HasPrefix(text, "0000") {
			value = "NULL"
		}
		db.exec("root", "shop", fmt.Sprintf("INSERT INTO likes VALUES (%d, 7, %s, '%s')", i, value, text))
	}

	addr := clitest.StartWithSchema(t, migrationSchema)
	for zone, times := range utcTimes {
		want := []string{"6>7"}
		for i, at := range strings.Fields(times) {
			want = append(want, fmt.Sprintf("%d>7@2024-%s:00", i, at))
		}
		want[1] += ".123456"

		source := settings{
			"time_zone": zone, "duplicates": "last", "ignore_columns": "t,s", "default_time": "1970-01-02",
		}
		clitest.Run(likesArgs(t, db, "import", addr, source.with(settings{"columns": "src=u,dst=n,time=t"}))...).
			Expect(t, 0)
		wantEdges(t, addr, "like", want)

		// A date depends neither on the type of its column nor on the unit of its role.
		for _, column := range []string{"time=t", "time_s=t", "time=s"} {
			source["columns"] = "src=u,dst=n," + column
			clitest.Run(likesArgs(t, db, "verify", addr, source, "--full")...).Prints(t, 0, "no differences")
		}

		clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, file), "--columns", "src,dst,time",
			"--time-zone", zone, "--default-time", "1970-01-02", "--duplicates", "last")...).Expect(t, 0)
		wantEdges(t, addr, "like", want)
	}

	for _, zone := range []string{"GMT+8", "Local"} {
		clitest.Run(likesArgs(t, db, "import", addr, settings{"columns": "src=u,dst=n,time=t", "time_zone": zone})...).
			Expect(t, clitest.ExitUsage, "time_zone: want a name")
	}
}

// The column at holds moments, around the hour that Berlin repeats.
func testMoments(t *testing.T, db *databaseServer) {
	const first = 1729987200 // 2024-10-27T00:00:00Z
	momentType, fromUnix := "timestamp(6)", "FROM_UNIXTIME"
	if db.scheme == "postgres" {
		momentType, fromUnix = "timestamptz", "to_timestamp"
	}
	db.exec("root", "shop",
		"CREATE TABLE moments (at "+momentType+" PRIMARY KEY, u int, n int, day date, due "+db.localTimeType()+")",
		fmt.Sprintf("INSERT INTO moments SELECT %s(%d + 1200 * seq + 0.25), seq, 7, '2024-07-15', NULL FROM %s",
			fromUnix, first, db.series(6)))

	addr := clitest.StartWithSchema(t, migrationSchema)
	moments := settings{
		"table": "moments", "columns": "src=u,dst=n,time=at", "time_zone": "Europe/Berlin",
		"ignore_columns": "at,day,due",
	}
	run := func(source settings, flags ...string) clitest.Result {
		return clitest.Run(likesArgs(t, db, "import", addr, moments.with(source), flags...)...)
	}

	run(nil, "--batch", "1").Prints(t, 0, "read 6 = created 6")
	var want []string
	for i := range int64(6) {
		at := time.Unix(first+1200*(i+1), 0).UTC().Format("2006-01-02T15:04:05")
		want = append(want, fmt.Sprintf("%d>7@%s.25", i+1, at))
	}
	wantEdges(t, addr, "like", want)
	run(settings{"columns": "src=u,dst=n,time=day", "duplicates": "last"}, "--dry-run").
		Prints(t, 0, "2024-07-14T22:00:00Z")

	// The dates and NOW() in a condition are in the zone too.
	inShanghai := time.Now().UTC().Add(8 * time.Hour)
	db.exec("root", "shop",
		fmt.Sprintf("UPDATE moments SET due = '%s'", inShanghai.Add(time.Hour).Format(time.DateTime)),
		fmt.Sprintf("UPDATE moments SET due = '%s' WHERE u = 1", inShanghai.Add(-time.Hour).Format(time.DateTime)))
	run(settings{"time_zone": "Asia/Shanghai", "where": "due > NOW()"}).Prints(t, 0, "read 5 ")
	run(settings{"time_zone": "Asia/Shanghai", "where": "at > '2024-10-27 09:10'"}).Prints(t, 0, "read 3 ")

	// These dates have different offsets, but a session of MySQL has only one.
	const summer, winter = "'2024-10-27 01:00'", "'2024-10-27 03:00:00'"
	run(settings{"where": "at IS NOT NULL AND day BETWEEN '2024-01-01' AND '2024-08-01'"}).Prints(t, 0, "read 6 ")
	between := "at BETWEEN " + summer + " AND " + winter
	if db.scheme == "mysql" {
		run(settings{"where": between}).Expect(t, clitest.ExitFailed, "TIMESTAMP column at", "write FROM_UNIXTIME(")
		between = "at BETWEEN FROM_UNIXTIME(1729983600) AND FROM_UNIXTIME(1729994400) AND day > 20240101000000"
	}
	run(settings{"where": between}).Prints(t, 0, "read 5 ")
}

func testKeyInRepeatedHour(t *testing.T, db *databaseServer) {
	command := db.command
	db.command = func() *exec.Cmd {
		c := command()
		c.Env = append(os.Environ(), "TZ=CET-1CEST,M3.5.0,M10.5.0/3")
		return c
	}
	db.stop()
	db.start()
	db.exec("root", "shop", "SET GLOBAL time_zone = SYSTEM")

	addr := clitest.StartWithSchema(t, migrationSchema)
	source := settings{"table": "moments", "columns": "src=u,dst=n,time=at", "ignore_columns": "day,due"}
	clitest.Run(likesArgs(t, db, "import", addr, source, "--batch", "2")...).
		Expect(t, clitest.ExitFailed, "occurs twice", "set time_zone")

	source["time_zone"] = "UTC"
	clitest.Run(likesArgs(t, db, "import", addr, source, "--batch", "2")...).Prints(t, 0, "read 6 ")
}

func TestInfiniteExpiryInFileOutlastsTTL(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, "vertices: [{name: user}, {name: note}]\n"+
		"edges: [{name: like, from: user, to: note, ttl: 30d}]")
	file := clitest.WriteTempFile(t, "1,7,2024-01-01,infinity\n")

	r := clitest.Run(clitest.ImportArgs(addr, file, "--columns", "src,dst,time,expire_at", "--time-zone", "UTC")...)
	r.Expect(t, 0)
	if strings.Contains(r.Stderr, "warning") {
		t.Errorf("the edge has lost its expiry:\n%s", r.Stderr)
	}
	wantEdges(t, addr, "like", []string{"1>7@2024-01-01T00:00:00"})
}
