package target

import (
	"os"
	"path/filepath"
	"testing"
)

func TestNewestInstalledPeerIsUsed(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)

	for _, c := range []struct {
		install string
		valkey  bool
	}{
		{"redis-server", false},
		{"newest-redis-server", false},
		{"valkey-server", true},
	} {
		want := filepath.Join(dir, c.install)
		mode := redisMode{valkey: c.valkey}
		if got, err := mode.program(); c.valkey && err == nil {
			t.Errorf("got %s although Valkey is not installed", got)
		}

		if err := os.WriteFile(want, nil, 0o700); err != nil {
			t.Fatal(err)
		}
		if got, err := mode.program(); got != want {
			t.Errorf("got %q and the error %v, want %q", got, err, want)
		}
	}
}
