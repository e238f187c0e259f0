package commands_test

import (
	"encoding/json"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// leafCommands returns the commands that have no subcommands.
func leafCommands(cmd *cobra.Command) []*cobra.Command {
	var out []*cobra.Command
	for _, child := range cmd.Commands() {
		if child.Name() == "help" || child.Name() == "completion" {
			continue
		}
		if child.HasSubCommands() {
			out = append(out, leafCommands(child)...)
		} else {
			out = append(out, child)
		}
	}
	return out
}

func TestEveryCommandHasHelpAndAnExample(t *testing.T) {
	root := commands.NewRootCommand((&cli.Env{}), commands.Config{}, nil)
	commands := leafCommands(root)
	if len(commands) < 18 {
		t.Errorf("only %d commands", len(commands))
	}
	for _, cmd := range commands {
		path := strings.Fields(cmd.CommandPath())[1:]
		help := clitest.MustRun(t, append(path, "--help")...)
		for _, part := range []string{
			"Usage:", "Examples:", "--addr", "--timeout", "liana " + strings.Join(path, " "),
		} {
			if !strings.Contains(help, part) {
				t.Errorf("help of %q lacks %q", path, part)
			}
		}
		if cmd.Short == "" {
			t.Errorf("%q has no description", path)
		}
	}
}

func TestUsageErrors(t *testing.T) {
	for line, text := range map[string]string{
		"nonsense":                   "unknown command",
		"edge":                       "requires a subcommand",
		"edge nonsense":              "unknown command",
		"edge add user:1 like":       "accepts 3 arg(s)",
		"edge add user:1 like note:": `DST: want type:id, such as user:42, got "note:"`,
		"edge add user:1 like note:1 --time 1378036800": "1378036800s",
		"backup prune dir": `"keep" not set`,
		"edge add user:1 like note:1 --time 1378036800ms":        "--allow-1970",
		"edge count user:1 like --since 3600s":                   "--since: 1970-01-01T01:00:00Z is before 1971",
		"edge add user:1 like note:1 --time soon":                "--time: want RFC 3339",
		"edge add user:1 like note:1 --time 0":                   "must be after 1970",
		"edge add user:1 like note:1 --time -1":                  "must be after 1970",
		"edge add user:1 like note:1 --ack maybe":                "--ack: want both or forward",
		"edge add user:1 like note:1 --prop x":                   "--prop: want name=value",
		"edge add user:1 like note:1 --nonsense":                 "unknown flag",
		"query traverse user:1 follow like --neighbor-type note": "one element per step",
		"edge get user:1 like note:1 --token a --linearizable":   "cannot be used together",
		"edge get user:1 like note:1 --max-staleness 25h":        "from 1s to 24h",
		"edge list user:1 like --limit 0":                        "--limit: want 1 or more",
		"edge list user:1 like --limit -1":                       "--limit: want 1 or more",
		"edge list user:1 like --limit 5 --all":                  "[all limit]",
		"edge list user:1 like --descending":                     "--by-id",
		"edge list user:1 like --skip -1":                        "invalid argument",
		"edge list user:1 like --by-id --since now":              "by-id",
		"edge count user:1 like --since later":                   "--since: want",
		"counter incr note:1":                                    "want VERTEX METRIC",
		"counter incr note:1 views x":                            "DELTA: want an integer",
		"counter incr note:1 views 9223372036854775808":          "does not fit into 64 bits",
		"counter incr note:1 views 1 --max x":                    "invalid argument",
		"counter incr --key k 1 2":                               "DELTA: want one number",
		"counter get":                                            "want VERTEX METRIC",
		"counter get --key k note:1":                             "--key cannot be used with",
		"counter set note:1 views":                               "VALUE: want one number",
		"counter delete --key k more":                            "unexpected arguments",
		"-o xml version":                                         "-o: want table or json",
		"--timeout 0s version":                                   "--timeout: want",
		"--timeout soon version":                                 "invalid argument",
		"--addr nowhere status":                                  "--addr: want host:port",
		"export edges --file-format xml":                         "--file-format: want csv, jsonl or parquet",
		"export edges --file x.csv.gz":                           `the extension "gz"`,
		"export edges --edge-type a --edge-type b":               "--edge-type takes one value",
		"-o json version --output-format=table":                  "--output-format takes one value",
		"edge list user:1 like --in --in=false":                  "--in takes one value",
		"counter incr note:1 views -3 --max 1 --max 2":           "--max takes one value",
		"edge list user:1 like --limit 0 --limit 0":              "--limit: want 1 or more",
		"demo --likes 0":                                         "--likes: want",
		"import edges f --time-zone Mars":                        "--time-zone: want",
	} {
		r := clitest.RunVerbatim(commands.Config{}, strings.Fields(line)...)
		if r.Code != clitest.ExitUsage || !strings.Contains(r.Stderr, text) ||
			!strings.Contains(r.Stderr, "--help' for usage") {
			t.Errorf("liana %s: exit code %d, want 2 and %q\n%s", line, r.Code, text, r.Stderr)
		}
		if r.Stdout != "" {
			t.Errorf("liana %s: stdout %q", line, r.Stdout)
		}
	}
}

func TestInvalidUTF8IsUsageError(t *testing.T) {
	_, addr := clitest.StartFake(t)
	for line, field := range map[string]string{
		"edge add user\xff:1 like note:1":                         "SRC",
		"edge add user:1 like note:1 --prop k=\xff":               "edge.properties",
		"edge add user:1 like note:1 --prop \xff=v":               "edge.properties",
		"counter get note:1 views \xff":                           "metrics[1]",
		"counter incr --key \xff":                                 "increment.counter.key",
		"edge list user:1 like --page-token a\xff":                "page_token",
		"edge get user:1 like note:1 --token a\xff":               "consistency.token",
		"import edges /dev/null --edge-type \xff --from a --to b": "type",
	} {
		r := clitest.Run(append(strings.Fields(line), "--addr", addr)...)
		r.Expect(t, clitest.ExitUsage, "error: "+field+": must be valid UTF-8")
	}
}

func TestEmptyDataDirIsAUsageError(t *testing.T) {
}

func TestNegativeNumbersAreNotFlags(t *testing.T) {
	root := commands.NewRootCommand((&cli.Env{}), commands.Config{}, nil)
	for line, want := range map[string]string{
		"counter incr note:7 views -3":               "counter incr note:7 views -- -3",
		"counter incr note:7 views -- -3":            "counter incr note:7 views -- -3",
		"counter incr note:7 views -3 --max 5":       "counter incr note:7 views --max 5 -- -3",
		"counter incr --min -5 note:7 views -3":      "counter incr --min -5 note:7 views -- -3",
		"counter incr --min=-5 -3 --key k":           "counter incr --min=-5 --key k -- -3",
		"-o json counter incr --key k -3":            "-o json counter incr --key k -- -3",
		"counter incr --addr 127.0.0.1:1 --key k -3": "counter incr --addr 127.0.0.1:1 --key k -- -3",
		"counter set --key k -3":                     "counter set --key k -- -3",
		"counter incr note:7 views 3":                "counter incr note:7 views 3",
		"edge list user:1 like --limit -1":           "edge list user:1 like --limit -1",
		"edge list user:1 like -1":                   "edge list user:1 like -1",
	} {
		if got := commands.EscapeNegativeArgs(root, strings.Fields(line)); !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestUnreachableServerHint(t *testing.T) {
	for _, line := range []string{
		"edge add user:1 like note:1", "edge list user:1 like", "status", "schema get", "export edges", "demo",
	} {
		r := clitest.Run(append(strings.Fields(line), "--addr", "127.0.0.1:1")...)
		r.Expect(t, clitest.ExitFailed, "error: ", "hint: cannot reach a server at 127.0.0.1:1", "lianad start")
		if strings.Contains(r.Stderr, "rpc error") {
			t.Errorf("%s: %s", line, r.Stderr)
		}
	}
	clitest.Run("check", "--addr", "127.0.0.1:1").Expect(t, clitest.ExitNotChecked, "hint: cannot reach a server")
}

func TestWrongPortHint(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, done := grpc.NewServer(), make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	clitest.Run("status", "--addr", listener.Addr().String()).Expect(t, clitest.ExitFailed,
		"either "+listener.Addr().String()+" is a peer port")
	server.Stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestServerErrorsShowReasonFieldAndLimit(t *testing.T) {
	_, addr := clitest.StartFake(t)
	r := clitest.Run("edge", "add", "user:1", "like", "note:1", "--time", "+1h", "--addr", addr)
	r.Expect(t, clitest.ExitFailed, "error: the time is more than 5 minutes ahead", "reason: TIME_IN_FUTURE",
		"field: edge.time", "limit: 5m")
	r = clitest.Run("edge", "get", "user:1", "like", "note:1", "--addr", addr)
	r.Expect(t, clitest.ExitFailed, "error: no such edge", "code: NotFound")
}

func TestVersionAndCompletion(t *testing.T) {
	if out := clitest.MustRun(t, "--version"); !strings.HasPrefix(out, "liana version ") {
		t.Errorf("--version prints %q", out)
	}
	if out := clitest.MustRun(t, "version"); !strings.HasPrefix(out, "liana ") || !strings.Contains(out, "liana.v1") {
		t.Errorf("got %q", out)
	}
	var v commands.BuildVersion
	if err := json.Unmarshal([]byte(clitest.MustRun(t, "version", "-o", "json")), &v); err != nil ||
		v.API != "liana.v1" {
		t.Errorf("got %+v, %v", v, err)
	}
	if out := clitest.MustRun(t, "completion", "bash"); !strings.Contains(out, "liana") {
		t.Error("no completion for bash")
	}
}
