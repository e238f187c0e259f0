package migrate_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

func startBulkNode(t *testing.T) *clitest.Node {
	schema := clitest.ClipSchemaFile(t, "edges:", `edges:
- {name: friend, from: user, to: user, symmetric: true}
- {name: pin, from: user, to: note, max_out_degree: 1}`)
	return clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = schema })
}

func TestBulkImportMatchesOnlineImport(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	rows := func(types ...string) string {
		text := fmt.Sprintf("1,%[1]s,2,%d,\nbad\n", types[0], time.Now().Add(time.Hour).Unix())
		for i := range 200 {
			text += fmt.Sprintf("%d,%s,0%d,%d,%s\n",
				rng.IntN(12), types[i%len(types)], rng.IntN(12), 1e9+rng.IntN(50), "abc"[:i%3])
		}
		return clitest.WriteTempFile(t, text) + " --to " + strings.Join(types, ",")
	}
	imports := []string{
		rows("note", "clip") + " --edge-type like", rows("note", "clip") + " --edge-type wrote --duplicates last",
		rows("user") + " --edge-type friend",
	}
	run := func(mode string) (results []string) {
		n := startBulkNode(t)
		for _, args := range imports {
			args = "import edges " + args +
				" --from user --columns src,dst_type,dst,time_s,prop:p --policy skip --yes --mode " + mode
			results = append(results,
				fmt.Sprintln(importJSON(t, clitest.ExitPartial,
					append(strings.Fields(args), "--addr", n.Info().GRPCAddr)...)))
		}
		n.Want("check", "")
		return append(results, slices.Sorted(strings.Lines(n.Want("export edges", "")))...)
	}
	if got, want := run("bulk"), run("online"); !slices.Equal(got, want) {
		t.Errorf("bulk:\n%s\nonline:\n%s", got, want)
	}
}

func TestImportChoosesMode(t *testing.T) {
	t.Parallel()
	large := writeLargeFile(t)
	importLarge := func(n *clitest.Node, flags ...string) clitest.Result {
		args := clitest.ImportArgs(n.Info().GRPCAddr, large, "--columns", "src,dst,-", "--ignore-columns", "3")
		return clitest.Run(append(args, flags...)...)
	}

	t.Run("bulk only while the cluster is unused", func(t *testing.T) {
		n := startBulkNode(t)
		watchError := n.StartWatch(new(lianav1.WatchRequest))

		importLarge(n).Expect(t, 0, "loading in bulk", "not yet backed up")
		err := watchError()
		if err == nil || err.Reason != "CHANGES_TRIMMED" || !strings.Contains(err.Error(), "bulk load") {
			t.Errorf("the watch ended with %v, want CHANGES_TRIMMED and a mention of the bulk load", err)
		}

		importLarge(n).Expect(t, 0, "ordinary writes", "in use")
	})

	t.Run("ordinary writes for a type with a degree limit", func(t *testing.T) {
		importLarge(startBulkNode(t), "--edge-type", "pin").Expect(t, 0, "ordinary writes", "max_out_degree")
	})

	t.Run("no fallback from an explicit bulk load", func(t *testing.T) {
		n := startBulkNode(t)
		n.Want("vertex hide note:5", "")

		importLarge(n, "--edge-type", "wrote", "--mode", "bulk", "--yes").Expect(t, 1, "is hidden")
	})
}

func TestFailedBulkLoadOfStandardInputLeavesNothing(t *testing.T) {
	t.Parallel()

	// The import reads HeadBytes before it begins the load. The blank lines move the truncation past that point.
	compressed := gzipText(t, "1,2\n1,3\n"+strings.Repeat("\n", 2*datafile.HeadBytes))

	for _, tc := range []struct {
		name, input string
		want        []string
	}{
		{"truncated input", compressed[:len(compressed)-4], []string{"aborted and imported nothing"}},
		{"invalid row", "1,9\n1,3\n1,5\nbad\n1,4\n", []string{"imported nothing", "line 4"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := startBulkNode(t)
			n.Want("vertex hide note:5", "") // A hidden note must not prevent a load of edges between users.
			args := clitest.ImportArgs(n.Info().GRPCAddr, "-",
				"--edge-type", "friend", "--to", "user", "--mode", "bulk", "--yes")

			clitest.RunWith(commands.Config{Stdin: strings.NewReader(tc.input)}, args...).Expect(t, 1, tc.want...)
			n.Want("import status", "no bulk load")

			// The next load stores only its own rows, in their order.
			clitest.RunWith(commands.Config{Stdin: strings.NewReader("1,9\n1,3\n1,5\n")}, args...).Expect(t, 0)
			n.Want("edge list user:1 friend --oldest", `(?s)user:9.*user:3.*user:5`)
			n.Want("edge count user:1 friend", `\b3\n`)
		})
	}
}

// writeLargeFile returns a file with the columns src,dst,- that is large enough for an automatic bulk load.
func writeLargeFile(t *testing.T) string {
	return clitest.WriteTempFile(t, strings.Repeat("1,2,"+strings.Repeat("x", 1<<19)+"\n", 16))
}

func TestImportKeepsHistoryOfOtherData(t *testing.T) {
	t.Parallel()
	n := startBulkNode(t)
	command := "import edges --columns src,dst,- --ignore-columns 3 " + writeLargeFile(t)

	// Only the change log shows that this cluster is in use.
	n.Want("edge add user:8 pin note:9", "")
	n.Want("edge delete user:8 pin note:9", "")

	n.RunOn("like", command+" --mode bulk").Expect(t, clitest.ExitUsage, "add --yes", "watchers", "undone", "backed up")
	n.RunOn("like", command).Expect(t, 0, "ordinary writes")
	n.Want("watch --start oldest --until-caught-up", "user:8")

	n.RunOn("wrote", command+" --mode bulk --yes").Expect(t, 0, "not yet backed up")
}

// runningSink reports that the cluster has a sink.
type runningSink struct{ lianav1.SinkClient }

func (runningSink) GetSinkStatus(
	context.Context, *lianav1.GetSinkStatusRequest, ...grpc.CallOption,
) (*lianav1.GetSinkStatusResponse, error) {
	return &lianav1.GetSinkStatusResponse{Destination: "kafka"}, nil
}

func TestAutomaticBulkLoadYields(t *testing.T) {
	t.Parallel()
	large := writeLargeFile(t)
	command := "import edges --columns src,dst,- --ignore-columns 3 " + large
	run := func(t *testing.T, n *clitest.Node, change func(*datasource.Target)) error {
		env := &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Addr: n.Info().GRPCAddr}}
		defer env.Conn.Close()
		target := datasource.NewTarget(env)
		change(&target)

		file := datasource.EdgeFileOptions{Mapping: datasource.Mapping{Type: "like", From: "user", To: "note"}}
		file.Columns = "src,dst,-"
		file.IgnoreColumns = []string{"3"}
		file.Nulls = []string{`\N`, "NULL"} // The command resumes only a load that had the same options.
		source, err := datasource.OpenEdgeFile(large, nil, file, t.Logf)
		if err != nil {
			t.Fatal(err)
		}
		defer source.Close()

		opts := importer.Options{Mode: "auto", BatchOptions: load.BatchOptions{BatchSize: 100, InFlight: 1}}
		_, err = importer.Run(t.Context(), source, target, opts, env.Console)
		return err
	}

	t.Run("to a sink", func(t *testing.T) {
		n := startBulkNode(t)
		if err := run(t, n, func(target *datasource.Target) { target.Sink = runningSink{} }); err != nil {
			t.Fatal(err)
		}
		n.Want("watch --start oldest --until-caught-up", "note:2")
	})

	t.Run("to a write during the upload", func(t *testing.T) {
		n := startBulkNode(t)
		err := run(t, n, func(target *datasource.Target) {
			write := func() { n.Want("edge add user:8 pin note:9", "") }
			target.Uploads = &hookedLoadClient{UploadsClient: target.Uploads, parts: 2, hook: write}
		})
		if err == nil || !strings.Contains(err.Error(), "imported nothing") {
			t.Fatalf("got error %v, want an aborted load", err)
		}

		n.RunOn("like", command).Prints(t, 0, "created 1")
		n.Want("watch --start oldest --until-caught-up", "user:8")
	})

	t.Run("to a write after an interruption", func(t *testing.T) {
		n := startBulkNode(t)
		err := run(t, n, func(target *datasource.Target) { target.Uploads = &failingLoadClient{target.Uploads, 1} })
		if err == nil {
			t.Fatal("the load was not interrupted")
		}

		n.Want("edge add user:8 pin note:9", "")
		n.RunOn("like", command).Expect(t, clitest.ExitFailed, "resume it with --mode bulk")
		n.RunOn("like", command+" --mode bulk --yes").Expect(t, 0, "resuming an interrupted bulk load")
	})
}

func TestBulkLoadTakesOneEdgeType(t *testing.T) {
	t.Parallel()
	n := startBulkNode(t)

	// Only the load itself rejects the second row, whose time is an hour ahead.
	rows := func(friendTime int64) []byte {
		return fmt.Appendf(nil, "src,type,dst,time_s\nuser:1,like,note:1,1600000000\nuser:1,friend,user:2,%d\n",
			friendTime)
	}
	file := clitest.WriteTempFile(t, string(rows(time.Now().Add(time.Hour).Unix())))
	run := func(flags ...string) clitest.Result {
		return clitest.Run(append([]string{"import", "edges", file, "--mode", "bulk", "--yes", "--addr", n.Addr},
			flags...)...)
	}

	run().Expect(t, clitest.ExitUsage, "one edge type", "--where type=like")
	run("--where", "type=friend").Expect(t, clitest.ExitFailed, "imported nothing", "line 3")
	wantEdges(t, n.Addr, "like", nil)
	n.Want("import status", "no bulk load")
	if _, err := os.Stat(file + ".liana-progress"); err == nil {
		t.Error("the failed loads left a progress file")
	}

	if err := os.WriteFile(file, rows(1600000000), 0o600); err != nil {
		t.Fatal(err)
	}
	run("--where", "type=friend").Prints(t, 0, "created 1")
	run("--where", "type=like").Prints(t, 0, "created 1")
}

func TestLargeFileWithSeveralTypesGetsOrdinaryWrites(t *testing.T) {
	t.Parallel()
	for last, want := range map[string]string{"like": "loading in bulk", "wrote": "takes one edge type"} {
		n := startBulkNode(t)
		text := strings.Repeat("user:1,like,note:2,"+strings.Repeat("x", 1<<19)+"\n", 16) +
			"user:1," + last + ",note:3,x\n"
		r := clitest.Run("import", "edges", clitest.WriteTempFile(t, "src,type,dst,padding\n"+text),
			"--ignore-columns", "padding", "--addr", n.Addr)
		r.Expect(t, 0, want)
		r.Prints(t, 0, "created 2")
	}
}

// faultyLoadClient passes the result of each successful call that changes a load through a function.
type faultyLoadClient struct {
	toolsv1.UploadsClient
	after func(ctx context.Context, call string) error
}

func (c faultyLoadClient) BeginLoad(
	ctx context.Context, req *toolsv1.BeginLoadRequest, _ ...grpc.CallOption,
) (*toolsv1.BeginLoadResponse, error) {
	res, err := c.UploadsClient.BeginLoad(ctx, req)
	return res, cmp.Or(err, c.after(ctx, "begin"))
}

func (c faultyLoadClient) StageUpload(
	ctx context.Context, req *toolsv1.StageUploadRequest, _ ...grpc.CallOption,
) (*toolsv1.StageUploadResponse, error) {
	res, err := c.UploadsClient.StageUpload(ctx, req)
	return res, cmp.Or(err, c.after(ctx, "stage"))
}

func (c faultyLoadClient) CommitUpload(
	ctx context.Context, req *toolsv1.CommitUploadRequest, _ ...grpc.CallOption,
) (*toolsv1.CommitUploadResponse, error) {
	res, err := c.UploadsClient.CommitUpload(ctx, req)
	return res, cmp.Or(err, c.after(ctx, "commit"))
}

// The cluster has two shards, and each receives one part.
func TestFailedBulkLoadLeavesNothing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, call string
		number     int
		interrupts bool
	}{
		{"interrupted at the start", "begin", 1, true},
		{"interrupted during the upload", "stage", 1, true},
		{"failure of the second shard", "stage", 2, false},
		{"lost response to the commit", "commit", 1, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := startBulkNode(t)
			n.Want("edge add user:1 wrote clip:a", "")
			dir := t.TempDir()
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()

			calls := 0
			fail := func(ctx context.Context, call string) error {
				if call != tc.call {
					return nil
				}
				if calls++; calls != tc.number {
					return nil
				}
				if !tc.interrupts {
					return errors.New("injected failure")
				}
				interrupt()
				return ctx.Err()
			}
			file := clitest.WriteTempFile(t, "2,a\n3,a\n3,b\n")
			run := func(ctx context.Context) error {
				env := &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Addr: n.Addr}}
				defer env.Conn.Close()
				target := datasource.NewTarget(env)
				target.Uploads = faultyLoadClient{target.Uploads, fail}

				opts := datasource.EdgeFileOptions{Mapping: datasource.Mapping{Type: "like", From: "user", To: "clip"}}
				opts.Columns = "src,dst"
				source, err := datasource.OpenEdgeFile(file, nil, opts, t.Logf)
				if err != nil {
					t.Fatal(err)
				}
				defer source.Close()

				_, err = importer.Run(ctx, source, target, importer.Options{
					Mode: "bulk", TempDir: dir, ProgressFile: filepath.Join(dir, "progress"),
					BatchOptions: load.BatchOptions{BatchSize: 100},
				}, env.Console)
				return err
			}

			err := run(ctx)
			if tc.call != "commit" {
				if err == nil || !strings.Contains(err.Error(), "aborted and imported nothing") {
					t.Fatalf("got error %v, want an aborted load", err)
				}
				n.Want("import status", "no bulk load")
				n.Want("edge count clip:a like --in", `\b0\n`)
				n.Want("counter get user:1 total", `total +0 `)
				n.Want("watch --start oldest --until-caught-up", "wrote")
				n.Want("check", "")
				if files, _ := os.ReadDir(dir); len(files) > 0 {
					t.Errorf("the load left the files %v", files)
				}
				err = run(t.Context())
			}
			if err != nil {
				t.Fatal(err)
			}

			n.Want("edge count clip:a like --in", `\b2\n`)
			n.Await("counter get user:1 total", `total +2 `)
		})
	}
}

// failingLoadClient loses its connection after it has uploaded a number of parts, so it cannot abort the load.
type failingLoadClient struct {
	toolsv1.UploadsClient
	parts int
}

func (c *failingLoadClient) StageUpload(
	ctx context.Context, req *toolsv1.StageUploadRequest, _ ...grpc.CallOption,
) (*toolsv1.StageUploadResponse, error) {
	c.parts--
	if c.parts < 0 {
		return nil, errors.New("injected failure")
	}
	return c.UploadsClient.StageUpload(ctx, req)
}

func (c *failingLoadClient) AbortUpload(
	ctx context.Context, req *toolsv1.AbortUploadRequest, _ ...grpc.CallOption,
) (*toolsv1.AbortUploadResponse, error) {
	if c.parts < 0 {
		return nil, errors.New("injected failure")
	}
	return c.UploadsClient.AbortUpload(ctx, req)
}

// loadParts imports n likes of note 7 from standard input, but uploads only the given number of parts.
func loadParts(t *testing.T, addr string, n, parts int) error {
	var text strings.Builder
	for user := range n {
		fmt.Fprintf(&text, "%d,7\n", user)
	}
	env := &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Addr: addr}}
	defer env.Conn.Close()
	mapping := datasource.Mapping{Type: "like", From: "user", To: "note"}
	source, err := datasource.OpenEdgeFile("-", strings.NewReader(text.String()),
		datasource.EdgeFileOptions{Mapping: mapping}, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	target := datasource.NewTarget(env)
	target.Uploads = &failingLoadClient{target.Uploads, parts}
	_, err = importer.Run(t.Context(), source, target,
		importer.Options{Mode: "bulk", BatchOptions: load.BatchOptions{BatchSize: 100}}, env.Console)
	return err
}

func TestInterruptedBulkImportIsAbortedOrReplaced(t *testing.T) {
	t.Parallel()
	n := startBulkNode(t)
	interrupt := func() {
		if err := loadParts(t, n.Info().GRPCAddr, 50, 1); err == nil || !strings.Contains(err.Error(), "unfinished") {
			t.Fatalf("got error %v, want an unfinished load", err)
		}
		n.Want("import status", `"like": staging, 1 part`)
	}
	status := func() string { return clitest.Run("status", "--addr", n.Info().GRPCAddr).Stdout }
	interrupt()
	clitest.Poll.Until(t, "the status shows the load", func() bool {
		return strings.Contains(status(), `blocked writes to edge type "like"`)
	})
	n.Want("import abort", "aborted")
	clitest.Poll.Until(t, "the status no longer shows the load", func() bool {
		return !strings.Contains(status(), "bulk_load")
	})
	n.Want("check", "")
	interrupt()
	if err := loadParts(t, n.Info().GRPCAddr, 20, 2); err != nil {
		t.Fatal(err)
	}
	n.Want("edge count note:7 like --in", `\b20\n`)
	n.Want("check", "")
}

// A load is interrupted, new replicas receive its parts, a node is killed, and the load resumes
// through another node. All nodes have cached the empty list.
func TestBulkImportResumesInCachedCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	redis := clitest.StartCacheRedis(t)
	first := clitest.StartProcess(t, "--redis", redis.Addr)
	first.WaitReady(t)
	if loadParts(t, first.Addr, 2000, 3) == nil {
		t.Fatal("the load was not interrupted")
	}
	first.Kill()
	first.Restart(t)
	nodes := []*clitest.Process{first}
	for range 2 {
		nodes = append(nodes, clitest.StartProcess(t, "--join", first.Peer(), "--redis", redis.Addr))
	}
	first.Retry("cluster replication 3")
	clustertest.WaitStable(t, nodes)
	hasCount := func(s *clitest.Process, want string) bool {
		return slices.Contains(strings.Fields(s.Retry("edge count note:7 like --in")), want)
	}
	for _, s := range slices.Repeat(nodes, 5) {
		if !hasCount(s, "0") {
			t.Fatal("the edges are visible before the commit")
		}
	}
	if err := loadParts(t, nodes[2].Addr, 2000, 1); err != nil { // Only one of the four shards lacks its part.
		t.Fatal(err)
	}
	for _, s := range nodes {
		clitest.Poll.Until(t, "the node serves the loaded edges", func() bool { return hasCount(s, "2000") })
	}
	first.Retry("check")
}
