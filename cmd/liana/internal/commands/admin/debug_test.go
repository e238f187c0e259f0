package admin_test

import (
	"archive/zip"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

// readBundle returns the contents of the files in a bundle, grouped by their base names.
func readBundle(t *testing.T, data string) map[string][]string {
	t.Helper()
	archive, err := zip.NewReader(strings.NewReader(data), int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]string{}
	for _, f := range archive.File {
		content, err := fs.ReadFile(archive, f.Name)
		if err != nil {
			t.Fatal(err)
		}
		files[path.Base(f.Name)] = append(files[path.Base(f.Name)], string(content))
	}
	return files
}

func TestDebugBundle(t *testing.T) {
	storage := clitest.StartProcess(t, "--insecure", "--config",
		testenv.WriteFile(t, "liana.yaml", "cluster: {zone: password=misplaced}"))
	gateway := clitest.StartProcess(t, "--insecure", "--join", storage.Peer(), "--roles", "gateway")
	secret := strings.TrimSpace(storage.Run("key create ops --role admin"))
	keyFile := testenv.WriteFile(t, "key", secret)
	if err := os.Chmod(keyFile, 0o600); err != nil {
		t.Fatal(err)
	}

	out := clitest.MustRun(t, "debug", "bundle", "-", "--cpu-seconds=1", "--addr", gateway.Addr, "--key-file", keyFile)
	files := readBundle(t, out)
	const gzipMagic = "\x1f\x8b"
	for name, want := range map[string]string{
		"config.yaml": "peer_addr", "metrics.txt": "liana_key_requests_total{caller=", "replicas.json": "",
		"goroutines.txt": "goroutine profile", "heap.pprof": gzipMagic, "cpu.pprof": gzipMagic,
	} {
		got := files[name]
		if len(got) != 2 || got[0] == got[1] || !strings.Contains(got[0], want) {
			t.Errorf("%s: got %.200q, want two different files with %q", name, got, want)
		}
	}
	for name, contents := range files {
		if strings.Contains(strings.Join(contents, ""), secret) {
			t.Errorf("%s contains the API key", name)
		}
	}
	if strings.Contains(strings.Join(files["config.yaml"], ""), "misplaced") {
		t.Error("the configuration contains a password")
	}

	gateway.Kill()
	name := filepath.Join(t.TempDir(), "bundle.zip")
	clitest.Run("debug", "bundle", name, "--cpu-seconds=0", "--addr", storage.Addr, "--key-file", keyFile).
		Expect(t, clitest.ExitFailed, "the bundle was written", "did not respond")
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	files = readBundle(t, string(data))
	for _, name := range []string{"errors.txt", "cluster.json", "schema.yaml", "activity.json", "metrics.txt"} {
		if len(files[name]) != 1 {
			t.Errorf("without the gateway, the bundle has %d files named %s, want 1", len(files[name]), name)
		}
	}
}
