package backup_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/backup/undo"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// BenchmarkUndo compares the undo of 1,000 connected users with that of one. As in BenchmarkRestore, a quarter of
// the likes are in the archive. Each deleted user has about 20 likes, and follows five of the others.
func BenchmarkUndo(b *testing.B) {
	const users, followsPerUser, runs = 1000, 5, 3
	total, err := strconv.Atoi(cmp.Or(os.Getenv("LIANA_LIKES"), "8000000"))
	if err != nil || total < 100_000 {
		b.Fatal("LIANA_LIKES: want a number of at least 100000")
	}

	s, location, next := clitest.StartProcess(b), b.TempDir(), randomLikes(uint64(total))
	bulkLoadLikes(b, s, total-total/4, next)

	rng := rand.New(rand.NewPCG(1, 1))
	var follows strings.Builder
	for user := range users {
		for range followsPerUser {
			fmt.Fprintf(&follows, "%d,%d,1700000000\n", user, (user+1+rng.IntN(users-1))%users)
		}
	}
	s.Run("import edges --edge-type follow --from user --to user --columns src,dst,time_s " +
		clitest.WriteTempFile(b, follows.String()))

	archiveOnce(b, s.Addr, location)
	stopService := startArchiveOnly(b, s.Addr, location)
	writeLikes(b, s, total/4, next)
	stopService()
	archiveOnce(b, s.Addr, location)

	// Each run deletes other users, because the history supplies what an undo has added without the backup.
	var one []float64
	for run := range runs {
		seconds, _ := measureUndo(b, s, location, users+run, 1)
		one = append(one, seconds)
	}
	slices.Sort(one)
	many, edges := measureUndo(b, s, location, 0, users)

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(one[runs/2], "s/one")
	b.ReportMetric(many, "s/thousand")
	b.ReportMetric(many/one[runs/2], "thousand/one")
	b.ReportMetric(float64(edges), "edges")
}

// measureUndo deletes n consecutive users. It returns how long the command takes that recovers them.
func measureUndo(b *testing.B, s *clitest.Process, location string, first, n int) (seconds float64, edges uint64) {
	client := lianav1.NewGraphClient(s.Dial())
	after := time.Now().UnixMicro()

	var calls errgroup.Group
	calls.SetLimit(16)
	for id := first; id < first+n; id++ {
		req := &lianav1.DeleteVertexRequest{Vertex: &lianav1.Vertex{Type: "user", Id: strconv.Itoa(id)}}
		calls.Go(func() error {
			return clitest.SlowPoll.Retry(func() error {
				_, err := client.DeleteVertex(b.Context(), req)
				return err
			})
		})
	}
	if err := calls.Wait(); err != nil {
		b.Fatal(err)
	}
	clitest.SlowPoll.Until(b, "the jobs have finished", func() bool {
		jobs, err := client.ListJobs(b.Context(), new(lianav1.ListJobsRequest))
		return err == nil && len(jobs.Vertices) == 0
	})

	args := fmt.Sprintf("undo vertex %s --after %d --yes -o json --addr %s", location, after, s.Addr)
	cmd := exec.Command(testenv.Binary(b, "liana"), strings.Fields(args)...)
	cmd.Stderr = b.Output()
	start := time.Now()
	out, err := cmd.Output()
	seconds = time.Since(start).Seconds()
	if err != nil {
		b.Fatalf("%v: %s", err, out)
	}

	var info undo.Summary
	if err := json.Unmarshal(out, &info); err != nil || info.Jobs["anonymous"] != n {
		b.Fatalf("got the error %v, want an undo of %d jobs: %s", err, n, out)
	}
	return seconds, info.Edges
}
