package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// upgradeWrites is the number of random writes within which a server accepts every option.
const upgradeWrites = 3000

// The upgrade tests can find a new effect only of an option that they use. If this test names one, add it to
// optionWriter. It is simulated, so that the gate runs it.
func TestUpgradeLoadHasEveryOption(t *testing.T) { simulate(t, testUpgradeLoadHasEveryOption) }

func testUpgradeLoadHasEveryOption(t *testing.T) {
	d := startDaemon(t, t.TempDir(), "--schema", testenv.WriteFile(t, "schema.yaml", upgradeSchema+upgradeZones))
	w := newOptionWriter(d)
	for range upgradeWrites {
		w.write(d)
	}

	if missing := w.missingOptions(); len(missing) > 0 {
		t.Errorf("no accepted write has %v", missing)
	}
}

// The released programs fill a node. This tree then opens each thing that they leave behind, and must give the same
// answers as the released server gives for its own data.
func TestUpgradeKeepsEverythingStored(t *testing.T) {
	older, newer := buildReleases(t)
	schema := testenv.WriteFile(t, "schema.yaml", upgradeSchema)
	dir, backups, exports := t.TempDir(), t.TempDir(), t.TempDir()

	d := older.start(t, dir, "--shards", "4", "--schema", schema)
	w := newOptionWriter(d)
	for i := range upgradeWrites {
		if i == upgradeWrites/2 {
			older.mustRun(d, "backup", "create", backups)
		}
		w.write(d)
	}
	tokens := issuePageTokens(d)
	waitForJobs(d)

	older.mustRun(d, "backup", "run", backups, "--once")
	formats := []string{"csv", "jsonl", "parquet"}
	for _, format := range formats {
		for _, kind := range []string{"edges", "counters"} {
			older.mustRun(d, "export", kind, "--file", filepath.Join(exports, kind+"."+format))
		}
	}
	changes := readChanges(d, w.resumeToken)

	// The crash leaves entries in the Raft log that the next start applies again.
	d.signal(syscall.SIGKILL)
	d.wait()
	crashed := copyDataDir(t, dir)

	d = older.start(t, dir)
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	stopped := copyDataDir(t, dir)

	reference := older.start(t, dir)
	for name, dir := range map[string]string{"clean stop": stopped, "crash": crashed} {
		t.Run(name, func(t *testing.T) {
			d := newer.start(t, dir)
			wantSameAnswers(d, reference, w.readAll)
			wantSameAnswers(d, reference, tokens.readNextPages)
			if lost := changes.lacking(readChanges(d, w.resumeToken)); len(lost) > 0 {
				t.Errorf("a resumed watch lacks %d changes, such as %s", len(lost), lost[0])
			}
			newer.mustRun(d, "check", "--cluster")
		})
	}

	t.Run("restore", func(t *testing.T) {
		d := newer.startEmpty(t)
		newer.mustRun(d, "restore", backups)
		wantSameAnswers(d, reference, w.readAll)
		newer.mustRun(d, "check", "--cluster")
	})

	for _, format := range formats {
		t.Run("export as "+format, func(t *testing.T) {
			d := newer.start(t, t.TempDir(), "--schema", schema)
			for _, kind := range []string{"edges", "counters"} {
				newer.mustRun(d, "import", kind, filepath.Join(exports, kind+"."+format))
			}
			wantSameAnswers(d, reference, readStored)
			newer.mustRun(d, "check", "--cluster")
		})
	}
}

func copyDataDir(t *testing.T, dir string) string {
	t.Helper()
	target := t.TempDir()
	if err := os.CopyFS(target, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return target
}

// waitForJobs waits until no vertex is being deleted, hidden or unhidden, and no list is being cleared.
func waitForJobs(d *daemon) {
	d.t.Helper()
	poll.UntilSuccess(d.t, "all jobs have finished", func() error {
		jobs, err := d.graph.ListJobs(testCtx(d.t), &pb.ListJobsRequest{})
		if len(jobs.GetVertices()) > 0 {
			return fmt.Errorf("got %v", jobs)
		}
		return err
	})
}

// pageTokens holds the requests for the second page of a list and of each set operation.
type pageTokens struct {
	list *pb.ListEdgesRequest
	sets []*pb.CombineListsRequest
}

// issuePageTokens adds the likes of two users, and reads the first pages.
func issuePageTokens(d *daemon) pageTokens {
	d.t.Helper()
	for id := range uint64(8) {
		d.addLike(1, 1+id)
		d.addLike(2, 5+id)
	}

	tokens := pageTokens{list: &pb.ListEdgesRequest{Vertex: user(1), Type: "like", PageSize: 2}}
	list, err := d.graph.ListEdges(testCtx(d.t), tokens.list)
	if err != nil {
		d.t.Fatal(err)
	}
	tokens.list.PageToken = list.NextPageToken

	for _, op := range []pb.SetOp{pb.SetOp_INTERSECTION, pb.SetOp_DIFFERENCE, pb.SetOp_UNION} {
		req := &pb.CombineListsRequest{
			A: &pb.EdgeList{Vertex: user(1), Type: "like"}, B: &pb.EdgeList{Vertex: user(2), Type: "like"},
			Op: op, PageSize: 2,
		}
		set, err := d.graph.CombineLists(testCtx(d.t), req)
		if set.GetNextPageToken() == "" {
			d.t.Fatalf("the first page of the %v has no token: %v", op, err)
		}
		req.PageToken = set.NextPageToken
		tokens.sets = append(tokens.sets, req)
	}
	return tokens
}

func (p pageTokens) readNextPages(d *daemon, a answers) error {
	list, err := d.graph.ListEdges(testCtx(d.t), p.list)
	if err != nil {
		return err
	}
	for i, e := range list.Edges {
		a.add("list", i, edgeText(e))
	}

	for _, req := range p.sets {
		set, err := d.graph.CombineLists(testCtx(d.t), req)
		if err != nil {
			return err
		}
		for i, member := range set.Members {
			a.add(req.Op, i, member.Id)
		}
	}
	return nil
}
