package commands

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// BenchmarkRestore writes LIANA_LIKES likes to one node in batches. It restores them once from the archive and
// once from a backup. The difference in the command's CPU time is the cost of the replay. Use -benchtime 1x.
func BenchmarkRestore(b *testing.B) {
	likes, err := strconv.Atoi(cmp.Or(os.Getenv("LIANA_LIKES"), "1000000"))
	if err != nil || likes < 1000 {
		b.Fatal("LIANA_LIKES: want a number of at least 1000")
	}
	live, archived, backedUp := startLianad(b), b.TempDir(), b.TempDir()
	live.run("backup create " + archived)
	archiveOnce(b, live.addr, archived)
	first := listBackups(b, archived)[0].Name
	const round = 1_000_000 // The change logs retain this many unread likes.
	for done := 0; done < likes; done += round {
		writeRandomLikes(b, live, uint64(done), min(round, likes-done), uint64(likes))
		archiveOnce(b, live.addr, archived)
	}
	live.kill()
	liveCPU := cpuTime(live.command.ProcessState)
	live.start()
	live.retry("backup create " + backedUp)
	live.kill()

	replayCPU := measureRestore(b, "archive", archived, first, "--to-time", "latest")
	replayCPU -= measureRestore(b, "backup", backedUp)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(liveCPU.Microseconds())/float64(likes), "live-µs/like")
	b.ReportMetric(float64(replayCPU.Microseconds())/float64(likes), "replay-µs/like")
	b.ReportMetric(float64(replayCPU)/float64(liveCPU), "replay/live")
}

func cpuTime(p *os.ProcessState) time.Duration { return p.UserTime() + p.SystemTime() }

// writeRandomLikes writes n of total likes. A user has 20 likes on average, and a few notes have most of them.
func writeRandomLikes(b *testing.B, s *lianadProcess, seed uint64, n int, total uint64) {
	const batch = 1000
	client, rng := lianav1.NewGraphClient(s.dial()), rand.New(rand.NewPCG(seed, 1))
	notes := rand.NewZipf(rng, 1.01, 100, total/10)
	var calls errgroup.Group
	calls.SetLimit(4)
	for ; n > 0; n -= batch {
		req := new(lianav1.MutateEdgesRequest)
		for range min(batch, n) {
			req.Mutations = append(req.Mutations, &lianav1.Mutation{
				Op: lianav1.MutationOp_ADD, Type: "like",
				SrcId: lianav1.FormatID(rng.Uint64N(total / 20)), DstId: lianav1.FormatID(notes.Uint64()),
			})
		}
		calls.Go(func() error {
			return retryFor(time.Minute, func() error {
				resp, err := client.MutateEdges(b.Context(), req)
				if len(resp.GetErrors()) > 0 {
					return errors.New(resp.Errors[0].Message)
				}
				return err
			})
		})
	}
	if err := calls.Wait(); err != nil {
		b.Fatal(err)
	}
}

// measureRestore restores into a new node. It reports the command's time and peak memory, and returns its CPU time.
func measureRestore(b *testing.B, name string, args ...string) time.Duration {
	target := startLianad(b)
	defer target.kill()
	target.awaitReady()
	args = append([]string{"restore", "--yes", "--addr", target.addr, "--scratch", b.TempDir()}, args...)
	cmd, start := exec.Command(testenv.Binary(b, "liana"), args...), time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil || strings.Contains(string(out), "warning") {
		b.Fatalf("%v: %s", err, out)
	}
	b.ReportMetric(time.Since(start).Seconds(), name+"-s")
	peak := float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)
	if runtime.GOOS != "darwin" { // Only macOS counts bytes.
		peak *= 1024
	}
	b.ReportMetric(peak/(1<<20), name+"-MiB")
	return cpuTime(cmd.ProcessState)
}
