package migrate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestImportLimitsColumns(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "")
	repeat := func(times int, format string) string {
		var text strings.Builder
		for i := range times {
			fmt.Fprintf(&text, format, i)
		}
		return text.String()
	}
	run := func(contents string, flags ...string) clitest.Result {
		return clitest.Run(append([]string{
			"import", "edges", clitest.WriteTempFile(t, contents), "--addr", n.Addr,
			"--edge-type", "like", "--from", "user", "--to", "note",
		}, flags...)...)
	}
	csv := func(extra int) string {
		return "src,dst" + repeat(extra, ",c%d") + "\n1,2" + repeat(extra, ",%d") + "\n"
	}

	run(csv(4094)).Expect(t, clitest.ExitFailed, "neither mapped nor ignored")
	run(csv(20_000)).Expect(t, clitest.ExitFailed, "20002 columns, and the limit is 4096")

	run(repeat(4094, `{"src":1,"dst":2,"k%d":0}`+"\n")).Expect(t, clitest.ExitFailed, "neither mapped nor ignored")
	run(repeat(50_000, `{"src":1,"dst":2,"k%d":0}`+"\n")).Expect(t, clitest.ExitFailed, "limit is 4096")
	run(`{"src":1,"dst":2`+repeat(50_000, `,"k%d":0`)+"}\n").Expect(t, clitest.ExitFailed, "limit is 4096")
	run(`{"src":3,"dst":4}`+"\n").Prints(t, 0, "created 1")

	nested := repeat(5000, `{"src":1,"dst":2,"seen":{"k%d":0}}`+"\n")
	run(nested).Expect(t, clitest.ExitFailed, "limit is 4096", "--ignore-columns")
	run(nested, "--ignore-columns", "seen").Prints(t, 0, "created 1 + existing 4999")
}

func TestImportRejectsEdgesOlderThanTTL(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "vertices: [{name: user}, {name: note}]\n"+
		"edges: [{name: viewed, from: user, to: note, ttl: 30d}]")
	file := clitest.WriteTempFile(t, "src,dst,time\n1,7,"+eastDate(400)+"\n2,7,"+eastDate(2)+"\n")
	line := "import edges " + file + " --edge-type viewed --from user --to note --time-zone UTC"

	n.Want(line+" --dry-run", "error:")
	n.Want(line, "error:(?s).*line 2: the edge is older than the ttl.*--skip-expired")
	n.Want(line+" --skip-expired", `read 2 = created 1 \+ existing 0 \+ rejected 0 \+ skipped 1`)
	n.Want("edge count note:7 viewed --in", "1")
}

func TestImportedTotalLeavesNoWindowThatOmitsIt(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, periodSchema)
	line := "import counters " + clitest.WriteTempFile(t, "vertex,metric,value\nnote:a,views,5000\n")
	setSince := func(day string) {
		schema := strings.Replace(periodSchema, "30d,", "30d, since: "+day+",", 1)
		n.Run("schema put --yes " + clitest.WriteTempFile(t, schema))
	}

	for _, flags := range []string{"", " --dry-run", " --policy skip", " --add old"} {
		n.Want(line+flags, "error:(?s).*counts in no period.*set periods.since")
	}
	n.Want(line+" --periods-since "+eastDate(10), "error:(?s).*the source has no periods of note.views before")
	n.Want("counter get note:a views", "views +0 ")

	setSince(eastDate(10))
	n.Want(line, "error:(?s).*counts in no period")
	n.Run(fmt.Sprint("counter incr note:b views 1 --time ", eastDay(10).UnixMicro()))
	n.Want(line+" --periods-since "+eastDate(10)+" --allow-empty-periods", "created 1")

	setSince(eastDate(-1))
	n.Want(line, "existing 1")
	n.Want("counter get note:a views --since -5d", "error:.*no complete periods")
}

func TestImportWithoutTimesDoesNotFillWindows(t *testing.T) {
	t.Parallel()
	const ranked = "vertices: [{name: user}, {name: note}]\n" +
		"edges: [{name: like, from: user, to: note, inverse: liked_by}]\n" +
		"rankings: [{name: hot, count: liked_by, window: 24h}]"
	line := "import edges --edge-type like --from user --to note " + clitest.WriteTempFile(t, "src,dst\n1,7\n")

	for schema, user := range map[string]string{ranked: "ranking hot", periodSchema: "metric likes_received"} {
		n := clitest.StartNode(t, schema)
		n.Want(line, "error:(?s).*the rows have no time.*"+user+".*--default-time 2020-01-01")
		n.Want(line+" --default-time 2020-01-01", "created 1")
	}
}
