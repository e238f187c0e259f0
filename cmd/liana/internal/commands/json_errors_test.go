package commands_test

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// jsonError repeats the documented fields, because scripts depend on their names.
type jsonError struct {
	Message, Code, Reason, Hint, Help string
	ExitCode                          int `json:"exit_code"`
	Metadata                          map[string]string
}

func runForJSONError(t *testing.T, args ...string) jsonError {
	t.Helper()
	r := clitest.RunVerbatim(commands.Config{}, args...)

	var out struct{ Error jsonError }
	if err := json.Unmarshal([]byte(r.Stderr), &out); err != nil || strings.Count(r.Stderr, "\n") != 1 {
		t.Errorf("%q: stderr is not one line of JSON: %v\n%s", args, err, r.Stderr)
	}
	if r.Code == 0 || r.Code != out.Error.ExitCode || r.Stdout != "" {
		t.Errorf("%q: got %+v", args, r)
	}
	return out.Error
}

func TestUsageErrorsAsJSON(t *testing.T) {
	for line, want := range map[string]struct{ message, help string }{
		"nonsense -o json":                        {"unknown command", "liana --help"},
		"-o json edge":                            {"requires a subcommand", "liana edge --help"},
		"edge add user:1 -ojson":                  {"accepts 3 arg(s)", "liana edge add --help"},
		"version --nonsense --output-format=json": {"unknown flag", "liana version --help"},
		"version --timeout soon -o json":          {`invalid argument "soon"`, "liana version --help"},
		"version --timeout 0s -o json":            {"--timeout: want", "liana version --help"},
		"edge add user:1 like note: -o json":      {`got "note:"`, "liana edge add --help"},
	} {
		got := runForJSONError(t, strings.Fields(line)...)
		if got.ExitCode != clitest.ExitUsage || !strings.Contains(got.Message, want.message) || got.Help != want.help {
			t.Errorf("%s: got %+v, want %+v", line, got, want)
		}
	}
}

func TestFailuresAsJSON(t *testing.T) {
	addr := clitest.StartNode(t, "").Addr
	run := func(args ...string) jsonError {
		return runForJSONError(t, append(args, "--addr", addr, "-o", "json")...)
	}

	got := run("edge", "list", "note:1", "like")
	if got.ExitCode != clitest.ExitFailed || got.Code != "InvalidArgument" || got.Reason != "INVALID_FIELD" ||
		got.Metadata["field"] == "" || !strings.Contains(got.Hint, "--in") || !strings.Contains(got.Message, `"like"`) {
		t.Errorf("a rejected request gives %+v", got)
	}

	name := filepath.Join(t.TempDir(), "a\"b\n\u202e.yaml")
	if got := run("schema", "put", name); !strings.Contains(got.Message, name) || got.Code != "" {
		t.Errorf("a missing file gives %+v", got)
	}

	got = run("mysql://root:hunter2@db/shop")
	if strings.Contains(got.Message, "hunter2") || !strings.Contains(got.Message, "root:…@db") {
		t.Errorf("a password is not redacted in %+v", got)
	}
}
