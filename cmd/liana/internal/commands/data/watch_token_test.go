package data_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestWatchPrintsATokenForReads(t *testing.T) {
	node := clitest.StartNode(t, "")
	lastLine := func(command string) string {
		var out strings.Builder
		args := append(strings.Fields(command), "--addr", node.Addr)
		config := commands.Config{Stdin: strings.NewReader(""), Stdout: &out, Stderr: t.Output()}
		if code := commands.Run(t.Context(), args, config); code != 0 {
			t.Fatalf("%s: exit code %d", command, code)
		}

		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		return lines[len(lines)-1]
	}

	lastLine("edge add user:1 like note:7")
	line := lastLine("watch --start oldest --until-caught-up --print-tokens -o json")
	var tokens struct{ Token string }
	if err := json.Unmarshal([]byte(line), &tokens); err != nil || tokens.Token == "" {
		t.Fatalf("the last line of the watch is %s, want one with a token", line)
	}

	if got := lastLine("edge count note:7 liked_by --token " + tokens.Token); got != "1" {
		t.Errorf("the count is %s, want 1", got)
	}
}
