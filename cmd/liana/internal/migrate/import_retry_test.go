package migrate_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// futureRows returns n CSV rows. The lines listed in bad have future times, which only the server rejects.
func futureRows(n int, bad ...int) string {
	future := time.Now().Add(time.Hour).Unix()
	var text string
	for i := 1; i <= n; i++ {
		at := int64(1365029107)
		if len(bad) > 0 && bad[0] == i {
			at, bad = future, bad[1:]
		}
		text += fmt.Sprintf("%d,%d,%d\n", i, i, at)
	}
	return text
}

func TestImportIsolatesRejectedRows(t *testing.T) {
	for name, set := range map[string]func(*clitest.FakeServer){
		"error names the row": func(*clitest.FakeServer) {},
		"bisection":           func(f *clitest.FakeServer) { f.OmitRowIndex = true },
	} {
		t.Run(name, func(t *testing.T) {
			f, addr := clitest.StartFake(t)
			set(f)
			args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, futureRows(500, 1, 77, 78, 300, 500)),
				"--columns", "src,dst,time_s", "--batch", "64", "--policy", "skip")
			r := clitest.Run(args...)
			r.Expect(t, clitest.ExitPartial, "line 1: ", "line 77: ", "line 78: ", "line 300: ", "line 500: ")
			if strings.Contains(r.Stderr, "mutations[") {
				t.Errorf("the output contains a request field path:\n%s", r.Stderr)
			}
			if f.Size() != 495 {
				t.Errorf("unexpected edge count %d", f.Size())
			}
			if r.Stdout != "read 500 = created 495 + existing 0 + rejected 5\n" {
				t.Errorf("got %q", r.Stdout)
			}
		})
	}
}

func TestImportRetriesUnavailableServer(t *testing.T) {
	f, addr := clitest.StartFake(t)
	var failures atomic.Int32
	f.SetBatchHook(func(n int) error {
		if n%7 == 0 && failures.Add(1) <= 3 {
			return status.Error(codes.Unavailable, "restarting")
		}
		return nil
	})
	got := importJSON(t, 0, clitest.ImportArgs(addr, clitest.WriteTempFile(t, bigFile(2000)), "--batch", "100")...)
	if got.Read != 2000 || !got.Balanced() || f.Size() != 2000 || failures.Load() < 3 {
		t.Errorf("%+v, %d edges, %d failures", got, f.Size(), failures.Load())
	}
}

func TestImportReportsRetryReasonOnce(t *testing.T) {
	f, addr := clitest.StartFake(t)
	var failures atomic.Int32
	f.SetBatchHook(func(int) error {
		if failures.Add(1) <= 2 {
			return status.Error(codes.Unavailable, "bootstrapping")
		}
		return nil
	})
	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, bigFile(10)))...)
	if r.Code != 0 || strings.Count(r.Stderr, "bootstrapping") != 1 {
		t.Errorf("exit code %d: %s", r.Code, r.Stderr)
	}
}

func TestImportDetectsStalledCall(t *testing.T) {
	t.Parallel()
	f, addr := clitest.StartFake(t)
	var stalled atomic.Bool
	done := make(chan struct{})
	f.SetBatchHook(func(int) error {
		if stalled.CompareAndSwap(false, true) {
			select {
			case <-done:
			case <-time.After(time.Minute):
				t.Error("the client did not detect the stalled call")
			}
		}
		return nil
	})
	got := importJSON(t, 0, clitest.ImportArgs(addr, clitest.WriteTempFile(t, bigFile(300)), "--batch", "100",
		"--timeout", "2s")...)
	close(done)
	if got.Read != 300 || !got.Balanced() || f.Size() != 300 {
		t.Errorf("%+v, %d edges", got, f.Size())
	}
}

func TestImportRetriesTemporaryRowFailures(t *testing.T) {
	f, addr := clitest.StartFake(t)
	seen := map[uint64]int{}
	f.OnMutation = func(m *lianav1.Mutation) (lianav1.Outcome, *lianav1.ItemError) {
		seen[lianav1.IntID(m.SrcId)]++
		switch {
		case lianav1.IntID(m.SrcId)%50 == 0 && seen[lianav1.IntID(m.SrcId)] == 1:
			return lianav1.Outcome_FAILED, &lianav1.ItemError{
				Reason: "OVERLOADED", Message: "busy", Retryable: true,
			}
		case lianav1.IntID(m.SrcId)%50 == 1 && seen[lianav1.IntID(m.SrcId)] <= 2:
			return lianav1.Outcome_OUTCOME_UNKNOWN, &lianav1.ItemError{Reason: "OUTCOME_UNKNOWN"}
		case m.SrcId == "99":
			return lianav1.Outcome_FAILED, &lianav1.ItemError{Reason: "NO", Message: "never"}
		case m.SrcId == "98":
			return lianav1.Outcome_INVERSE_PENDING, nil
		}
		return 0, nil
	}
	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, bigFile(300)), "--policy", "skip")...)
	r.Expect(t, clitest.ExitPartial, "line 99: never", "the inverse is pending for 1 created edge and")
	if r.Stdout != "read 300 = created 299 + existing 0 + rejected 1\n" || f.Size() != 298 {
		t.Errorf("got %q, %d edges", r.Stdout, f.Size())
	}
}

func TestImportLimitsBatchBytes(t *testing.T) {
	f, addr := clitest.StartFake(t)
	var text strings.Builder
	for i := range 4000 {
		fmt.Fprintf(&text, "%d,1,%01000d\n", i+1, i)
	}
	got := importJSON(t, 0,
		clitest.ImportArgs(addr, clitest.WriteTempFile(t, text.String()), "--columns", "src,dst,prop:p",
			"--batch", "10000")...)
	if got.Created != 4000 || f.Batches < 4 {
		t.Errorf("%+v in %d batches", got, f.Batches)
	}
}
