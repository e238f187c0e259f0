package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
)

// The tests repeat the documented exit codes, because scripts depend on their values.
const (
	ExitFailed  = 1
	ExitUsage   = 2
	ExitPartial = 3

	ExitFaults     = 1 // check and verify
	ExitNotChecked = 2 // check and verify
	ExitDegraded   = 3 // status
)

// RunAsCommandEnv makes the test binary act as the liana command, so that tests can kill it.
const RunAsCommandEnv = "LIANA_TEST_AS_COMMAND"

// RunIfChild acts as the liana command and exits, if a test has started this binary with RunAsCommandEnv. Each TestMain
// must call it first.
func RunIfChild() {
	if os.Getenv(RunAsCommandEnv) == "" {
		return
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := commands.Run(ctx, os.Args[1:], commands.Config{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr})
	stop()
	os.Exit(code)
}

// Result is the outcome of a command.
type Result struct {
	Code           int
	Stdout, Stderr string
}

// Run runs a command line in this process. See RunWith for repeated flags.
func Run(args ...string) Result {
	return RunWith(commands.Config{Version: "test"}, args...)
}

// RunWith runs a command line in which a flag replaces an earlier one of the same name, so that a test
// can vary a shared command line. It adds --yes to the commands in routineCommands, as a script would.
// It converts an error in JSON to text, so that a test can expect the same words with each output format.
func RunWith(cfg commands.Config, args ...string) Result {
	cmd, _, _ := commands.NewRootCommand(new(cli.Env), cfg, nil).Find(args)
	isRoutine := slices.Contains(routineCommands, strings.TrimPrefix(cmd.CommandPath(), "liana "))
	if isRoutine && !slices.Contains(args, "bulk") {
		args = append(slices.Clip(args), "--yes")
	}

	var groups [][]string // A flag and its value form one group.
	for len(args) > 0 {
		name, _, hasValue := strings.Cut(args[0], "=")
		f := cmd.Flag(strings.TrimPrefix(name, "--"))
		n := 1
		if f != nil && name != f.Name && !hasValue && f.NoOptDefVal == "" && len(args) > 1 {
			n = 2
		}
		if f != nil && name != f.Name && scalarFlagType.MatchString(f.Value.Type()) {
			groups = slices.DeleteFunc(groups,
				func(g []string) bool { return g[0] == name || strings.HasPrefix(g[0], name+"=") })
		}
		groups, args = append(groups, args[:n]), args[n:]
	}

	r := RunVerbatim(cfg, slices.Concat(groups...)...)
	r.Stderr = withErrorAsText(r.Stderr)
	return r
}

func withErrorAsText(stderr string) string {
	var text strings.Builder
	for line := range strings.Lines(stderr) {
		var failure struct{ Error *cli.ErrorReport }
		if json.Unmarshal([]byte(line), &failure) == nil && failure.Error != nil {
			failure.Error.Print(cli.Console{Stderr: &text}, false)
		} else {
			text.WriteString(line)
		}
	}
	return text.String()
}

// routineCommands need confirmation, but most tests use them only to change data. A bulk load is not among them. Use
// RunVerbatim to test the confirmation itself.
var routineCommands = []string{
	"backup prune", "cluster reset-clock", "edge clear", "import abort", "import counters", "import edges",
	"migrate finish", "migrate import", "migrate verify", "sync mysql", "vertex delete",
}

var scalarFlagType = regexp.MustCompile(`^(string|bool|duration|(u?int|float)\d*)$`)

// RunVerbatim runs a command line as it is. It replaces the outputs in cfg, and its default input is empty.
func RunVerbatim(cfg commands.Config, args ...string) Result {
	var stdout, stderr bytes.Buffer
	if cfg.Stdin == nil {
		cfg.Stdin = strings.NewReader("")
	}
	cfg.Stdout, cfg.Stderr = &stdout, &stderr
	code := commands.Run(context.Background(), args, cfg)
	return Result{code, stdout.String(), stderr.String()}
}

// MustRun runs a command line that has to succeed and returns its stdout.
func MustRun(t testing.TB, args ...string) string {
	t.Helper()
	r := Run(args...)
	if r.Code != 0 {
		t.Fatalf("liana %s: exit code %d\n%s", strings.Join(args, " "), r.Code, r.Stderr)
	}
	return r.Stdout
}

// Expect checks the exit code and that stderr holds each of the texts.
func (r Result) Expect(t *testing.T, code int, stderr ...string) {
	t.Helper()
	if r.Code != code {
		t.Errorf("exit code %d, want %d\nstdout: %s\nstderr: %s", r.Code, code, r.Stdout, r.Stderr)
	}
	for _, text := range stderr {
		if !strings.Contains(r.Stderr, text) {
			t.Errorf("stderr lacks %q:\n%s", text, r.Stderr)
		}
	}
}

// RunJSON runs a command with -o json and decodes the output into m. The output must be a single
// document that contains every field of the message.
func RunJSON[M proto.Message](t *testing.T, m M, args ...string) M {
	t.Helper()
	out := MustRun(t, append([]string{"-o", "json"}, args...)...)
	var document map[string]any
	if err := json.Unmarshal([]byte(out), &document); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	if err := protojson.Unmarshal([]byte(out), m); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	fields := m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.ContainingOneof() == nil {
			if _, exists := document[string(field.Name())]; !exists {
				t.Errorf("%v: the document lacks %s:\n%s", args, field.Name(), out)
			}
		}
	}
	return m
}

// Prints checks the exit code and that stdout holds each of the texts.
func (r Result) Prints(t *testing.T, code int, texts ...string) {
	t.Helper()
	r.Expect(t, code)
	for _, text := range texts {
		if !strings.Contains(r.Stdout, text) {
			t.Errorf("stdout lacks %q:\n%s%s", text, r.Stdout, r.Stderr)
		}
	}
}
