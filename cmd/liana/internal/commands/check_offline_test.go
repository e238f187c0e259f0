package commands

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lianadb/liana/kv/datadir"
)

func TestCheckOfflineDetectsCorruptRaftFiles(t *testing.T) {
	s := startLianad(t)
	s.run("edge add user:1 like note:1")
	s.kill()
	d, err := datadir.Open(s.dir, datadir.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	logs, _ := filepath.Glob(filepath.Join(d.LogPath(), "*.log"))
	if len(logs) == 0 {
		t.Fatal("no write-ahead log")
	}
	for _, path := range []string{logs[len(logs)-1], d.StablePath()} {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		clear(content[:min(len(content)/2, 1<<16)])
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		liana("check", "--data-dir", s.dir).
			expect(t, exitNotChecked, filepath.Base(path), "lianad recover log")
	}
}
