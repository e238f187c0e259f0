package commands_test

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestVertexDeleteAsksOnTerminal(t *testing.T) {
	const endOfFile = "\x04"
	for _, c := range []struct {
		flag, answer  string
		asks, deletes bool
	}{
		{"--wait", "y\n", true, true}, {"--wait", " Yes\n", true, true}, {"--wait", "\n", true, false},
		{"--wait", "no\n", true, false}, {"--wait", endOfFile, true, false}, {"--yes", "n\n", false, true},
	} {
		f, addr := clitest.StartFake(t)
		code, screen := clitest.RunOnTerminal(t, c.answer, "vertex", "delete", "note:7", c.flag, "--addr", addr)
		f.Mu.Lock()
		deleted := f.Last["delete vertex"] != nil
		f.Mu.Unlock()
		asked := strings.Contains(screen, "note:7 in the cluster at "+addr+"? [y/N]")
		if asked != c.asks || deleted != c.deletes || (code == 0) != c.deletes {
			t.Errorf("%+v: deleted %t with exit code %d:\n%s", c, deleted, code, screen)
		}
	}
}

func TestDestructiveCommandsAskOnTerminal(t *testing.T) {
	t.Parallel()
	const withoutPins = `
vertices: [{name: user}, {name: note}]
edges:
- {name: like, from: user, to: note}
`
	addr := clitest.StartWithSchema(t, withoutPins+"- {name: pin, from: user, to: note}\n")
	args := func(line string) []string { return append(strings.Fields(line), "--addr", addr) }
	export := func() string {
		return clitest.MustRun(t, args("export edges")...) + clitest.MustRun(t, args("export counters")...)
	}
	importPins := "import edges --edge-type pin --from user --to note " + clitest.WriteTempFile(t,
		"src,dst\n1,7\n2,7\n")
	importCounters := "import counters " + clitest.WriteTempFile(t, "key,value\nvisits,1\n")
	lowerCounters := "import counters " + clitest.WriteTempFile(t, "key,value\nvisits,0\n")
	dropPins := "schema put " + clitest.WriteTempFile(t, withoutPins)

	for _, harmless := range []string{importPins, importCounters + " --add old", dropPins + " --dry-run"} {
		if code, screen := clitest.RunOnTerminal(t, "n\n", args(harmless)...); code != 0 {
			t.Fatalf("%s: exit code %d:\n%s", harmless, code, screen)
		}
	}
	before := export()
	for _, c := range []struct{ line, action string }{
		{"edge clear note:7 pin --in", "delete all incoming pin edges of note:7"},
		{"edge clear user:1 pin --until 2020-01-01T00:00:00Z",
			"delete the outgoing pin edges of user:1 from before 2020"},
		{"backup prune backups --keep 2", "delete all but the newest 2 backups"},
		{"backup prune /old --keep 1", "delete all but the newest backup of each cluster in /old?"},
		{"cluster reset-clock", "set the time"},
		{importPins + " --duplicates last", "overwrite data"},
		{lowerCounters, "overwrite data"},
		{dropPins, "apply this schema"},
	} {
		clitest.Decline(t, c.action, args(c.line)...)
	}
	if after := export(); after != before {
		t.Errorf("declined commands changed the data from\n%s\nto\n%s", before, after)
	}
	if _, screen := clitest.RunOnTerminal(t, "y\n", args(dropPins)...); !strings.Contains(screen, "version 2 applied") {
		t.Errorf("the confirmed schema was not applied:\n%s", screen)
	}
}

func TestConfirmationInShellOnTerminal(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		script, want string
		deletes      bool
	}{
		{`"$@" 2>/dev/null`, "[y/N]", false},
		{`"$@" 2>&1 | cat`, "[y/N]", false},
		{`"$@" </dev/tty 2>/dev/null`, "[y/N]", false},
		{`echo y | "$@"`, "add --yes", false},
		{`set -m; "$@" & wait`, "in the background; add --yes", false},
		{`set -m; "$@" --yes & wait`, "deleting", true},
	} {
		f, addr := clitest.StartFake(t)
		user, program := clitest.OpenTerminal(t)
		if _, err := user.WriteString("n\n"); err != nil {
			t.Fatal(err)
		}
		shell := exec.Command("sh", "-c", c.script, "sh", os.Args[0], "vertex", "delete", "note:7", "--addr", addr)
		shell.Env = append(os.Environ(), clitest.RunAsCommandEnv+"=1")
		shell.Stdin, shell.Stdout, shell.Stderr = program, program, program
		shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
		if err := shell.Start(); err != nil {
			t.Fatal(err)
		}
		_ = program.Close()
		screen, _ := io.ReadAll(user) // Linux reports the end as an error.
		_ = shell.Wait()              // Most of the scripts hide the command's exit code.
		f.Mu.Lock()
		deleted := f.Last["delete vertex"] != nil
		f.Mu.Unlock()
		if deleted != c.deletes || !strings.Contains(string(screen), c.want) {
			t.Errorf("%+v: deleted %t:\n%s", c, deleted, screen)
		}
	}
}
