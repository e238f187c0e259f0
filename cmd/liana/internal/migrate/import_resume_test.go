package commands

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
)

// failAt returns a batch hook that fails permanently from batch n on. Batches are numbered as
// they arrive, which is their order in the source only with --in-flight 1.
func failAt(n int) func(int) error {
	return func(batch int) error {
		if batch >= n {
			return status.Error(codes.PermissionDenied, "injected failure")
		}
		return nil
	}
}

func TestImportResumes(t *testing.T) {
	for _, form := range []string{"plain", "gzip"} {
		t.Run(form, func(t *testing.T) {
			f, addr := startFake(t)
			const n = 5000
			text := bigFile(n, 40, 2600)
			if form == "gzip" {
				text = gzipText(t, text)
			}
			name := writeTempFile(t, text)
			rejects := filepath.Join(t.TempDir(), "rejects")
			args := importArgs(addr, name, "--batch", "100", "--in-flight", "1",
				"--policy", "skip", "--rejects", rejects)
			f.setBatchHook(failAt(31))
			first := importJSON(t, exitFailed, args...)
			// The first run read 30 batches of 100 valid rows, plus the 2 invalid rows among them.
			if first.Read != 3002 || first.Rejected != 2 || !first.Balanced() {
				t.Errorf("first: %+v", first)
			}
			f.clearBatchHook()
			r := liana(args...)
			r.expect(t, exitPartial, "resuming after line 3002 (3002 rows already read)")
			if want := fmt.Sprintf("read %d = created %d + existing 0 + rejected 2\n", n, n-2); r.stdout != want {
				t.Errorf("got %q, want %q", r.stdout, want)
			}
			if edges, received := f.counts(); received != n-3002 || edges != n-2 {
				t.Errorf("%d rows sent again, %d edges", received, edges)
			}
			if text, _ := os.ReadFile(rejects); strings.Count(string(text), "\n") != 3 {
				t.Errorf("rejects:\n%s", text)
			}
			if _, err := os.Stat(name + ".liana-progress"); err == nil {
				t.Error("the progress file was not removed")
			}
		})
	}
}

func TestImportIgnoresMismatchedCheckpoint(t *testing.T) {
	f, addr := startFake(t)
	name := writeTempFile(t, bigFile(300))
	base := importArgs(addr, name, "--batch", "100", "--in-flight", "1")
	progress := name + ".liana-progress"
	f.setBatchHook(failAt(3))
	importJSON(t, exitFailed, base...)
	f.setBatchHook(failAt(1))
	saved, err := os.ReadFile(progress)
	if err != nil {
		t.Fatal(err)
	}
	restore := func() {
		if err := os.WriteFile(progress, saved, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	liana(base...).expect(t, exitFailed, "resuming after line 200")
	restore()
	liana(append(base, "--columns", "dst,src")...).expect(t, exitFailed, "the column mapping has changed")
	restore()
	f.cluster = "c2"
	liana(base...).expect(t, exitFailed, "it belongs to another cluster")
	f.cluster = "c1"
	restore()
	if err := os.Chtimes(name, time.Now(), time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	liana(base...).expect(t, exitFailed, "the file has changed")
	if err := os.WriteFile(progress, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.clearBatchHook()
	liana(base...).expect(t, 0, "invalid JSON", "starting from the beginning")
	if f.size() != 300 {
		t.Errorf("unexpected edge count %d", f.size())
	}
}

// A new cluster at the same address lacks the earlier rows, so the import must fail.
func TestImportDetectsNewCluster(t *testing.T) {
	f, addr := startFake(t)
	args := importArgs(addr, writeTempFile(t, bigFile(300)), "--batch", "100", "--in-flight", "1")
	f.setBatchHook(func(batch int) error {
		if batch == 2 {
			f.mu.Lock()
			defer f.mu.Unlock()
			clear(f.edges)
			f.cluster = "c2"
		}
		return nil
	})
	liana(args...).expect(t, exitFailed, "another cluster has taken over")
	f.clearBatchHook()
	liana(args...).expect(t, 0, "starting from the beginning")
	if f.size() != 300 {
		t.Errorf("unexpected edge count %d", f.size())
	}
}

func TestImportNoResume(t *testing.T) {
	f, addr := startFake(t)
	name := writeTempFile(t, bigFile(300))
	other := filepath.Join(t.TempDir(), "progress")
	args := importArgs(addr, name, "--batch", "100", "--in-flight", "1", "--progress-file", other)
	f.setBatchHook(failAt(2))
	importJSON(t, exitFailed, args...)
	if _, err := os.Stat(other); err != nil {
		t.Error(err)
	}
	f.clearBatchHook()
	got := importJSON(t, 0, append(args, "--no-resume")...)
	_, received := f.counts()
	if got != (importer.Counts{Read: 300, Created: 200, Existing: 100, Rejected: 0}) || received != 300 {
		t.Errorf("got %+v, %d received", got, received)
	}
}

func TestImportResumesAfterKill(t *testing.T) {
	f, addr := startFake(t)
	const n = 20_000
	name := writeTempFile(t, bigFile(n))
	progress := name + ".liana-progress"
	killed := make(chan struct{})
	f.setBatchHook(func(n int) error {
		if n > 300 { // Keep the import from finishing before it is killed.
			<-killed
			return errors.New("the client has exited")
		}
		time.Sleep(10 * time.Millisecond)
		return nil
	})
	args := importArgs(addr, name, "--batch", "50")
	command := exec.Command(os.Args[0], args...)
	command.Env = append(os.Environ(), runAsCommandEnv+"=1")
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	var saved savedProgress
	poll.Until(t, "progress is saved", func() bool {
		if text, err := os.ReadFile(progress); err == nil {
			_ = json.Unmarshal(text, &saved) // The file is replaced atomically.
		}
		return saved.LastRow >= 1000
	})
	poll.Until(t, "rows beyond the checkpoint are written", func() bool { return uint64(f.size()) > saved.LastRow })
	if err := command.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = command.Wait()
	f.clearBatchHook()
	close(killed)
	got := importJSON(t, 0, args...)
	if got.Read != n || got.Created+got.Existing != n || got.Existing == 0 {
		t.Errorf("got %+v", got)
	}
	if edges, received := f.counts(); edges != n || received > n-500 || received == 0 {
		t.Errorf("%d edges, %d rows sent again", edges, received)
	}
}

func TestImportInterrupted(t *testing.T) {
	f, addr := startFake(t)
	name := writeTempFile(t, bigFile(5000))
	ended := make(chan struct{})
	f.setBatchHook(func(n int) error {
		if n > 10 { // Keep the import from finishing before it is interrupted.
			<-ended
			return errors.New("the client has exited")
		}
		return nil
	})
	args := importArgs(addr, name, "--batch", "50")
	command := exec.Command(os.Args[0], args...)
	command.Env = append(os.Environ(), runAsCommandEnv+"=1")
	stderr, err := command.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); f.size() == 0 && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	if err := command.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	var output string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		output += lines.Text()
	}
	err = command.Wait()
	if command.ProcessState.ExitCode() != exitFailed || !strings.Contains(output, "run the same command again") {
		t.Errorf("%v: %s", err, output)
	}
	f.clearBatchHook()
	close(ended)
	got := importJSON(t, 0, args...)
	if got != (importer.Counts{Read: 5000, Created: got.Created, Existing: got.Existing, Rejected: 0}) ||
		!got.Balanced() {
		t.Errorf("got %+v", got)
	}
}

// savedProgress is the part of a progress file that tests read.
type savedProgress struct {
	LastRow uint64          `json:"last_row"`
	Counts  importer.Counts `json:"counts"`
}
