package arch

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	module = "github.com/lianadb/liana"
	root   = "../.."
)

// layer lists the packages of this module that a package may import. A pattern that ends in "/..."
// includes all sub-packages.
type layer struct {
	pkg     string
	imports []string // Every package may also import kv/wait and kv/clock. Tests may import any package.
}

// layers is the import table, from the lowest layer up. It must cover every package.
var layers = []layer{
	{"edgelist", nil},
	{"kv/wire", nil},
	{"kv", []string{"kv/wire"}},
	{"kv/invariants", nil},
	{"kv/wait", nil},
	{"kv/clock", nil},
	{"kv/pace", nil},
	{"kv/extsort", nil},
	{"kv/goldentest", nil},
	{"kv/testscale", nil},
	{"kv/expiry", []string{"kv"}},
	{"kv/counter", []string{"kv", "kv/expiry"}},
	{"kv/dedupe", []string{"kv", "kv/expiry", "kv/wire"}},
	{"kv/datadir", []string{"kv"}},
	{"kv/kvtest", []string{"kv", "kv/testscale"}},
	{"kv/backup", []string{"kv", "kv/datadir", "kv/extsort", "kv/wire"}},
	{"proto/lazyctx", nil},
	{"proto/catalog/v1", nil},
	{"kv/catalog", []string{"kv", "proto/catalog/v1"}},
	{"kv/pebblekv/pebbletest", nil},
	{"kv/pebblekv", []string{"kv", "kv/wire"}},
	{"kv/shard/internal/diskmon", []string{"kv"}},
	{"kv/shard/internal/raftlog", []string{"kv", "kv/wire"}},
	{"kv/shard/internal/stablestore", []string{"kv", "kv/wire"}},
	{"kv/shard/internal/transport", []string{"kv", "kv/pace", "kv/wire"}},
	{"kv/shard/internal/snapshot", []string{"kv", "kv/shard/internal/raftlog", "kv/wire"}},
	{"kv/shard/internal/override", []string{
		"kv", "kv/shard/internal/diskmon", "kv/shard/internal/raftlog",
		"kv/shard/internal/snapshot", "kv/shard/internal/stablestore", "kv/shard/internal/transport", "kv/wire",
	}},
	{"kv/shard", []string{
		"kv", "kv/pace", "kv/shard/internal/diskmon", "kv/shard/internal/override",
		"kv/shard/internal/raftlog", "kv/shard/internal/snapshot", "kv/shard/internal/stablestore",
		"kv/shard/internal/transport", "kv/wire",
	}},
	{"graph/admission", nil},
	{"graph/calltrace", nil},
	{"graph/consistency", []string{"kv/wire"}},
	{"graph", []string{"edgelist", "graph/consistency", "kv", "kv/counter", "kv/wire", "kv/dedupe"}},
	{
		"graph/internal/codec",
		[]string{"edgelist", "graph", "graph/consistency", "kv", "kv/counter", "kv/wire", "kv/dedupe", "kv/expiry"},
	},
	{"graph/internal/pagecache", []string{"edgelist", "graph", "kv/invariants"}},
	{"graph/bulk", []string{"edgelist", "graph", "graph/internal/codec", "kv/extsort", "kv/wire"}},
	{"graph/internal/bytecache", nil},
	{"graph/internal/rowcache", []string{"graph/internal/bytecache", "graph/internal/pagecache"}},
	{"graph/topk", nil},
	{"graph/dictionary", []string{"graph", "graph/internal/bytecache"}},
	{"graph/query", []string{"edgelist", "graph", "kv/wire"}},
	{"graph/internal/view", []string{
		"edgelist", "graph", "graph/calltrace", "graph/internal/codec",
		"graph/internal/pagecache", "graph/internal/rowcache", "graph/topk", "kv", "kv/counter", "kv/invariants",
	}},
	{"graph/changelog", []string{"graph", "graph/internal/codec"}},
	{"graph/watch", []string{"graph", "graph/changelog", "graph/consistency", "kv", "kv/wire"}},
	{"graph/internal/outbox", []string{"graph", "graph/internal/codec", "graph/internal/view", "kv", "kv/pace"}},
	{"graph/internal/edgefilter", []string{
		"edgelist", "graph", "graph/internal/codec", "graph/internal/pagecache", "kv",
	}},
	{"graph/internal/prefetch", []string{"graph/internal/view", "kv"}},
	{"graph/internal/state", []string{
		"edgelist", "graph", "graph/consistency", "graph/internal/codec", "graph/internal/pagecache",
		"graph/internal/edgefilter", "graph/internal/prefetch",
		"graph/internal/rowcache", "graph/internal/view", "kv",
		"kv/backup", "kv/counter", "kv/wire",
		"kv/dedupe", "kv/expiry",
	}},
	{"graph/router", []string{
		"edgelist", "graph", "graph/dictionary", "graph/admission", "graph/calltrace", "graph/query",
		"graph/watch", "graph/consistency", "kv", "proto/lazyctx",
	}},
	{"graph/check", []string{
		"edgelist", "graph", "graph/internal/codec", "graph/internal/outbox",
		"graph/internal/pagecache", "graph/internal/state", "graph/internal/view", "kv",
		"kv/counter", "kv/shard",
		"kv/dedupe",
	}},
	{"graph/internal/graphtest", []string{
		"kv/kvtest",
		"edgelist", "graph", "graph/internal/codec", "graph/internal/outbox", "graph/internal/pagecache",
		"graph/internal/state", "graph/internal/view", "kv",
	}},
	{"graph/replica", []string{
		"edgelist", "graph", "graph/internal/codec", "graph/internal/outbox", "graph/internal/pagecache",
		"graph/internal/rowcache",
		"graph/internal/state", "graph/internal/view", "kv", "kv/shard",
	}},
	{"graph/archive", []string{
		"edgelist", "graph", "graph/check", "graph/internal/codec", "graph/internal/outbox",
		"graph/internal/pagecache", "graph/internal/state", "kv", "kv/counter", "kv/shard",
	}},
	{"graph/snapshot", []string{
		"edgelist", "graph", "graph/internal/codec", "graph/internal/view",
		"graph/replica", "kv", "kv/backup", "kv/counter",
	}},
	{"graph/internal/ranking", []string{
		"edgelist", "graph", "graph/internal/codec", "graph/internal/view", "graph/replica", "kv", "kv/counter",
	}},
	{"graph/store", []string{
		"graph/changelog", "graph/internal/ranking",
		"edgelist", "graph", "graph/consistency", "graph/calltrace", "graph/check", "graph/internal/codec",
		"graph/internal/outbox",
		"graph/internal/view", "graph/replica", "graph/snapshot", "kv", "kv/counter",
		"kv/shard",
	}},
	{"graph/storetest", []string{
		"kv/kvtest", "kv/pebblekv/pebbletest",
		"edgelist", "graph", "graph/check", "graph/internal/graphtest", "graph/router", "graph/store", "kv",
		"kv/pebblekv", "kv/shard",
		"kv/counter",
	}},
	{"cache/redislimit", nil},
	{"cache", []string{"graph", "graph/topk", "kv/invariants"}},
	{"cache/cachetest", []string{"cache", "edgelist", "graph", "graph/changelog"}},
	{"cache/rediscache", []string{"cache", "graph", "graph/changelog"}},
	{"proto/liana/v1", nil},
	{"proto/peer/v1", []string{"proto/catalog/v1", "proto/liana/v1"}},
	{"proto/protocodec", nil},
	{"proto/internal/goroutines", nil},
	{"proto/callmux", []string{"proto/internal/goroutines", "proto/lazyctx", "proto/protocodec", "proto/liana/v1"}},
	{"proto/clients/go/client", []string{
		"proto/callmux", "proto/internal/goroutines", "proto/protocodec", "proto/liana/v1",
	}},
	{"cmd/conformance/goclient", nil},
	{"graph/compat", nil},
	{"server/auth", nil},
	{"server/buildinfo", nil},
	{"server/freeport", nil},
	{"server/internal/connlimit", nil},
	{"server/internal/inproc", nil},
	{"server/fieldtest", nil},
	{"server/testenv", nil},
	{"server/testenv/kafkatest", []string{"server/freeport", "server/testenv"}},
	{"server/testenv/debeziumtest", []string{"server/freeport", "server/testenv"}},
	{"server/testenv/s3test", []string{"server/freeport", "server/testenv"}},
	{"server/internal/activity", []string{"proto/liana/v1"}},
	{"server/internal/reclaim", []string{"kv"}},
	{"server/internal/tracing", []string{"graph/calltrace"}},
	{"server/internal/web/gateway", []string{"proto/liana/v1"}},
	{"server/health", []string{"graph", "proto/liana/v1"}},
	{"server/internal/console", []string{"graph", "proto/liana/v1", "server/health"}},
	{"server/internal/diskspace", []string{"graph"}},
	{
		"server/internal/resp",
		[]string{"graph", "graph/dictionary", "kv/counter", "server/auth", "server/internal/connlimit"},
	},
	{"server/sink", []string{"edgelist", "graph", "graph/changelog", "graph/snapshot", "graph/watch", "server/health"}},
	{"server/sink/kafkasink", []string{"graph", "server/sink"}},
	{"server/sink/redissink", []string{"graph", "server/sink"}},
	{"server/sink/sinktest", []string{"server/testenv/kafkatest"}},
	{"server/internal/backend", []string{
		"graph", "graph/check", "graph/snapshot", "proto/liana/v1", "server/auth", "server/health",
	}},
	{"server/internal/rpcerr", []string{
		"edgelist", "graph", "graph/admission", "kv", "kv/shard", "server/auth", "server/internal/backend",
		"server/internal/resp",
	}},
	{"server/internal/web", []string{
		"graph", "proto/liana/v1", "server/auth", "server/internal/rpcerr", "server/internal/web/gateway",
	}},
	{"server/peer", []string{
		"server/internal/rpcerr",
		"edgelist", "graph", "graph/calltrace", "graph/check", "graph/router",
		"graph/snapshot", "kv", "kv/backup", "kv/counter", "kv/shard", "proto/liana/v1", "proto/peer/v1",
		"proto/callmux", "proto/protocodec", "kv/wire", "server/internal/connlimit",
	}},
	{"server/cluster/internal/clusterbackup", []string{
		"graph", "graph/snapshot", "kv/backup", "kv/catalog", "proto/liana/v1", "proto/peer/v1", "server/auth",
		"server/peer",
	}},
	{"server/cluster/internal/clustercheck", []string{
		"graph", "graph/check", "kv", "kv/catalog", "server/internal/backend", "server/peer",
	}},
	{"server/tiers", []string{
		"cache", "cache/rediscache", "edgelist", "graph", "graph/dictionary", "graph/calltrace", "graph/router",
		"graph/store",
		"graph/query", "proto/liana/v1", "proto/peer/v1", "server/internal/backend", "server/peer",
	}},
	{"server/cluster", []string{
		"proto/catalog/v1",
		"graph", "graph/replica", "kv", "kv/catalog", "kv/shard", "proto/liana/v1", "proto/peer/v1", "server/auth",
		"server/cluster/internal/clusterbackup", "server/cluster/internal/clustercheck", "server/health",
		"server/internal/backend", "server/internal/diskspace", "server/peer",
	}},
	{"server/internal/api", []string{
		"edgelist", "graph", "graph/consistency", "graph/dictionary", "graph/check", "graph/query", "graph/replica",
		"graph/admission", "proto/callmux", "graph/changelog", "graph/snapshot", "graph/watch",
		"kv", "proto/liana/v1", "server/auth", "server/health", "server/internal/activity",
		"server/internal/backend", "server/internal/rpcerr", "server/sink",
		"kv/counter",
	}},
	{"server", []string{
		"graph", "graph/dictionary", "graph/admission", "graph/calltrace", "graph/replica", "kv", "kv/shard",
		"proto/liana/v1",
		"server/auth", "server/health", "server/internal/activity", "server/internal/api",
		"server/internal/backend", "server/internal/connlimit", "server/internal/console",
		"server/internal/diskspace", "server/internal/inproc", "server/internal/resp", "server/internal/rpcerr",
		"server/internal/tracing", "server/internal/web", "proto/callmux", "proto/protocodec",
	}},
	{"cmd/conformance", nil},
	{"cmd/conformance/protocol", nil},
	{"cmd/conformance/spring", nil},
	{"cmd/conformance/drivertest", []string{"cmd/conformance/protocol"}},
	{"cmd/conformance/godriver", []string{
		"proto/clients/go/client", "cmd/conformance/protocol", "proto/liana/v1",
	}},
	{"cmd/conformance/clustertest", []string{
		"proto/clients/go/client", "proto/liana/v1", "server/freeport", "server/testenv",
	}},
	{"docs/examples/likes", []string{"proto/clients/go/client"}},
	{"docs/examples/mysqlcopy", []string{"proto/clients/go/client", "proto/liana/v1"}},
	{"cmd/arch", nil},
	{"server/node/...", []string{"..."}},
	{"server/lianatest", []string{"proto/clients/go/client", "server/node"}},
	{"server/simtest", []string{"proto/clients/go/client", "kv/pebblekv/...", "kv/shard", "server/node"}},
	{"cmd/lianad/...", []string{"..."}},
	{"cmd/liana/...", []string{"..."}},
	{"cmd/lianabench/...", []string{"..."}},
}

// owner lists the packages that may import a third-party module. Those in testsOf may do so only in
// tests.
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
	{"github.com/klauspost/compress", []string{"kv/backup", "cmd/liana/internal/datafile"}, nil},
	{
		"github.com/redis/go-redis/v9",
		[]string{
			"server/node/...", "cache/rediscache", "server/sink/redissink", "server/sink/sinktest", "cmd/lianad/...",
			"cmd/lianabench/...", "cmd/liana/...",
		}, []string{"server/sink"},
	},
	{
		"github.com/twmb/franz-go",
		[]string{
			"server/sink/kafkasink", "server/sink/sinktest", "server/testenv/kafkatest", "server/testenv/debeziumtest",
			"cmd/liana/internal/debezium", "docs/examples/mysqlcopy",
		},
		[]string{"server/sink", "cmd/..."},
	},
	{"github.com/twmb/franz-go/pkg/kfake", []string{"server/sink/sinktest"}, []string{"server/sink"}},
	{
		"github.com/jackc/pgx/v5", []string{"cmd/lianabench/...", "cmd/liana/internal/sqltable"},
		[]string{"cmd/liana/..."},
	},
	{
		"github.com/go-sql-driver/mysql",
		[]string{
			"cmd/lianabench/...", "cmd/liana/internal/sqltable", "server/testenv/debeziumtest",
			"docs/examples/mysqlcopy",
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
		"github.com/prometheus/client_golang", []string{"server/...", "cmd/liana/internal/debezium"},
		[]string{"cmd/lianad/..."},
	},
	{"github.com/prometheus/client_model", []string{"server/..."}, nil},
	{"github.com/prometheus/common", []string{"server/..."}, nil},
	{
		"google.golang.org/grpc",
		[]string{"proto/...", "server/...", "cmd/...", "docs/..."},
		[]string{"graph/compat"},
	},
	{
		"google.golang.org/protobuf",
		[]string{
			"kv/catalog", "proto/...", "server/...", "cmd/...",
		}, nil,
	},
	{
		"google.golang.org/genproto", []string{"proto/...", "server/...", "cmd/...", "docs/..."},
		[]string{"graph/compat"},
	},
	{
		"google.golang.org/genproto/googleapis/api", []string{"proto/...", "server/internal/web/..."},
		[]string{"cmd/lianad/e2e"},
	},
	{"github.com/grpc-ecosystem/grpc-gateway/v2", []string{"server/internal/web/..."}, nil},
	{"github.com/planetscale/vtprotobuf", []string{"proto/..."}, nil},
	{"github.com/spf13/cobra", []string{"cmd/..."}, nil},
	{"github.com/spf13/pflag", []string{"cmd/..."}, nil},
	{"go.yaml.in/yaml/v3", []string{"kv/datadir", "graph", "server/...", "cmd/..."}, nil},
	{"go.opentelemetry.io", []string{"server/internal/tracing"}, []string{"cmd/lianad/...", "cmd/conformance/..."}},
	{"github.com/google/btree", []string{"..."}, nil},
	{"github.com/cespare/xxhash/v2", []string{"..."}, nil},
	{"golang.org/x/sync", []string{"..."}, nil},
	{"golang.org/x/text", []string{"cmd/liana/internal/datafile"}, nil},
	{"golang.org/x/time", []string{"..."}, nil},
	{"golang.org/x/sys", []string{"..."}, nil},
	{"go.uber.org/goleak", nil, []string{"..."}},
	{"github.com/cockroachdb/datadriven", []string{"kv/goldentest"}, []string{"..."}},
	{"github.com/chromedp", nil, []string{"server/internal/console"}},
	{"github.com/cenkalti/backoff/v5", []string{"..."}, nil},
	{"github.com/KimMachineGun/automemlimit", []string{"server/node/memory"}, nil},
	{"github.com/dustin/go-humanize", []string{"server/node/memory", "server/internal/console", "cmd/..."}, nil},
	{"github.com/prometheus/procfs", []string{"cmd/lianabench/...", "server/cluster"}, []string{"cmd/liana/..."}},
	{"github.com/sony/gobreaker/v2", []string{"cache/rediscache"}, nil},
	{"github.com/swaggest/swgui", []string{"server/internal/web"}, nil},
	{"github.com/anishathalye/porcupine", nil, []string{"..."}},
}

// unreachable lists the dependencies that a package must not have, even indirectly.
var unreachable = []struct {
	pkg     string
	modules []string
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
	{
		"server",
		[]string{"github.com/cockroachdb/pebble/v2", "github.com/redis/go-redis/v9", "server/internal/connlimit"},
	},
	{"cmd/lianad", []string{"github.com/twmb/franz-go/pkg/kfake"}},
	{"cmd/liana", []string{"github.com/twmb/franz-go/pkg/kfake"}},
	{"proto/liana/v1", []string{"github.com/grpc-ecosystem/grpc-gateway/v2"}}, // clients import it
}

// topLevel lists the allowed entries of the repository root, except for hidden files.
var topLevel = []string{
	"cmd", "graph", "edgelist", "kv", "cache", "server", "proto", // the code
	"docs", "LICENSE", "README.md", "README.zh-CN.md", "Makefile", "go.mod", "go.sum",
	"bin", "bench-out", "dist", "liana-data", "liana-cluster", // ignored by Git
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

// goList runs `go list` over both modules with the flags given.
func goList(flags ...string) (map[string]listedPackage, error) {
	args := append([]string{
		"list", "-json=ImportPath,Dir,Doc,Export,Standard,GoFiles,Imports,Deps,TestImports,XTestImports",
	}, flags...)
	cmd := exec.Command("go", append(args, "./...", module+"/proto/...")...)
	cmd.Dir = root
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

// modulePackages is the result of one `go list` that the tests share.
var modulePackages = sync.OnceValues(func() (map[string]listedPackage, error) { return goList() })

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

// layerOf returns the first entry that matches a package.
func layerOf(name string) (layer, bool) {
	i := slices.IndexFunc(layers, func(l layer) bool { return matches([]string{l.pkg}, name) })
	if i < 0 {
		return layer{}, false
	}
	return layers[i], true
}

func TestImportTableIsComplete(t *testing.T) {
	pkgs := listModule(t)
	for _, l := range layers {
		name := strings.TrimSuffix(l.pkg, "/...")
		if _, ok := pkgs[name]; !ok {
			t.Errorf("package %s does not exist; remove it from the import table", name)
		}
	}
	for name := range pkgs {
		if _, ok := layerOf(name); !ok {
			t.Errorf("package %s has no row in the import table", name)
		}
	}
}

func TestImportsFollowTheTable(t *testing.T) {
	for name, p := range listModule(t) {
		l, _ := layerOf(name)
		for _, imp := range p.Imports {
			checkImport(t, name, l.imports, imp, false)
		}
		for _, imp := range slices.Concat(p.TestImports, p.XTestImports) {
			checkImport(t, name, l.imports, imp, true)
		}
	}
}

// Outside tests, the top-level directories import each other in one direction only.
func TestTopLevelImportsRunOneWay(t *testing.T) {
	order := []string{"proto", "edgelist", "kv", "graph", "cache", "server", "cmd", "docs"}
	rank := func(path string) int {
		return slices.IndexFunc(order, func(dir string) bool { return within(path, module+"/"+dir) })
	}
	for name, p := range listModule(t) {
		for _, imp := range p.Imports {
			if rank(imp) > rank(p.ImportPath) {
				t.Errorf("%s imports %s, but a directory may import only those before it in %v", name, imp, order)
			}
		}
	}
}

// checkImport checks one direct import. No package may import a part of another command.
func checkImport(t *testing.T, name string, allowed []string, imp string, inTest bool) {
	t.Helper()
	if isStandard(imp) {
		return
	}
	if within(imp, module) {
		target := strings.TrimPrefix(imp, module+"/")
		if within(target, "cmd") && command(target) != command(name) {
			t.Errorf("%s imports %s, part of another command", name, target)
		} else if !inTest && target != "kv/wait" && target != "kv/clock" && !matches(allowed, target) {
			t.Errorf("%s imports %s; it may import %v", name, target, allowed)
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

// command returns the first two elements of a package path, such as cmd/liana.
func command(name string) string {
	parts := strings.SplitN(name, "/", 3)
	return strings.Join(parts[:min(2, len(parts))], "/")
}

func TestForbiddenIndirectDependencies(t *testing.T) {
	pkgs := listModule(t)
	for _, u := range unreachable {
		for _, dep := range pkgs[u.pkg].Deps {
			for _, m := range u.modules {
				if within(dep, m) {
					t.Errorf("%s must not depend on %s", u.pkg, dep)
				}
			}
		}
	}
}

func TestTopLevelIsFixed(t *testing.T) {
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if name := e.Name(); !strings.HasPrefix(name, ".") && !slices.Contains(topLevel, name) {
			t.Errorf("%s does not belong at the top of the tree; if a guide created it, move or delete it", name)
		}
	}
}

// sourceFiles calls f with each hand-written file. Paths are relative to the repository root.
func sourceFiles(t *testing.T, f func(path string, content []byte)) {
	t.Helper()
	skipped := []string{".git", "bin", "bench-out", "liana-data", "liana-cluster", "testdata", "node_modules", ".venv"}
	err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if slices.Contains(skipped, d.Name()) || isMavenOutput(path) {
				return filepath.SkipDir
			}
			return nil
		}
		if !d.Type().IsRegular() || !isSource(path) {
			return nil
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		f(filepath.ToSlash(rel), content)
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
	case ".go", ".md", ".proto", ".yaml", ".yml", ".html", ".css", ".js", ".lua":
		return true
	}
	return filepath.Base(path) == "Makefile" || filepath.Base(filepath.Dir(path)) == ".ci"
}
