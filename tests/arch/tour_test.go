package arch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
)

// tours lists the documents whose commands are executed. Each gets its own server. The commands run
// in the repository root or in an empty directory.
var tours = []struct {
	file        string
	inRoot      bool
	minCommands int
}{
	{"README.md", false, 3},
	{"docs/quickstart.md", false, 10},
	{"docs/api.md", false, 20},
	{"examples/http.sh", false, 60},
	{"docs/clients.md", true, 3}, // `make test-clients` runs the examples of the clients.
	{"docs/resp.md", false, 4},
	{"docs/data-model.md", false, 28},
	{"docs/recipes.md", false, 20},
	{"docs/changes.md", false, 2},
	{"docs/import.md", false, 5},
}

// step is one command of a tour.
type step struct {
	line    int // in the document
	command string
	want    string // expected part of the output; may be empty
}

// tourMark precedes each code block that is executed. A trailing "# → text" gives expected
// output.
const tourMark = "<!-- tour -->"

// readTour extracts the commands of a document's tour.
func readTour(text string) ([]step, error) {
	const before, fence, inside = 0, 1, 2
	var steps []step
	state := before
	for i, line := range strings.Split(text, "\n") {
		switch state {
		case before:
			if line == tourMark {
				state = fence
			}
		case fence:
			if line != "```sh" {
				return nil, fmt.Errorf("line %d: got %q after the tour marker, want ```sh", i+1, line)
			}
			state = inside
		case inside:
			if line == "```" {
				state = before
				continue
			}
			steps = appendStep(steps, i+1, line)
		}
	}
	if state != before {
		return nil, errors.New("unterminated code block")
	}
	return steps, nil
}

// appendStep appends the command of a line, unless the line is empty or a comment.
func appendStep(steps []step, number int, line string) []step {
	command, remark, _ := strings.Cut(line, "# → ")
	command = strings.TrimSpace(command)
	if command == "" || strings.HasPrefix(command, "#") {
		return steps
	}
	return append(steps, step{number, command, strings.TrimSpace(remark)})
}

// readSteps returns all commands of a shell script, or the marked ones of a guide.
func readSteps(file, text string) ([]step, error) {
	if filepath.Ext(file) != ".sh" {
		return readTour(text)
	}

	var steps []step
	for i, line := range strings.Split(text, "\n") {
		steps = appendStep(steps, i+1, line)
	}
	return steps, nil
}

func TestReadTour(t *testing.T) {
	got, err := readTour("text\n```sh\nno part of it\n```\n" + tourMark +
		"\n```sh\n# a remark\nbin/a b   # → c d\n\nbin/e\n```\n")
	want := []step{{8, "bin/a b", "c d"}, {10, "bin/e", ""}}
	if err != nil || len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, bad := range []string{tourMark + "\n```go\n```", tourMark + "\n```sh\nbin/a"} {
		if steps, err := readTour(bad); err == nil {
			t.Errorf("%q gives %v, want an error", bad, steps)
		}
	}
}

// TestTours executes the commands of documents, line by line, against servers with new
// data directories. It needs the binaries of `make build`.
func TestTours(t *testing.T) {
	for _, tour := range tours {
		text, err := os.ReadFile(filepath.Join(root, tour.file))
		if err != nil {
			t.Fatal(err)
		}
		steps, err := readSteps(tour.file, string(text))
		if err != nil {
			t.Fatalf("%s: %v", tour.file, err)
		}
		if len(steps) < tour.minCommands {
			t.Errorf("%s has %d commands, want at least %d", tour.file, len(steps), tour.minCommands)
		}
		t.Run(filepath.Base(tour.file), func(t *testing.T) {
			if os.Getenv("LIANA_TOUR") == "" {
				t.Skipf("%d commands found; `make tour` executes them", len(steps))
			}
			if tour.file != "README.md" {
				testenv.SkipInGate(t, "the guides use many other programs")
			}

			for line, err := range runTour(t, root, tour.file, tour.inRoot, steps) {
				t.Errorf("%s:%d: %v", tour.file, line, err)
			}
		})
	}
}

// runTour runs steps with the programs in bin, and with the examples of the given source tree. It returns the
// failures by line.
func runTour(t *testing.T, tree, file string, inRoot bool, steps []step) map[int]error {
	// t.Context would be canceled before the cleanup stops the server.
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)

	bin, err := filepath.Abs(filepath.Join(root, "bin"))
	if err != nil {
		t.Fatal(err)
	}
	if tree, err = filepath.Abs(tree); err != nil {
		t.Fatal(err)
	}
	// The daily quotas of the examples must not reset during a tour.
	if left := time.Until(time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)); left < time.Minute {
		time.Sleep(left)
	}
	dir := t.TempDir()
	at := startServer(ctx, t, filepath.Join(bin, "lianad"), dir)
	writeCLIWrapper(t, dir, filepath.Join(bin, "liana"), at.grpc)
	if err := os.Symlink(filepath.Join(tree, "examples"), filepath.Join(dir, "examples")); err != nil {
		t.Fatal(err)
	}
	if inRoot {
		dir = tree
	}

	failures := map[int]error{}
	for _, s := range steps {
		program, _, _ := strings.Cut(strings.TrimPrefix(s.command, "until "), " ")
		if program != "go" && !strings.HasPrefix(program, "bin/") {
			if _, err := exec.LookPath(program); err != nil && regexp.MustCompile(`^\w+$`).MatchString(program) {
				t.Logf("%s:%d: skipped because %s is not installed; run .ci/deps", file, s.line, program)
				continue
			}
		}
		if strings.Contains(s.command, "python") && !hasPython(ctx) {
			t.Logf("%s:%d: skipped because Python packages are missing; run .ci/deps", file, s.line)
			continue
		}
		if err := runStep(ctx, t, dir, at, s); err != nil {
			failures[s.line] = err
		}
	}
	return failures
}

// hasPython reports whether the system package for the Python example is installed.
func hasPython(ctx context.Context) bool {
	return exec.CommandContext(ctx, "/usr/bin/python3", "-c", "import redis").Run() == nil
}

// runStep runs one command in a shell and checks its output.
func runStep(ctx context.Context, t *testing.T, dir string, at addresses, s step) error {
	t.Helper()
	cmd := exec.CommandContext(ctx, "sh", "-c", at.substitute(s.command))
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	t.Logf("$ %s\n%s", s.command, out)
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", s.command, err, out)
	}
	if !containsWords(string(out), s.want) {
		return fmt.Errorf("%s: printed\n%swant %q in it", s.command, out, s.want)
	}
	return nil
}

// containsWords reports whether out contains text as whole words, ignoring differences in spacing.
func containsWords(out, text string) bool {
	words := " " + strings.Join(strings.Fields(out), " ") + " "
	return text == "" || regexp.MustCompile(`\W`+regexp.QuoteMeta(text)+`\W`).MatchString(words)
}

func TestContainsWords(t *testing.T) {
	const out = "NOTE    LIKES\nnote:7  14\n{\"device\":1}\n"
	for text, want := range map[string]bool{
		"": true, "note:7 14": true, "14": true, "device": true, "1": true, "4": false, "note": true, "not": false,
	} {
		if containsWords(out, text) != want {
			t.Errorf("%q in the output: %v, want %v", text, !want, want)
		}
	}
}

// writeCLIWrapper writes a bin/liana script to dir that adds the server's address, so that the documented
// commands run unchanged.
func writeCLIWrapper(t *testing.T, dir, liana, addr string) {
	t.Helper()
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf("#!/bin/sh\nexec '%s' --addr %s \"$@\"\n", liana, addr)
	if err := os.WriteFile(filepath.Join(dir, "bin", "liana"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
}

// addresses are where a server listens.
type addresses struct{ grpc, http, resp string }

// substitute replaces the default addresses in a command.
func (a addresses) substitute(command string) string {
	port := a.resp[strings.LastIndexByte(a.resp, ':')+1:]
	return strings.NewReplacer("127.0.0.1:7400", a.grpc, "127.0.0.1:7401", a.http, "127.0.0.1:7402", a.resp,
		"-p 7402", "-p "+port).Replace(command)
}

// startServer starts a server on free ports and waits until it is ready. The cleanup sends SIGTERM
// and requires a clean exit.
func startServer(ctx context.Context, t *testing.T, lianad, dir string) addresses {
	t.Helper()
	server := testenv.NewLianad(t, lianad, filepath.Join(dir, "data"))
	server.Start(t, "--shards", "4")
	fields := server.WaitReady(t).Fields
	t.Cleanup(func() {
		_ = server.Cmd.Process.Signal(syscall.SIGTERM) // The exit code reveals an earlier crash.
		select {
		case <-server.Exited():
			if code := server.ExitCode(); code != 0 {
				t.Errorf("lianad exited with code %d", code)
			}
		case <-ctx.Done():
			t.Error("lianad did not stop in time")
		}
	})
	return addresses{fields["grpc"], fields["http"], fields["resp"]}
}
