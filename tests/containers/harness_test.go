package containers

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv"
)

// scriptTimeout is long enough for a build without a cache on a busy machine.
const scriptTimeout = time.Hour

var poll = polltest.Poller{Interval: time.Second, Timeout: 5 * time.Minute}

func onTestHost() bool { return os.Getenv("LIANA_TEST_HOST") != "" }

func TestMain(m *testing.M) {
	if os.Getenv("LIANA_CONTAINERS") != "" && !onTestHost() {
		err := syscall.Exec("./host.sh", append([]string{"./host.sh"}, os.Args...), os.Environ())
		fmt.Fprintln(os.Stderr, "run host.sh:", err)
		os.Exit(1)
	}

	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// repoPath returns the absolute path of a file in the repository.
func repoPath(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../..", name))
	must(t, err)
	return path
}

// guideBlock returns the only code block of deploy/README.md that contains text.
func guideBlock(t *testing.T, text string) string {
	t.Helper()
	guide, err := os.ReadFile(repoPath(t, "deploy/README.md"))
	must(t, err)

	var found []string
	for _, match := range regexp.MustCompile("(?ms)^```\\w+\n(.*?)^```$").FindAllStringSubmatch(string(guide), -1) {
		if strings.Contains(match[1], text) {
			found = append(found, match[1])
		}
	}
	if len(found) != 1 {
		t.Fatalf("%d code blocks of the guide contain %q, want 1", len(found), text)
	}
	return found[0]
}

// shell runs Bash scripts on the test host. A script stops at the first command that fails.
type shell struct {
	t *testing.T
	// dir is the working directory. It starts as a copy of the files that Git tracks.
	dir string
	env []string
}

var startEngine sync.Once

// newShell returns a shell that has liana on its PATH, and a running Docker with the image "liana".
func newShell(t *testing.T) *shell {
	t.Helper()
	if !onTestHost() {
		t.Skip("the test needs a container engine: run make test-long-containers")
	}

	programs := os.Getenv("LIANA_BIN_DIR")
	if programs == "" {
		programs = filepath.Dir(testenv.Binary(t, "liana"))
	}

	s := &shell{t: t, dir: t.TempDir()}
	s.env = append(os.Environ(), "PATH="+programs+":"+os.Getenv("PATH"), "LIANA_BIN_DIR="+programs,
		"REPO="+repoPath(t, "."))
	s.run(`git -C "$REPO" ls-files -z | tar -C "$REPO" -c --null --ignore-failed-read -T - | tar -x`)

	startEngine.Do(func() { s.run(`"$REPO"/tests/containers/engine.sh`) })
	s.run(`docker image inspect liana &>/dev/null || "$REPO"/tests/containers/image.sh "$LIANA_BIN_DIR"`)
	return s
}

// try runs a script and returns its standard output, without surrounding white space. An error includes the
// standard error.
func (s *shell) try(script string) (string, error) {
	s.t.Helper()
	s.t.Log("$", strings.TrimSpace(script))

	// Cleanup functions run scripts after the test's own context has ended.
	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	defer cancel()

	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Minute
	cmd.Stdout = io.MultiWriter(&stdout, s.t.Output())
	cmd.Stderr = io.MultiWriter(&stderr, s.t.Output())

	err := cmd.Run()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &stderr)
	}
	return strings.TrimSpace(stdout.String()), err
}

// run is like try, but ends the test if the script fails.
func (s *shell) run(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	must(s.t, err)
	return out
}

// retry repeats a script until it succeeds.
func (s *shell) retry(script string) (out string) {
	s.t.Helper()
	poll.UntilSuccess(s.t, script, func() (err error) {
		out, err = s.try(script)
		return err
	})
	return out
}

// wantOutput runs a script that must print exactly want.
func (s *shell) wantOutput(script, want string) {
	s.t.Helper()
	if got := s.run(script); got != want {
		s.t.Fatalf("got the output %q, want %q", got, want)
	}
}

// wantFailure runs a script that must fail with text in its standard error.
func (s *shell) wantFailure(script, text string) {
	s.t.Helper()
	if _, err := s.try(script); err == nil || !strings.Contains(err.Error(), text) {
		s.t.Fatalf("got the error %v, want one that contains %q", err, text)
	}
}
