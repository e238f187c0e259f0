package commands

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCheckOfflineRejectsOlderDirectoryUntouched(t *testing.T) {
	const identity = `{"format": 1}`
	dir := t.TempDir()
	file := filepath.Join(dir, "LIANA")
	if err := os.WriteFile(file, []byte(identity), 0o600); err != nil {
		t.Fatal(err)
	}
	liana("check", "--data-dir", dir).expect(t, exitNotChecked, "older version of Liana", "liana export")
	entries, _ := os.ReadDir(dir)
	if content, _ := os.ReadFile(file); len(entries) != 1 || string(content) != identity {
		t.Errorf("check modified the directory: files %v, identity %q", entries, content)
	}
}
