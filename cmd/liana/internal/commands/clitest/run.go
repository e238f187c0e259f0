package commands

import (
	"bytes"
	"context"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
)

// The tests repeat the documented exit codes, because scripts depend on their values.
const (
	exitFailed  = 1
	exitUsage   = 2
	exitPartial = 3

	exitFaults     = 1 // check and verify
	exitNotChecked = 2 // check and verify
	exitDegraded   = 3 // status
)

// runAsCommandEnv makes the test binary act as the liana command, so that tests can kill it.
const runAsCommandEnv = "LIANA_TEST_AS_COMMAND"

func TestMain(m *testing.M) {
	if os.Getenv(runAsCommandEnv) != "" {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		code := Run(ctx, os.Args[1:], Config{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr})
		stop()
		os.Exit(code)
	}
	// Set the password here, because parallel tests cannot call t.Setenv.
	if err := os.Setenv(datasource.PasswordEnv, sourcePassword); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

// result is the outcome of a command.
type result struct {
	code           int
	stdout, stderr string
}

func liana(args ...string) result {
	return lianaWith(Config{Version: "test"}, args...)
}

// lianaWith runs a command line in which a flag replaces an earlier one of the same name, so that a test
// can vary a shared command line.
func lianaWith(s Config, args ...string) result {
	cmd, _, _ := newRootCommand(new(cli.Env), s, nil).Find(args)
	var groups [][]string // A flag and its value form one group.
	for len(args) > 0 {
		n := 1
		if wantsValue(cmd, args[0]) && len(args) > 1 {
			n = 2
		}
		name, _, _ := strings.Cut(args[0], "=")
		f := cmd.Flag(strings.TrimPrefix(name, "--"))
		if f != nil && name != f.Name && scalarFlagType.MatchString(f.Value.Type()) {
			groups = slices.DeleteFunc(groups,
				func(g []string) bool { return g[0] == name || strings.HasPrefix(g[0], name+"=") })
		}
		groups, args = append(groups, args[:n]), args[n:]
	}
	return lianaVerbatim(s, slices.Concat(groups...)...)
}

var scalarFlagType = regexp.MustCompile(`^(string|bool|duration|(u?int|float)\d*)$`)

func lianaVerbatim(s Config, args ...string) result {
	var stdout, stderr bytes.Buffer
	if s.Stdin == nil {
		s.Stdin = strings.NewReader("")
	}
	s.Stdout, s.Stderr = &stdout, &stderr
	code := Run(context.Background(), args, s)
	return result{code, stdout.String(), stderr.String()}
}

// mustRun runs a command line that has to succeed and returns its stdout.
func mustRun(t testing.TB, args ...string) string {
	t.Helper()
	r := liana(args...)
	if r.code != 0 {
		t.Fatalf("liana %s: exit code %d\n%s", strings.Join(args, " "), r.code, r.stderr)
	}
	return r.stdout
}

// expect checks the exit code and that stderr holds each of the texts.
func (r result) expect(t *testing.T, code int, stderr ...string) {
	t.Helper()
	if r.code != code {
		t.Errorf("exit code %d, want %d\nstdout: %s\nstderr: %s", r.code, code, r.stdout, r.stderr)
	}
	for _, text := range stderr {
		if !strings.Contains(r.stderr, text) {
			t.Errorf("stderr lacks %q:\n%s", text, r.stderr)
		}
	}
}
