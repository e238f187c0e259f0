package commands

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a pseudoterminal.
func openTerminal(t *testing.T) (user, program *os.File) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	check(unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetUint32(int(user.Fd()), unix.TIOCGPTN)
	check(err)
	program, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { _, _ = user.Close(), program.Close() })
	return user, program
}

// runOnTerminal runs a command on a terminal into which the user has typed the answer.
func runOnTerminal(t *testing.T, answer string, args ...string) (code int, screen string) {
	t.Helper()

	user, program := openTerminal(t)
	if _, err := user.WriteString(answer); err != nil {
		t.Fatal(err)
	}
	code = Run(t.Context(), args, Config{Stdin: program, Stdout: program, Stderr: program})
	_ = program.Close()
	output, _ := io.ReadAll(user) // Linux reports the end as an error.
	return code, string(output)
}

func TestVertexDeleteAsksOnTerminal(t *testing.T) {
	const endOfFile = "\x04"
	for _, c := range []struct {
		flag, answer  string
		asks, deletes bool
	}{
		{"--wait", "y\n", true, true}, {"--wait", " Yes\n", true, true}, {"--wait", "\n", true, false},
		{"--wait", "no\n", true, false}, {"--wait", endOfFile, true, false}, {"--yes", "n\n", false, true},
	} {
		f, addr := startFake(t)
		code, screen := runOnTerminal(t, c.answer, "vertex", "delete", "note:7", c.flag, "--addr", addr)
		f.mu.Lock()
		deleted := f.last["delete vertex"] != nil
		f.mu.Unlock()
		asked := strings.Contains(screen, "note:7 in the cluster at "+addr+"? [y/N]")
		if asked != c.asks || deleted != c.deletes || (code == 0) != c.deletes {
			t.Errorf("%+v: deleted %t with exit code %d:\n%s", c, deleted, code, screen)
		}
	}
}

// decline answers no to a command, and checks that it asks about the action and then fails.
func decline(t *testing.T, action string, args ...string) {
	t.Helper()
	code, screen := runOnTerminal(t, "n\n", args...)
	if code == 0 || !strings.Contains(screen, "Do you want to "+action) || !strings.Contains(screen, "not confirmed") {
		t.Errorf("%q: want a question about %q, got exit code %d:\n%s", args, action, code, screen)
	}
}

func TestDestructiveCommandsAskOnTerminal(t *testing.T) {
	t.Parallel()
	const withoutPins = `
vertices: [{name: user}, {name: note}]
edges:
- {name: like, from: user, to: note}
`
	addr := startWithSchema(t, withoutPins+"- {name: pin, from: user, to: note}\n")
	args := func(line string) []string { return append(strings.Fields(line), "--addr", addr) }
	export := func() string { return mustRun(t, args("export edges")...) + mustRun(t, args("export counters")...) }
	importPins := "import edges --edge-type pin --from user --to note " + writeTempFile(t, "src,dst\n1,7\n2,7\n")
	importCounters := "import counters " + writeTempFile(t, "key,value\nvisits,1\n")
	dropPins := "schema put " + writeTempFile(t, withoutPins)

	for _, harmless := range []string{importPins, importCounters + " --add old", dropPins + " --dry-run"} {
		if code, screen := runOnTerminal(t, "n\n", args(harmless)...); code != 0 {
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
		{importCounters, "overwrite data"},
		{dropPins, "apply this schema"},
	} {
		decline(t, c.action, args(c.line)...)
	}
	if after := export(); after != before {
		t.Errorf("declined commands changed the data from\n%s\nto\n%s", before, after)
	}
	if _, screen := runOnTerminal(t, "y\n", args(dropPins)...); !strings.Contains(screen, "version 2 applied") {
		t.Errorf("the confirmed schema was not applied:\n%s", screen)
	}
}

func TestImportAbortAsksOnTerminal(t *testing.T) {
	t.Parallel()
	n := startBulkNode(t)
	if err := loadParts(t, n.Info().GRPCAddr, 50, 1); err == nil {
		t.Fatal("the load was not interrupted")
	}
	decline(t, "abort the bulk load", "import", "abort", "--addr", n.Info().GRPCAddr)
	n.want("import status", "staging")
}

func TestRepairAsksOnTerminal(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.run("SREM likes:a 2 3 4")
	decline(t, "delete or overwrite the edges", m.repairArgs()...)
	// Skipping the question does not skip the check for a misread source.
	liana(append(m.repairArgs(), "--yes")...).expect(t, exitNotChecked, "delete 3 of", "--trust-source")
}

func TestImportByTimeAsksOnTerminal(t *testing.T) {
	t.Parallel()
	n := startLabelNode(t)
	importRow := func(edgeType, row string) []string {
		return []string{
			"import", "edges", writeTempFile(t, "src,dst,label,time\n"+row), "--duplicates", "first",
			"--edge-type", edgeType, "--from", "user", "--to", "note", "--addr", n.Info().GRPCAddr,
		}
	}
	const older, newer = "1,7,old,2020-01-01\n", "1,7,new,2021-01-01\n"
	// An empty type has nothing to lose, and "labels: one" alone keeps the stored edge.
	for _, args := range [][]string{importRow("first", older), importRow("rate", older), importRow("first", newer)} {
		if code, screen := runOnTerminal(t, "n\n", args...); code != 0 {
			t.Fatalf("%q: exit code %d:\n%s", args, code, screen)
		}
	}
	decline(t, "overwrite data", importRow("rate", newer)...)
	exported := writeTempFile(t, n.want("export edges", ""))
	decline(t, "overwrite data", "import", "edges", exported, "--addr", n.Info().GRPCAddr)
	for _, edgeType := range []string{"first", "rate"} {
		if edge := n.liveEdges(edgeType)["user:1 note:7"]; !strings.Contains(edge, "old") {
			t.Errorf("the %s edge is %q, want the old label", edgeType, edge)
		}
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
		{`echo n | "$@"`, "deleting", true},
		{`set -m; "$@" & wait`, "in the background; add --yes", false},
		{`set -m; "$@" --yes & wait`, "deleting", true},
	} {
		f, addr := startFake(t)
		user, program := openTerminal(t)
		if _, err := user.WriteString("n\n"); err != nil {
			t.Fatal(err)
		}
		shell := exec.Command("sh", "-c", c.script, "sh", os.Args[0], "vertex", "delete", "note:7", "--addr", addr)
		shell.Env = append(os.Environ(), runAsCommandEnv+"=1")
		shell.Stdin, shell.Stdout, shell.Stderr = program, program, program
		shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
		if err := shell.Start(); err != nil {
			t.Fatal(err)
		}
		_ = program.Close()
		screen, _ := io.ReadAll(user) // Linux reports the end as an error.
		_ = shell.Wait()              // Most of the scripts hide the command's exit code.
		f.mu.Lock()
		deleted := f.last["delete vertex"] != nil
		f.mu.Unlock()
		if deleted != c.deletes || !strings.Contains(string(screen), c.want) {
			t.Errorf("%+v: deleted %t:\n%s", c, deleted, screen)
		}
	}
}
