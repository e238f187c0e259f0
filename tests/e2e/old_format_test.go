package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

func TestOlderDataDirectoryIsRejectedUntouched(t *testing.T) {
	const identity = `{"format": 1}`
	dir := t.TempDir()
	file := filepath.Join(dir, "LIANA")
	if err := os.WriteFile(file, []byte(identity), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		testenv.StartArgs(dir),
		{"recover", "changes", "--data-dir", dir},
		{"recover", "log", "--yes", "--data-dir", dir},
	} {
		code, _, stderr := runInProcess(args...)
		if code != exitFailed || !strings.Contains(stderr, "older version of Liana") ||
			!strings.Contains(stderr, "liana export") {
			t.Errorf("%v: got exit code %d and %q, want a format error with a remedy", args, code, stderr)
		}
		entries, _ := os.ReadDir(dir)
		if content, _ := os.ReadFile(file); len(entries) != 1 || string(content) != identity {
			t.Fatalf("%v modified the directory: files %v, identity %q", args, entries, content)
		}
	}
}
