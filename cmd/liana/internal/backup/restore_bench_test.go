package backup_test

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// BenchmarkRestore restores LIANA_LIKES likes into one node. A backup has three quarters of them. The others are
// written in batches afterward, so the restore replays them. It needs Linux. Use -benchtime 1x.
func BenchmarkRestore(b *testing.B) {
	total, err := strconv.Atoi(cmp.Or(os.Getenv("LIANA_LIKES"), "4000000"))
	if err != nil || total < 1000 {
		b.Fatal("LIANA_LIKES: want a number of at least 1000")
	}
	replayed := total / 4
	live, location, next := clitest.StartProcess(b), b.TempDir(), randomLikes(uint64(total))
	bulkLoadLikes(b, live, total-replayed, next)
	archiveOnce(b, live.Addr, location)

	stopService := startArchiveOnly(b, live.Addr, location)
	before := clitest.CPUSeconds(b, live.Cmd.Process)
	writeLikes(b, live, replayed, next)
	liveCPU := clitest.CPUSeconds(b, live.Cmd.Process) - before
	stopService()
	archiveOnce(b, live.Addr, location)
	live.Kill()

	replayCPU := measureRestore(b, location)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(1e6*liveCPU/float64(replayed), "live-µs/like")
	b.ReportMetric(1e6*replayCPU/float64(replayed), "replay-µs/like")
	b.ReportMetric(replayCPU/liveCPU, "replay/live")
}

func peakMiB(p *os.ProcessState) float64 {
	return float64(p.SysUsage().(*syscall.Rusage).Maxrss) / 1024
}

type likeGenerator func() (user, note uint64)

// randomLikes generates total likes. A user has 20 of them on average, and a few notes have most of them.
func randomLikes(total uint64) likeGenerator {
	rng := rand.New(rand.NewPCG(1, 1))
	notes := rand.NewZipf(rng, 1.01, 100, total/10)
	return func() (user, note uint64) { return rng.Uint64N(total / 20), notes.Uint64() }
}

func bulkLoadLikes(b *testing.B, s *clitest.Process, n int, next likeGenerator) {
	file, err := os.Create(filepath.Join(b.TempDir(), "likes.csv"))
	if err != nil {
		b.Fatal(err)
	}
	w := bufio.NewWriter(file)
	for i := range n {
		user, note := next()
		fmt.Fprintf(w, "%d,%d,%d\n", user, note, 1_700_000_000_000+i)
	}
	if err := errors.Join(w.Flush(), file.Close()); err != nil {
		b.Fatal(err)
	}
	s.WaitReady(b)
	// A child process inherits the peak memory of this one, so this one must not do the work.
	args := "import edges --mode bulk --yes --edge-type like --from user --to note " +
		"--columns src,dst,time_ms --addr " + s.Addr
	load := exec.Command(testenv.Binary(b, "liana"), append(strings.Fields(args), file.Name())...)
	if out, err := load.CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
}

func writeLikes(b *testing.B, s *clitest.Process, n int, next likeGenerator) {
	const batch = 1000
	client := lianav1.NewGraphClient(s.Dial())
	var calls errgroup.Group
	calls.SetLimit(4)
	for ; n > 0; n -= batch {
		req := new(lianav1.MutateEdgesRequest)
		for range min(batch, n) {
			user, note := next()
			req.Mutations = append(req.Mutations, &lianav1.Mutation{
				Op: lianav1.MutationOp_ADD, Type: "like",
				SrcId: lianav1.FormatID(user), DstId: lianav1.FormatID(note),
			})
		}
		calls.Go(func() error {
			return clitest.SlowPoll.Retry(func() error {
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

// measureRestore restores into a new node. It reports the time of each phase and the peak memory, and returns
// the CPU seconds of the replay.
func measureRestore(b *testing.B, location string) float64 {
	target := clitest.StartProcess(b, "--await-init")
	var out strings.Builder
	cmd := exec.Command(testenv.Binary(b, "liana"), "restore", location, "--addr", target.Addr)
	cmd.Stdout = &out
	stderr, err := cmd.StderrPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	phase, start := "unpacking", time.Now()
	cpuBefore := map[string]float64{}
	var log strings.Builder
	for lines := bufio.NewScanner(io.TeeReader(stderr, &log)); lines.Scan(); {
		next := restorePhase.FindString(lines.Text())
		if next == "" {
			continue
		}
		cpuBefore[next] = clitest.CPUSeconds(b, cmd.Process)
		b.ReportMetric(time.Since(start).Seconds(), phase+"-s")
		phase, start = next, time.Now()
	}
	if err := cmd.Wait(); err != nil || len(cpuBefore) != 3 || strings.Contains(log.String(), "warning") {
		b.Fatalf("%v: %s", err, &log)
	}
	b.ReportMetric(time.Since(start).Seconds(), phase+"-s")
	b.Log(&out)
	target.Kill()
	b.ReportMetric(peakMiB(cmd.ProcessState), "command-MiB")
	b.ReportMetric(peakMiB(target.Cmd.ProcessState), "node-MiB")
	return cpuBefore["checking"] - cpuBefore["replaying"]
}

var restorePhase = regexp.MustCompile("replaying|checking|uploading")

// startArchiveOnly runs a backup service that archives changes, but takes no further backup because of their number.
func startArchiveOnly(b *testing.B, addr, location string) (stop func()) {
	service := exec.CommandContext(b.Context(), testenv.Binary(b, "liana"),
		"backup", "run", location, "--addr", addr, "--max-changes", "1000000000000")
	if err := service.Start(); err != nil {
		b.Fatal(err)
	}

	return func() {
		if err := errors.Join(service.Process.Signal(syscall.SIGTERM), service.Wait()); err != nil {
			b.Errorf("stopping the backup service: %v", err)
		}
	}
}
