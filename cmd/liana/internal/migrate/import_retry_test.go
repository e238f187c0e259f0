package commands

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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
	for name, set := range map[string]func(*fakeServer){
		"error names the row": func(*fakeServer) {},
		"bisection":           func(f *fakeServer) { f.omitRowIndex = true },
	} {
		t.Run(name, func(t *testing.T) {
			f, addr := startFake(t)
			set(f)
			args := importArgs(addr, writeTempFile(t, futureRows(500, 1, 77, 78, 300, 500)), "--columns",
				"src,dst,time_s", "--batch", "64", "--policy", "skip")
			r := liana(args...)
			r.expect(t, exitPartial, "line 1: ", "line 77: ", "line 78: ", "line 300: ", "line 500: ")
			if strings.Contains(r.stderr, "mutations[") {
				t.Errorf("the output contains a request field path:\n%s", r.stderr)
			}
			if f.size() != 495 {
				t.Errorf("unexpected edge count %d", f.size())
			}
			if r.stdout != "read 500 = created 495 + existing 0 + rejected 5\n" {
				t.Errorf("got %q", r.stdout)
			}
		})
	}
}

func TestImportRetriesUnavailableServer(t *testing.T) {
	f, addr := startFake(t)
	var failures atomic.Int32
	f.setBatchHook(func(n int) error {
		if n%7 == 0 && failures.Add(1) <= 3 {
			return status.Error(codes.Unavailable, "restarting")
		}
		return nil
	})
	got := importJSON(t, 0, importArgs(addr, writeTempFile(t, bigFile(2000)), "--batch", "100")...)
	if got.Read != 2000 || !got.Balanced() || f.size() != 2000 || failures.Load() < 3 {
		t.Errorf("%+v, %d edges, %d failures", got, f.size(), failures.Load())
	}
}

func TestImportReportsRetryReasonOnce(t *testing.T) {
	f, addr := startFake(t)
	var failures atomic.Int32
	f.setBatchHook(func(int) error {
		if failures.Add(1) <= 2 {
			return status.Error(codes.Unavailable, "bootstrapping")
		}
		return nil
	})
	r := liana(importArgs(addr, writeTempFile(t, bigFile(10)))...)
	if r.code != 0 || strings.Count(r.stderr, "bootstrapping") != 1 {
		t.Errorf("exit code %d: %s", r.code, r.stderr)
	}
}

func TestImportDetectsStalledCall(t *testing.T) {
	t.Parallel()
	f, addr := startFake(t)
	var stalled atomic.Bool
	done := make(chan struct{})
	f.setBatchHook(func(int) error {
		if stalled.CompareAndSwap(false, true) {
			select {
			case <-done:
			case <-time.After(time.Minute):
				t.Error("the client did not detect the stalled call")
			}
		}
		return nil
	})
	got := importJSON(t, 0, importArgs(addr, writeTempFile(t, bigFile(300)), "--batch", "100", "--timeout", "2s")...)
	close(done)
	if got.Read != 300 || !got.Balanced() || f.size() != 300 {
		t.Errorf("%+v, %d edges", got, f.size())
	}
}

func TestImportRetriesTemporaryRowFailures(t *testing.T) {
	f, addr := startFake(t)
	seen := map[uint64]int{}
	f.onMutation = func(m *lianav1.Mutation) (lianav1.Outcome, *lianav1.ItemError) {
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
	r := liana(importArgs(addr, writeTempFile(t, bigFile(300)), "--policy", "skip")...)
	r.expect(t, exitPartial, "line 99: never", "the inverse is pending for 1 created edge and")
	if r.stdout != "read 300 = created 299 + existing 0 + rejected 1\n" || f.size() != 298 {
		t.Errorf("got %q, %d edges", r.stdout, f.size())
	}
}

func TestImportLimitsBatchBytes(t *testing.T) {
	f, addr := startFake(t)
	var text strings.Builder
	for i := range 4000 {
		fmt.Fprintf(&text, "%d,1,%01000d\n", i+1, i)
	}
	got := importJSON(t, 0,
		importArgs(addr, writeTempFile(t, text.String()), "--columns", "src,dst,prop:p", "--batch", "10000")...)
	if got.Created != 4000 || f.batches < 4 {
		t.Errorf("%+v in %d batches", got, f.batches)
	}
}
