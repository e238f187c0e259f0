package released

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/releasetest"
)

// The released examples stand for the programs of users. Each is compiled with today's client, and runs against
// today's server. "make test-clients" must have built the clients.
func TestReleasedExamplesWorkWithTheseClients(t *testing.T) {
	release := releasetest.Get(t)
	testenv.SkipInGate(t, "the test needs all clients")
	needServer(t)

	// The tests of the Go example read the guide of its client.
	tree, released := t.TempDir(), release.Files(t)
	for _, dir := range []string{"examples", "clients/go"} {
		files, err := fs.Sub(released, dir)
		must(t, err)
		must(t, os.CopyFS(filepath.Join(tree, dir), files))
	}
	examples := filepath.Join(tree, "examples")

	// Files that are named on the command line import the packages of the current module.
	goFiles, err := filepath.Glob(filepath.Join(examples, "likes", "*.go"))
	must(t, err)
	goTest := append([]string{"go", "test", "-vet=off", "-count=1"}, goFiles...)

	// Today's POM names today's version of the starter.
	pom, err := os.ReadFile(filepath.Join(release.Root, "examples", "spring", "pom.xml"))
	must(t, err)
	spring := filepath.Join(examples, "spring")
	must(t, os.WriteFile(filepath.Join(spring, "pom.xml"), pom, 0o600))

	node := filepath.Join(examples, "node")
	scope := filepath.Join(node, "node_modules", "@lianadb")
	must(t, os.MkdirAll(scope, 0o755))
	must(t, os.Symlink(filepath.Join(release.Root, "clients", "typescript"), filepath.Join(scope, "client")))

	python := filepath.Join(release.Root, "clients", "python", ".venv", "bin", "python")
	pythonExamples := filepath.Join(examples, "python")

	for _, c := range []check{
		{"examples/likes", release.Root, failedInGo, goTest},
		{"examples/spring", spring, failedInMaven, []string{"scripts/check"}},
		{"examples/node/quickstart.mjs", node, nil, []string{"node", "quickstart.mjs", startServer(t)}},
		{"examples/python/likes.py", pythonExamples, nil, []string{python, "likes.py", startServer(t)}},
		{"examples/python", pythonExamples, nil, []string{python, "-m", "mypy", "--strict", "likes.py"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.name += " with the new client"
			c.run(t, release)
		})
	}
}

// startServer starts today's server with an empty data directory, and returns its gRPC address.
func startServer(t *testing.T) string {
	t.Helper()
	server := testenv.NewLianad(t, os.Getenv("LIANAD"), t.TempDir())
	server.Start(t)
	return server.WaitReady(t).Fields["grpc"]
}
