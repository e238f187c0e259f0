package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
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

// outputMark encloses the output of each command of a guide whose output is checked.
const outputMark = "--- checked output ---"

// TestRegionsGuide runs all shell blocks of docs/regions.md in one shell, because they share background
// processes. A trailing "# → text" gives a part of the expected output.
func TestRegionsGuide(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()

	script, checked := readGuideScript(t, "../../docs/regions.md")
	if len(checked) < 5 {
		t.Fatalf("the guide checks only %d commands", len(checked))
	}

	// The guide has fixed ports, so it gets a loopback address that no other test uses.
	host := fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))
	listener, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Skipf("this system has only one loopback address: %v", err)
	}
	listener.Close()

	output := runGuideScript(t, strings.ReplaceAll(script, "127.0.0.1", host))
	parts := strings.Split(output, outputMark)
	for i, line := range checked {
		_, want, _ := strings.Cut(line, "# → ")
		got := parts[2*i+1]
		if !strings.Contains(" "+strings.Join(strings.Fields(got), " ")+" ", " "+strings.TrimSpace(want)+" ") {
			t.Errorf("%sprinted:%s", line, got)
		}
	}
}

// readGuideScript returns the shell blocks of a guide as one script, and the lines whose output is checked.
func readGuideScript(t *testing.T, path string) (script string, checked []string) {
	guide, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	var text strings.Builder
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllSubmatch(guide, -1) {
		for line := range strings.Lines(string(block[1])) {
			if strings.Contains(line, "# → ") {
				checked = append(checked, line)
				line = fmt.Sprintf("echo '%[1]s'\n%[2]secho '%[1]s'\n", outputMark, line)
			}
			text.WriteString(line)
		}
	}
	return text.String(), checked
}

// runGuideScript runs a script in an empty directory, and returns its output. Every command must succeed.
func runGuideScript(t *testing.T, script string) string {
	dir := t.TempDir()
	bin := filepath.Dir(buildProgram(t, "liana"))

	// A pipe would stay open until the background processes have ended.
	log, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "sh", "-ec", script)
	shell.Dir = dir
	shell.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	shell.Stdout = log
	shell.Stderr = log
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}

	runErr := shell.Wait()
	_ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) // The group has the nodes that are still running.
	output, err := os.ReadFile(log.Name())
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the guide printed:\n%s", output)

	if runErr != nil {
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, path := range logs {
			t.Logf("%s ends with:\n%s", filepath.Base(path), testenv.LogTail(path))
		}
		t.Fatal(runErr)
	}
	return string(output)
}
