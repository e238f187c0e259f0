package arch

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	module = "github.com/lianadb/liana"
	root   = "../.."

	// benchModule is the directory of the benchmark tool, which is a module of its own.
	benchModule = "cmd/lianabench"
)

// layers lists the top-level directories. Outside tests, each may import only those before it.
var layers = []string{"proto", "clients/go", "edgelist", "kv", "graph", "cache", "server", "cmd", "examples", "tests"}

// commandGroups lists the packages that define the commands of the CLI. Each group includes its sub-packages.
var commandGroups = []string{
	"cmd/liana/internal/backup",
	"cmd/liana/internal/commands/admin",
	"cmd/liana/internal/commands/data",
	"cmd/liana/internal/migrate",
}

// owner lists the packages that may import a third-party module. Those in testsOf may do so only in
// tests. A pattern that ends in "/..." includes all sub-packages.
type owner struct {
	path    string // import path prefix
	pkgs    []string
	testsOf []string
}

// owners lists every third-party module that may be imported directly.
var owners = []owner{
	{"github.com/cockroachdb/pebble/v2", []string{"kv/pebblekv/..."}, nil},
	{"github.com/hashicorp/raft", []string{"kv/shard/..."}, nil},
	{"github.com/hashicorp/raft-boltdb/v2", []string{"kv/shard/..."}, nil},
	{"github.com/hashicorp/go-hclog", []string{"kv/shard/..."}, nil},
	{"github.com/hashicorp/go-metrics", []string{"kv/shard/..."}, nil},
	{"go.etcd.io/bbolt", []string{"kv/shard/..."}, nil},
	{"github.com/klauspost/compress", []string{"kv/backup", "cmd/liana/internal/migrate/datafile"}, nil},
	{
		"github.com/redis/go-redis/v9",
		[]string{
			"server/node/...", "cache/rediscache/...", "server/sink/redissink", "server/sink/sinktest",
			"server/testenv/redistest", "server/command", "cmd/lianabench/...", "cmd/liana/...",
		}, []string{"server/sink", "tests/..."},
	},
	{
		"github.com/twmb/franz-go",
		[]string{
			"server/sink/kafkasink", "server/sink/sinktest", "server/testenv/kafkatest",
			"cmd/lianabench/internal/target",
		},
		[]string{"server/sink", "cmd/...", "tests/..."},
	},
	{
		"github.com/twmb/franz-go/pkg/kfake", []string{"server/sink/sinktest"},
		[]string{"server/sink", "server/sink/kafkasink"},
	},
	{
		"github.com/jackc/pgx/v5", []string{"cmd/lianabench/...", "cmd/liana/internal/migrate/sqltable"},
		[]string{"cmd/liana/..."},
	},
	{
		"github.com/go-sql-driver/mysql",
		[]string{
			"cmd/lianabench/...", "cmd/liana/internal/migrate/sqltable", "server/testenv/mysqltest",
		},
		[]string{"cmd/liana/..."},
	},
	{"github.com/parquet-go/parquet-go", []string{"cmd/liana/..."}, nil},
	{
		"github.com/minio/minio-go/v7", []string{"cmd/liana/internal/s3storage/...", "server/testenv/s3test"},
		[]string{"cmd/liana/..."},
	},
	{"github.com/aws/aws-sdk-go-v2", []string{"cmd/liana/internal/s3storage"}, nil},
	{"github.com/redis/rueidis", []string{"cmd/lianabench/..."}, nil},
	{"github.com/HdrHistogram/hdrhistogram-go", []string{"cmd/lianabench/..."}, nil},
	{"github.com/tidwall/redcon", []string{"server/..."}, nil},
	{
		"github.com/prometheus/client_golang",
		[]string{"server/...", "cmd/liana/internal/migrate/sqlsync"},
		[]string{"tests/e2e"},
	},
	{"github.com/prometheus/common", []string{"server/..."}, nil},
	{
		"google.golang.org/grpc",
		[]string{"proto/...", "clients/go/...", "server/...", "cmd/...", "examples/...", "tests/..."},
		[]string{"graph/compat"},
	},
	{
		"google.golang.org/protobuf",
		[]string{
			"proto/...", "clients/go/...", "server/...", "cmd/...", "tests/...",
		}, nil,
	},
	{
		"google.golang.org/genproto",
		[]string{"proto/...", "clients/go/...", "server/...", "cmd/...", "examples/...", "tests/..."},
		[]string{"graph/compat"},
	},
	{
		"google.golang.org/genproto/googleapis/api", []string{"proto/...", "server/internal/web/..."},
		[]string{"tests/e2e"},
	},
	{"github.com/grpc-ecosystem/grpc-gateway/v2", []string{"server/internal/web/..."}, nil},
	{"github.com/spf13/cobra", []string{"server/command", "cmd/..."}, nil},
	{"github.com/spf13/pflag", []string{"server/command", "cmd/..."}, nil},
	{"go.yaml.in/yaml/v4", []string{"kv/datadir", "graph", "server/...", "cmd/..."}, []string{"tests/..."}},
	{"go.opentelemetry.io", []string{"server/internal/tracing"}, []string{"tests/..."}},
	{"github.com/google/btree", []string{"..."}, nil},
	{"github.com/cespare/xxhash/v2", []string{"..."}, nil},
	{"golang.org/x/net", nil, []string{"server/internal/connlimit"}},
	{"golang.org/x/sync", []string{"..."}, nil},
	{"golang.org/x/text", []string{"cmd/liana/internal/cli", "cmd/liana/internal/migrate/datafile"}, nil},
	{"github.com/ncruces/go-strftime", []string{"cmd/liana/internal/migrate/datasource"}, nil},
	{"golang.org/x/time", []string{"..."}, nil},
	{"golang.org/x/sys", []string{"..."}, nil},
	{"go.uber.org/goleak", nil, []string{"..."}},
	{"github.com/cockroachdb/datadriven", []string{"kv/kvtest/goldentest"}, []string{"..."}},
	{"github.com/chromedp", nil, []string{"server/internal/console"}},
	{"github.com/cenkalti/backoff/v6", []string{"..."}, nil},
	{"github.com/KimMachineGun/automemlimit", []string{"server/node/memory"}, nil},
	{
		"github.com/dustin/go-humanize", []string{"server/node/memory", "server/internal/console", "cmd/..."},
		[]string{"server/command"},
	},
	{
		"github.com/prometheus/procfs",
		[]string{"cmd/lianabench/...", "server/cluster", "cmd/liana/internal/commands/clitest"},
		[]string{"cmd/liana/..."},
	},
	{"github.com/sony/gobreaker/v2", []string{"cache/rediscache"}, nil},
	{"github.com/swaggest/swgui", []string{"server/internal/web"}, nil},
	{"github.com/anishathalye/porcupine", nil, []string{"..."}},
	{"github.com/google/go-cmp", nil, []string{"..."}},
}

// unreachable lists the dependencies that a package must not have, even indirectly.
var unreachable = []struct {
	pkg   string
	paths []string // import path prefixes
}{
	{
		"edgelist",
		[]string{
			"github.com/cockroachdb/pebble/v2", "github.com/hashicorp/raft", "google.golang.org/grpc",
			"google.golang.org/protobuf",
		},
	},
	{"graph", []string{"github.com/hashicorp/raft", "net"}},
	{"graph/internal/state", []string{"github.com/hashicorp/raft", "net", module + "/graph/internal/outbox"}},
	{
		"graph/store",
		[]string{
			"github.com/cockroachdb/pebble/v2", "github.com/redis/go-redis/v9", "google.golang.org/grpc",
			"google.golang.org/protobuf",
		},
	},
	{"server", []string{"github.com/cockroachdb/pebble/v2", "github.com/redis/go-redis/v9"}},
	{"cmd/lianad", []string{"github.com/twmb/franz-go/pkg/kfake"}},
	{"cmd/liana", []string{"github.com/twmb/franz-go/pkg/kfake"}},
	{"proto/liana/v1", []string{"github.com/grpc-ecosystem/grpc-gateway/v2"}}, // clients import it
}

// topLevel lists the entries of the repository root that Git may track, except for hidden files.
var topLevel = []string{
	"cmd", "graph", "edgelist", "kv", "cache", "server", "proto", // the server and its tools
	"clients", "deploy", "docs", "examples", "tests",
	"LICENSE", "README.md", "README.zh-CN.md", "Makefile", "Dockerfile", "compose.yaml", "go.mod", "go.sum",
}

// listedPackage is a package in the output of `go list -json`.
type listedPackage struct {
	ImportPath   string
	Dir          string
	Doc          string
	Export       string
	Standard     bool
	GoFiles      []string
	Imports      []string
	Deps         []string
	TestImports  []string
	XTestImports []string
}

func (p listedPackage) name() string { return strings.TrimPrefix(p.ImportPath, module+"/") }

// goList runs `go list` with the given flags in dir, which is "." or benchModule. The former includes proto and
// clients/go, and omits the top-level directories that a user has added.
func goList(dir string, flags ...string) (map[string]listedPackage, error) {
	args := append([]string{
		"list", "-json=ImportPath,Dir,Doc,Export,Standard,GoFiles,Imports,Deps,TestImports,XTestImports",
	}, flags...)
	if dir == benchModule {
		args = append(args, "./...")
	} else {
		for _, layer := range layers {
			args = append(args, module+"/"+layer+"/...")
		}
	}

	cmd := exec.Command("go", args...)
	cmd.Dir = filepath.Join(root, dir)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, errors.Join(err, errors.New(stderr.String()))
	}
	pkgs := map[string]listedPackage{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listedPackage
		if err := dec.Decode(&p); err == io.EOF {
			return pkgs, nil
		} else if err != nil {
			return nil, err
		}
		pkgs[p.name()] = p
	}
}

// modulePackages lists the packages of all modules once for all tests.
var modulePackages = sync.OnceValues(func() (map[string]listedPackage, error) {
	pkgs, err := goList(".")
	if err != nil {
		return nil, err
	}

	bench, err := goList(benchModule)
	if err != nil {
		return nil, err
	}

	maps.Copy(pkgs, bench)
	return pkgs, nil
})

func listModule(t *testing.T) map[string]listedPackage {
	t.Helper()
	pkgs, err := modulePackages()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return pkgs
}

// matches reports whether one of the patterns covers name.
func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		if p == "..." || p == name {
			return true
		}
		base, tree := strings.CutSuffix(p, "/...")
		return tree && within(name, base)
	})
}

// within reports whether path is base or a descendant of it.
func within(path, base string) bool {
	return path == base || strings.HasPrefix(path, base+"/")
}

// ownerOf returns the entry with the longest prefix of an import path.
func ownerOf(path string) (owner, bool) {
	var best owner
	for _, o := range owners {
		if within(path, o.path) && len(o.path) > len(best.path) {
			best = o
		}
	}
	return best, best.path != ""
}

func isStandard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// A rule cannot fail if it names a package that was misspelled, moved or deleted.
func TestRulesNameExistingPackages(t *testing.T) {
	local, imported := map[string]bool{}, map[string]bool{}
	for name, p := range listModule(t) {
		local[name] = true
		for _, imp := range slices.Concat(p.Deps, p.TestImports, p.XTestImports) {
			imported[imp] = true
		}
	}
	require := func(rule string, known map[string]bool, patterns ...string) {
		t.Helper()
		names := slices.Collect(maps.Keys(known))
		for _, pattern := range patterns {
			if !slices.ContainsFunc(names, func(name string) bool { return matches([]string{pattern}, name) }) {
				t.Errorf("%s: %s matches no package in use; correct it or remove it", rule, pattern)
			}
		}
	}
	for _, dir := range layers {
		require("layers", local, dir+"/...")
	}
	for _, o := range owners {
		require("owners", imported, o.path+"/...")
		require("owners", local, slices.Concat(o.pkgs, o.testsOf)...)
	}
	for _, u := range unreachable {
		if !local[u.pkg] {
			t.Errorf("unreachable: %s is not a package; correct it or remove it", u.pkg)
		}
		for _, path := range u.paths {
			require("unreachable", imported, path+"/...")
		}
	}
	require("commandGroups", local, commandGroups...)
	require("deterministic", local, deterministic...)
	require("clientLibraries", imported, clientLibraries...)
}

func TestDirectImports(t *testing.T) {
	for name, p := range listModule(t) {
		for _, imp := range p.Imports {
			checkImport(t, name, imp, false)
		}
		for _, imp := range slices.Concat(p.TestImports, p.XTestImports) {
			checkImport(t, name, imp, true)
		}
	}
}

func TestTopLevelImportsRunOneWay(t *testing.T) {
	rank := func(path string) int {
		return slices.IndexFunc(layers, func(dir string) bool { return within(path, module+"/"+dir) })
	}
	for name, p := range listModule(t) {
		for _, imp := range p.Imports {
			if rank(imp) > rank(p.ImportPath) {
				t.Errorf("%s imports %s, but a directory may import only those before it in %v", name, imp, layers)
			}
		}
	}
}

func TestCommandGroupsDoNotImportEachOther(t *testing.T) {
	for name, p := range listModule(t) {
		// Only the root of the command tree and its test kit may use every group.
		if name == "cmd/liana/internal/commands" || name == "cmd/liana/internal/commands/clitest" {
			continue
		}

		for _, imp := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			for _, group := range commandGroups {
				if within(imp, module+"/"+group) && !within(name, group) {
					t.Errorf("%s imports %s; move what they share out of %s", name, imp, group)
				}
			}
		}
	}
}

// checkImport checks one direct import. No package may import a part of another command.
func checkImport(t *testing.T, name, imp string, inTest bool) {
	t.Helper()
	if isStandard(imp) {
		return
	}
	if within(imp, module) {
		target := strings.TrimPrefix(imp, module+"/")
		if within(target, "cmd") && command(target) != command(name) {
			t.Errorf("%s imports %s, part of another command", name, target)
		}
		// The benchmark starts its servers with the same fixtures as the tests.
		mayUseFixtures := inTest || isTestSupport(name) || within(name, benchModule)
		if isTestSupport(target) && !mayUseFixtures {
			t.Errorf("%s imports %s, which is only for tests", name, target)
		}
		return
	}
	o, ok := ownerOf(imp)
	if !ok {
		t.Errorf("%s imports %s, which is not listed in owners", name, imp)
		return
	}
	if !matches(o.pkgs, name) && !(inTest && matches(o.testsOf, name)) {
		t.Errorf("%s imports %s (test: %v); only %v may import it", name, imp, inTest, o.pkgs)
	}
}

// isTestSupport reports whether a package exists only for tests, as kv/kvtest does.
func isTestSupport(name string) bool {
	return strings.HasSuffix(name, "test") || within(name, "kv/kvtest") || within(name, "server/testenv")
}

// command returns the first two elements of a package path, such as cmd/liana.
func command(name string) string {
	parts := strings.SplitN(name, "/", 3)
	return strings.Join(parts[:min(2, len(parts))], "/")
}

func TestForbiddenIndirectDependencies(t *testing.T) {
	pkgs := listModule(t)
	for _, u := range unreachable {
		for _, dep := range pkgs[u.pkg].Deps {
			for _, m := range u.paths {
				if within(dep, m) {
					t.Errorf("%s must not depend on %s", u.pkg, dep)
				}
			}
		}
	}
}

// trackedPaths returns the files that Git tracks and their directories, relative to the repository root.
// It returns nil if Git is missing or does not track these sources, as in an unpacked archive.
var trackedPaths = sync.OnceValue(func() map[string]bool {
	// This makes `go test` discard its cached result after `git add`.
	_, _ = os.Stat(filepath.Join(root, ".git", "index"))

	out, err := exec.Command("git", "-C", root, "ls-files", "-z").Output()
	if err != nil || len(out) == 0 {
		return nil
	}

	paths := map[string]bool{}
	for file := range strings.SplitSeq(string(out), "\x00") {
		for p := path.Clean(file); !paths[p]; p = path.Dir(p) {
			paths[p] = true
		}
	}
	return paths
})

// isTracked reports whether a file or directory belongs to the project, and was not left by a user. Without
// Git, it accepts everything under the known top-level entries.
func isTracked(name string) bool {
	if paths := trackedPaths(); paths != nil {
		return paths[name]
	}

	first, _, _ := strings.Cut(name, "/")
	return slices.Contains(topLevel, first) || slices.Contains([]string{".", ".ci", ".github"}, first)
}

func TestTopLevelIsFixed(t *testing.T) {
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		name := e.Name()
		if isTracked(name) && !strings.HasPrefix(name, ".") && !slices.Contains(topLevel, name) {
			t.Errorf("%s does not belong at the top of the tree", name)
		}
	}
}

// sourceFiles calls f with each tracked, hand-written file. Paths are relative to the repository root.
func sourceFiles(t *testing.T, f func(path string, content []byte)) {
	t.Helper()
	skipped := []string{"testdata", "node_modules", ".venv"}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		path := filepath.Join(root, name)
		if d.IsDir() {
			if !isTracked(name) || slices.Contains(skipped, d.Name()) || isMavenOutput(path) {
				return fs.SkipDir
			}
			return nil
		}
		if !isTracked(name) || !d.Type().IsRegular() || !isSource(path) {
			return nil
		}

		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		f(name, content)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// isMavenOutput looks for a pom.xml, because a Go package is also named "target".
func isMavenOutput(dir string) bool {
	if filepath.Base(dir) != "target" {
		return false
	}
	_, err := os.Stat(filepath.Join(filepath.Dir(dir), "pom.xml"))
	return err == nil
}

func isSource(path string) bool {
	if strings.HasSuffix(path, ".pb.go") || strings.HasSuffix(path, ".pb.gw.go") {
		return false
	}
	switch filepath.Ext(path) {
	case ".go", ".md", ".proto", ".yaml", ".yml", ".html", ".css", ".js", ".lua", ".mk":
		return true
	}
	return filepath.Base(path) == "Makefile" || filepath.Base(filepath.Dir(path)) == ".ci"
}
