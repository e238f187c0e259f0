package backup_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

// TestUndoGuide runs the marked code blocks of docs/backup.md in one shell, because they share a
// background process. A trailing "# → text" gives a part of the expected output.
func TestUndoGuide(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	guide, err := os.ReadFile("../../../../docs/backup.md")
	if err != nil {
		t.Fatal(err)
	}
	const separator = "--- end of command ---"
	var script strings.Builder
	var lines []string
	for _, block := range regexp.MustCompile("(?s)<!-- undo -->\n```sh\n(.*?)```").FindAllSubmatch(guide, -1) {
		for line := range strings.Lines(string(block[1])) {
			lines = append(lines, line)
			fmt.Fprintf(&script, "%secho '%s'\n", line, separator)
		}
	}
	if len(lines) < 15 {
		t.Fatalf("the guide has only %d commands", len(lines))
	}
	s, dir := clitest.StartProcess(t), t.TempDir()
	s.WaitReady(t)
	if err := os.Symlink(filepath.Dir(s.Cmd.Path), filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	// A pipe would stay open until the background processes have ended.
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "sh", "-ec", script.String())
	shell.Dir, shell.Env, shell.Stdout, shell.Stderr = dir, append(os.Environ(), "LIANA_ADDR="+s.Addr), log, log
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	err = shell.Wait()
	_ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) // The group has the archiver.
	output, _ := os.ReadFile(log.Name())
	if err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}
	outputs := strings.Split(string(output), separator)
	for i, line := range lines {
		_, want, _ := strings.Cut(line, "# → ")
		if !strings.Contains(strings.Join(strings.Fields(outputs[i]), " "), strings.TrimSpace(want)) {
			t.Errorf("%sprinted:%s", line, outputs[i])
		}
	}
}
