package migrate_test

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

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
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
			f, addr := clitest.StartFake(t)
			const n = 5000
			text := bigFile(n, 40, 2600)
			if form == "gzip" {
				text = gzipText(t, text)
			}
			name := clitest.WriteTempFile(t, text)
			rejects := filepath.Join(t.TempDir(), "rejects")
			args := clitest.ImportArgs(addr, name, "--batch", "100", "--in-flight", "1",
				"--policy", "skip", "--rejects", rejects)
			f.SetBatchHook(failAt(31))
			first := importJSON(t, clitest.ExitFailed, args...)
			// The first run read 30 batches of 100 valid rows, plus the 2 invalid rows among them.
			if first.Read != 3002 || first.Rejected != 2 || !first.Balanced() {
				t.Errorf("first: %+v", first)
			}
			f.ClearBatchHook()
			r := clitest.Run(args...)
			r.Expect(t, clitest.ExitPartial, "resuming after line 3002 (3002 rows already read)")
			if want := fmt.Sprintf("read %d = created %d + existing 0 + rejected 2\n", n, n-2); r.Stdout != want {
				t.Errorf("got %q, want %q", r.Stdout, want)
			}
			if edges, received := f.Counts(); received != n-3002 || edges != n-2 {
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
	f, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, bigFile(300))
	base := clitest.ImportArgs(addr, name, "--batch", "100", "--in-flight", "1")
	progress := name + ".liana-progress"
	f.SetBatchHook(failAt(3))
	importJSON(t, clitest.ExitFailed, base...)
	f.SetBatchHook(failAt(1))
	saved, err := os.ReadFile(progress)
	if err != nil {
		t.Fatal(err)
	}
	restore := func() {
		if err := os.WriteFile(progress, saved, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	clitest.Run(base...).Expect(t, clitest.ExitFailed, "resuming after line 200")
	restore()
	clitest.Run(append(base, "--columns", "dst,src")...).Expect(t, clitest.ExitFailed, "the column mapping has changed")
	restore()
	f.ClusterID = "c2"
	clitest.Run(base...).Expect(t, clitest.ExitFailed, "it belongs to another cluster")
	f.ClusterID = "c1"
	restore()
	if err := os.Chtimes(name, time.Now(), time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	clitest.Run(base...).Expect(t, clitest.ExitFailed, "the file has changed")
	f.ClearBatchHook()

	// The import must not replace a file that belongs to something else.
	for _, foreign := range []string{"{", `{"name": "my settings"}`} {
		if err := os.WriteFile(progress, []byte(foreign), 0o600); err != nil {
			t.Fatal(err)
		}
		clitest.Run(base...).Expect(t, clitest.ExitFailed, "choose another --progress-file")
		if got, err := os.ReadFile(progress); err != nil || string(got) != foreign {
			t.Errorf("the file has %q and the error %v, want %q", got, err, foreign)
		}
	}

	if err := os.Remove(progress); err != nil {
		t.Fatal(err)
	}
	clitest.Run(base...).Expect(t, 0)
	if f.Size() != 300 {
		t.Errorf("unexpected edge count %d", f.Size())
	}
}

// A new cluster at the same address lacks the earlier rows, so the import must fail.
func TestImportDetectsNewCluster(t *testing.T) {
	f, addr := clitest.StartFake(t)
	args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, bigFile(300)), "--batch", "100", "--in-flight", "1")
	f.SetBatchHook(func(batch int) error {
		if batch == 2 {
			f.Mu.Lock()
			defer f.Mu.Unlock()
			clear(f.Edges)
			f.ClusterID = "c2"
		}
		return nil
	})
	clitest.Run(args...).Expect(t, clitest.ExitFailed, "may have lost writes")
	f.ClearBatchHook()
	clitest.Run(args...).Expect(t, 0, "starting from the beginning")
	if f.Size() != 300 {
		t.Errorf("unexpected edge count %d", f.Size())
	}
}

func TestImportNoResume(t *testing.T) {
	f, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, bigFile(300))
	other := filepath.Join(t.TempDir(), "progress")
	args := clitest.ImportArgs(addr, name, "--batch", "100", "--in-flight", "1", "--progress-file", other)
	f.SetBatchHook(failAt(2))
	importJSON(t, clitest.ExitFailed, args...)
	if _, err := os.Stat(other); err != nil {
		t.Error(err)
	}
	f.ClearBatchHook()
	got := importJSON(t, 0, append(args, "--no-resume")...)
	_, received := f.Counts()
	if got != (importer.Counts{Read: 300, Created: 200, Existing: 100, Rejected: 0}) || received != 300 {
		t.Errorf("got %+v, %d received", got, received)
	}
}

func TestImportResumesAfterKill(t *testing.T) {
	f, addr := clitest.StartFake(t)
	const n = 20_000
	name := clitest.WriteTempFile(t, bigFile(n))
	progress := name + ".liana-progress"
	killed := make(chan struct{})
	f.SetBatchHook(func(n int) error {
		if n > 300 { // Keep the import from finishing before it is killed.
			<-killed
			return errors.New("the client has exited")
		}
		time.Sleep(10 * time.Millisecond)
		return nil
	})
	args := clitest.ImportArgs(addr, name, "--batch", "50")
	command := exec.Command(os.Args[0], args...)
	command.Env = append(os.Environ(), clitest.RunAsCommandEnv+"=1")
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	var saved savedProgress
	clitest.Poll.Until(t, "progress is saved", func() bool {
		if text, err := os.ReadFile(progress); err == nil {
			_ = json.Unmarshal(text, &saved) // The file is replaced atomically.
		}
		return saved.LastRow >= 1000
	})
	clitest.Poll.Until(t, "rows beyond the checkpoint are written",
		func() bool { return uint64(f.Size()) > saved.LastRow })
	if err := command.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = command.Wait()
	f.ClearBatchHook()
	close(killed)
	got := importJSON(t, 0, args...)
	if got.Read != n || got.Created+got.Existing != n || got.Existing == 0 {
		t.Errorf("got %+v", got)
	}
	if edges, received := f.Counts(); edges != n || received > n-500 || received == 0 {
		t.Errorf("%d edges, %d rows sent again", edges, received)
	}
}

func TestImportInterrupted(t *testing.T) {
	f, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, bigFile(5000))
	ended := make(chan struct{})
	f.SetBatchHook(func(n int) error {
		if n > 10 { // Keep the import from finishing before it is interrupted.
			<-ended
			return errors.New("the client has exited")
		}
		return nil
	})
	args := clitest.ImportArgs(addr, name, "--batch", "50")
	command := exec.Command(os.Args[0], args...)
	command.Env = append(os.Environ(), clitest.RunAsCommandEnv+"=1")
	stderr, err := command.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); f.Size() == 0 && time.Now().Before(deadline); {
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
	if command.ProcessState.ExitCode() != clitest.ExitFailed ||
		!strings.Contains(output, "run the same command again") {
		t.Errorf("%v: %s", err, output)
	}
	f.ClearBatchHook()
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
