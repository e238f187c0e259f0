package client_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/lianatest"
	"github.com/lianadb/liana/server/testenv"
)

// The application follows clients/go/README.md. It runs the client with the oldest supported gRPC and protobuf.
func TestApplicationKeepsItsVersions(t *testing.T) {
	testenv.Integration(t)
	dir := t.TempDir()
	wantError(t, os.CopyFS(dir, os.DirFS("testdata/oldapp")), nil)
	runGo := func(args ...string) string {
		t.Helper()
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%s", cmd, err, &stderr)
		}
		return strings.TrimSpace(string(out))
	}
	versions := map[string]string{
		"github.com/redis/go-redis/v9":   "v9.7.0",
		"github.com/go-sql-driver/mysql": "v1.8.1",
		"google.golang.org/grpc":         "v1.83.2",
		"google.golang.org/protobuf":     "v1.36.11",
	}
	runGo("mod", "init", "example.com/oldapp")
	runGo("mod", "edit", "-go", "1.27.0")
	for path, version := range versions {
		runGo("mod", "edit", "-require", path+"@"+version)
	}
	for _, module := range []string{"proto", "clients/go"} {
		runGo("mod", "edit", "-replace", "github.com/lianadb/liana/"+module+"="+must(filepath.Abs("../../../"+module)))
	}
	runGo("mod", "tidy")

	want(t, "1.27.0", runGo("list", "-m", "-f", "{{.GoVersion}}"))
	for path, version := range versions {
		want(t, path+" "+version, runGo("list", "-m", path))
	}
	want(t, "20", runGo("run", ".", lianatest.Start(t).Addr))
}
