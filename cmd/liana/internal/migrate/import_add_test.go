package migrate_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// counterValues maps the first three columns of a counter export, such as "note:7,views,", to the value.
type counterValues map[string]int64

func exportedCounters(t *testing.T, export string) counterValues {
	t.Helper()
	values := counterValues{}
	for _, line := range strings.Fields(export)[1:] {
		fields := strings.Split(line, ",")
		value, err := strconv.ParseInt(fields[3], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		values[strings.Join(fields[:3], ",")] = value
	}
	return values
}

// file writes the counters to a new file in random order, with offset added to each value.
func (c counterValues) file(t *testing.T, offset int64) string {
	var lines []string
	for name, value := range c {
		lines = append(lines, fmt.Sprintf("%s,%d,\n", name, value+offset))
	}
	rand.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	return clitest.WriteTempFile(t, "vertex,metric,key,value,expire_at\n"+strings.Join(lines, ""))
}

func (c counterValues) add(other counterValues) {
	for name, value := range other {
		c[name] += value
	}
}

func (c counterValues) check(t *testing.T, when, export string) {
	t.Helper()
	got := exportedCounters(t, export)
	for name, want := range c {
		if got[name] != want {
			t.Fatalf("%s: %s is %d, want %d", when, name, got[name], want)
		}
	}
	if len(got) != len(c) {
		t.Fatalf("%s: got %d counters, want %d", when, len(got), len(c))
	}
}

// Every run reads a new file in another order, so no run can use the progress file of an earlier one.
func TestImportAddsExactlyOnceAcrossFailures(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	nodes := clitest.StartThreeNodes(t)
	source, want := counterValues{}, counterValues{}
	for i := range int64(400) {
		source[fmt.Sprintf("note:%d,views,", i)], source[fmt.Sprintf("note:%d,shares,", i)] = i-5, 1000+i
		source[fmt.Sprint(",,key", i)], want[fmt.Sprintf("note:%d,views,", 2*i)] = i, 7
	}
	nodes[0].Retry("import counters " + want.file(t, 0))
	live := len(want)
	args := func(s *clitest.Process, name string, offset int64, more ...string) []string {
		return append([]string{"import", "counters", source.file(t, offset), "--add", name, "--addr", s.Addr}, more...)
	}
	stored := func() int { return len(exportedCounters(t, nodes[0].Retry("export counters"))) }

	killed := exec.Command(os.Args[0], args(nodes[1], "old", 0, "--rows-per-second", "20", "--in-flight", "1")...)
	killed.Env = append(os.Environ(), clitest.RunAsCommandEnv+"=1")
	if err := killed.Start(); err != nil {
		t.Fatal(err)
	}
	clitest.Poll.Until(t, "the first run has added some counters", func() bool { return stored() > live })
	_ = killed.Process.Kill() // The process may have exited already.
	_ = killed.Wait()
	partial, backups := stored(), t.TempDir()
	nodes[0].Retry("backup create " + backups)

	var runs sync.WaitGroup
	for _, s := range nodes { // These runs may fail, but must not add anything twice.
		line := args(s, "old", 0, "--rows-per-second", "500", "--in-flight", "1")
		runs.Go(func() { clitest.Run(line...) })
	}
	clitest.Poll.Until(t, "the concurrent runs have added some counters", func() bool { return stored() > partial })
	nodes[2].Kill()
	nodes[2].Restart(t)
	nodes[0].Retry("cluster split 1")
	runs.Wait()
	nodes[1].Retry(strings.Join(args(nodes[1], "old", 0)[:5], " "))
	want.add(source)
	want.check(t, "after the failures", nodes[0].Retry("export counters"))

	repeat := func(s *clitest.Process, when string) {
		t.Helper()
		out := s.Retry(strings.Join(args(s, "old", 100)[:5], " "))
		if out != "read 1200 = created 0 + existing 1200 + rejected 0\n" {
			t.Errorf("%s: a run with other values printed %s", when, out)
		}
		want.check(t, when, s.Retry("export counters"))
	}
	repeat(nodes[2], "after a repeat")

	// The backup has the receipts of exactly those values that it has.
	restored := clitest.StartProcess(t, "--await-init")
	restored.Restore(backups)
	restored.Retry(strings.Join(args(restored, "old", 0)[:5], " "))
	repeat(restored, "after a restore")
	restored.Retry("check --cluster")

	nodes[1].Retry(strings.Join(args(nodes[1], "other", 0)[:5], " "))
	want.add(source)
	repeat(nodes[2], "after an import with another name")
	nodes[0].Retry("check --cluster")
}

// forgetfulCounters applies every increment, but loses the response to every third request.
type forgetfulCounters struct {
	lianav1.CountersClient
	calls int
}

func (c *forgetfulCounters) BatchIncrBy(
	ctx context.Context, req *lianav1.BatchIncrByRequest, opts ...grpc.CallOption,
) (*lianav1.BatchIncrByResponse, error) {
	resp, err := c.CountersClient.BatchIncrBy(ctx, req, opts...)
	c.calls++
	if c.calls%3 == 0 {
		return nil, status.Error(codes.Unavailable, "the response was lost")
	}
	return resp, err
}

func TestImportAddsOnceIfResponsesAreLost(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, mixedIDSchema)
	conn, err := client.Dial(client.Config{Addrs: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	source := counterValues{}
	for i := range int64(50) {
		source[fmt.Sprintf("user:u%d,visits,", i)] = i + 1
	}
	counters := &forgetfulCounters{CountersClient: lianav1.NewCountersClient(conn)}
	target := datasource.Target{
		Graph: lianav1.NewGraphClient(conn), Admin: lianav1.NewAdminClient(conn), Counters: counters,
		Backup:  toolsv1.NewBackupClient(conn),
		History: &cli.History{Changes: lianav1.NewChangesClient(conn), Timeout: time.Minute},
	}
	opts := importer.Options{
		BatchOptions: load.BatchOptions{BatchSize: 7, InFlight: 2}, Policy: "stop", Mode: "auto", Add: "old",
	}
	name := source.file(t, 0)
	for attempt := 1; ; attempt++ {
		file, err := datasource.OpenCounterFile(name, nil, datasource.CounterFileOptions{}, t.Logf)
		if err != nil {
			t.Fatal(err)
		}
		summary, err := importer.Run(t.Context(), file, target, opts, cli.Console{Stderr: t.Output()})
		file.Close()
		if err == nil && summary.Read == 50 && summary.Existing > 0 {
			break
		}
		if attempt == 10 {
			t.Fatalf("got %+v and the error %v", summary, err)
		}
	}
	source.check(t, "after the import", clitest.MustRun(t, "export", "counters", "--addr", addr))
}

func TestImportAddOptions(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Schema = clitest.ClipSchemaFile(t, "{name: views}", "{name: views, max: 20}")
	})
	want := counterValues{"note:1,views,": 15, "note:2,views,": 3}
	file := want.file(t, 0)
	add := "import counters " + file + " --add "
	n.Want(add+"a --dry-run", `note:1 views \+= 15`)
	n.Want(add+"a", "created 2")
	n.Want(add+strings.Repeat("x", 65), "error:.*--add.*64 bytes")
	n.Want("import counters "+file+" --add=", "error:.*--add: want a name")
	n.Want("import edges "+file+" --add a", "error:.*unknown flag")
	clitest.RunWith(commands.Config{Stdin: strings.NewReader("key,value\na,1\n")}, "import", "counters", "-",
		"--add", "a", "--addr", n.Info().GRPCAddr).Expect(t, clitest.ExitUsage, "standard input")

	// A rejected value leaves no receipt, so a later run can add it.
	out := n.Want(add+"b --policy skip", "error:.*note:1 views would be outside the metric's min and max")
	if !strings.Contains(out, "rejected 1") {
		t.Errorf("got %q, want one rejected row", out)
	}
	n.Want("counter set note:1 views 1", "")
	n.Want(add+"b", "created 1 . existing 1")
	want["note:1,views,"], want["note:2,views,"] = 16, 6

	// Only one row of a counter could be added, so the import must not choose by itself.
	daily := "import counters " + clitest.WriteTempFile(t, "key,value\nk,1\nk,2\n") + " --add c"
	n.Want(daily, "error:(?s).*--duplicates sum")
	n.Want(daily+" --duplicates sum", "created 1")
	want[",,k"] = 3

	// Deleting a vertex deletes its receipts with its values. Renaming a metric keeps them.
	n.Want("vertex delete note:2 --wait", "")
	n.Want(add+"a --restore-erased", "created 1 . existing 1")
	want["note:2,views,"] = 3
	want.check(t, "at the end", n.Want("export counters", ""))
	n.Want("schema put "+clitest.ClipSchemaFile(t, "{name: views}", "{name: seen, renamed_from: views}"), "")
	n.Want("import counters "+counterValues{"note:1,seen,": 1}.file(t, 0)+" --add a", "created 0 . existing 1")
}
