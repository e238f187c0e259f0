package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// Binary builds a program of this module and returns its path. name is "liana", "lianad" or "likes".
// The programs are in one directory and are built without the race detector.
func Binary(t testing.TB, name string) string {
	t.Helper()
	build := buildCommands
	if name == "likes" {
		build = buildExample
	}

	dir, err := build()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, name)
}

// GoBuild returns a "go build" command with the given arguments. Its compiler flags match those of
// "make build", so that both use the same cached packages.
func GoBuild(args ...string) *exec.Cmd {
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false", "-ldflags=-s")
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	return cmd
}

var (
	buildCommands = sync.OnceValues(func() (string, error) { return buildPrograms("./cmd/liana", "./cmd/lianad") })
	buildExample  = sync.OnceValues(func() (string, error) { return buildPrograms("./examples/likes") })
)

// ModuleDir returns the absolute path of the repository.
func ModuleDir() (string, error) {
	// The tests of cmd/lianabench run in another module, so the current module may not be the root.
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/lianadb/liana").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	return strings.TrimSpace(string(dir)), nil
}

// buildPrograms compiles programs into bin/test and returns that directory. All test packages share it,
// because linking takes seconds and "go build" skips a program that is up to date.
func buildPrograms(packages ...string) (string, error) {
	root, err := ModuleDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, "bin", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	// The lock keeps the tests of another package from running a partly written program.
	lock, err := os.Open(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", dir, err)
	}
	cmd := GoBuild(append([]string{"-o", dir}, packages...)...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return dir, nil
}
