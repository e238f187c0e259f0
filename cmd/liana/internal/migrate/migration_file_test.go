package migrate_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

// settings holds the keys of one source in a migration file, with their values.
type settings map[string]any

// with returns a copy of s in which the given keys are added or replaced.
func (s settings) with(changes settings) settings {
	merged := make(settings)
	maps.Copy(merged, s)
	maps.Copy(merged, changes)
	return merged
}

// without returns a copy of s that lacks a key.
func (s settings) without(key string) settings {
	rest := maps.Clone(s)
	delete(rest, key)
	return rest
}

// file writes a migration file whose only source is s, and returns its path. The source is named "test".
func (s settings) file(t testing.TB) string {
	t.Helper()
	text, err := yaml.Marshal(map[string]any{"sources": map[string]settings{"test": s}})
	if err != nil {
		t.Fatal(err)
	}
	return testenv.WriteFile(t, "migration.yaml", string(text))
}

// migrateArgs returns the command line that runs a step of "liana migrate" for one source.
func migrateArgs(t testing.TB, step string, source settings, addr string, flags ...string) []string {
	t.Helper()
	return append([]string{"migrate", step, source.file(t), "--addr", addr}, flags...)
}

// edgeSettings returns the keys that make each row of a table an edge from a user to a note.
func edgeSettings(edgeType string) settings {
	return settings{"edge_type": edgeType, "from": "user", "to": "note"}
}

func TestInvalidMigrationFiles(t *testing.T) {
	const head = "urls: [mysql://app@127.0.0.1:1/shop]\nsources:\n"
	const valid = "{table: t, columns: [src=u, dst=n], edge_type: like, from: user, to: note}\n"
	for _, test := range []struct{ args, text, want string }{
		{"import", "", "the file is empty"},
		{"import", "likes", `line 1: want lines of the form "key: value"`},
		{"import", "table: likes", `"sources" must map`},
		{"import", head + "  a: {table: t}\n---\nb: c", "second document"},
		{"import", "sources:\n  a: {table: t}", "source a needs urls"},
		{"import", head + "  A: {table: t}", "line 3: the name of a source"},
		{"import", head + "  a: {table: t}\n  a: {table: u}", "line 4: a is given twice"},
		{"import", head + "  a: " + valid + "  b: {were: x = 1}", "line 4: were: unknown key"},
		{"import", head + "  a: " + valid + "  b: {table: t}", "source b: table and columns are required"},
		{"import", head + "  a: {table: t, columns: src=u}", "source a: edge_type is required"},
		{"import", head + "  a: {edge-type: like}", "write edge_type"},
		{"import", head + "  a: {where: }", "want a value"},
		{"import", head + "  a:\n    where: !deleted", "line 4: quote a value"},
		{"import", head + "  a: {table: t, where: ! deleted}", "line 3: quote a value"},
		{"import", head + "  a: {table: '表', where: &w ! deleted}", "line 3: quote a value"},
		{"import", head + "  a:\n    where: # only live likes\n      ! deleted", "line 5: quote a value"},
		{"import", head + "  a: {where: [x, y]}", "where: want one value"},
		{"import", head + "  a: {add: x}", "belong on the command line"},
		{"import", head + "  a: {zset: x}", "does not apply to a source in SQL"},
		{"import", head + "  a: {tables: 2.5}", "line 3: tables: want a whole number"},
		{"import", head + "  a: {allow_1970: maybe}", "allow_1970: want true or false"},
		{"import", head + "  a: {duplicates: newest}", "duplicates: want first or last"},
		{"import", head + "  a: {table: t, columns: 'src=u,dst:=5'}", "read a view that has it as a column"},
		{"import", head + "  a: {password_file: 's3://a/b'}", "password_file"},
		{"import", head + "  a: {urls: [redis://a, redis://b]}", "want one URL for Redis"},
		{"import", "score: ms\n" + head + "  a: " + valid, "line 1: score: the key has no effect on any source"},
		{"import", "time_zone: UTC\n" + head + "  a: " + valid, "time_zone: the key has no effect"},
		{"import", "default_time: reject\n" + head + "  a: " + valid, "would reject every row"},
		{
			"import",
			head + "  a: {urls: 'redis://127.0.0.1:1', set: 'l:{src}=a:b:c', score: ms}",
			"score: the key has no effect",
		},
		{
			"import",
			head + "  a: {table: t, vertex_type: v, columns: 'vertex_id=a,metric:b=b', default_time: 2020-01-01}",
			"default_time: the key has no effect",
		},
		{"import --mode bulk", head + "  a: " + valid, "add --yes to load in bulk"},
		{"import b", head + "  a: " + valid, `no source "b"; its sources are: a`},
		{"import --rejects x", head + "  a: " + valid + "  b: " + valid, "--rejects applies to one source"},
		{"import --mode bulk", head + "  a: " + valid + "  b: " + valid, "--mode bulk applies to one source"},
		{"verify a", head + "  a: " + valid + "  b: " + valid, "a and b both have like edges to a note"},
		{"verify --table u", head + "  a: " + valid, "add the key table"},
		{"verify", head + "  a: {repair: true}", "belong on the command line"},
	} {
		args := strings.Fields(test.args)
		r := clitest.Run(append([]string{"migrate", args[0], clitest.WriteTempFile(t, test.text)}, args[1:]...)...)
		if r.Code != clitest.ExitUsage || !strings.Contains(r.Stderr, test.want) {
			t.Errorf("%s of %q: got exit code %d and %q, want %q", test.args, test.text, r.Code, r.Stderr, test.want)
		}
	}
}

func TestMigrationFileWithEdgesAndCounters(t *testing.T) {
	t.Chdir(t.TempDir()) // The progress files are written there.
	source := clitest.StartRedis(t)
	source.Run("SADD likes:1 7 8")
	source.Run("SADD stars:1 7")
	source.Run("SET views:7 100")

	addr := clitest.StartWithSchema(t, `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: note}, {name: favorite, from: user, to: note}]`)
	file := clitest.WriteTempFile(t, fmt.Sprintf(`urls: [%s]
sources:
  likes: {set: "likes:{user}=user:like:note"}
  stars: {set: "stars:{user}=user:favorite:note"}
  views: {counter: "views:{note}=note:views"}
`, "redis://"+source.Addr))
	migrate := func(step string, more ...string) clitest.Result {
		return clitest.Run(append([]string{"migrate", step, file, "--addr", addr}, more...)...)
	}

	// A difference in one source neither stops nor hides the others.
	migrate("import", "stars").Expect(t, 0)
	migrate("verify", "stars", "views").Prints(t, clitest.ExitFaults, "not repaired: counters")
	migrate("import", "stars", "views", "--mode", "bulk").Expect(t, 0)
	migrate("verify", "stars", "views").Prints(t, 0, "1 counter: no differences")
	r := migrate("verify", "--full")
	r.Expect(t, clitest.ExitFaults, "source views")
	if got := strings.Count(r.Stdout, "no differences"); got != 2 {
		t.Errorf("got %d equal sources, want 2:\n%s", got, r.Stdout)
	}

	// A failure names the sources that remain.
	source.Run("SADD stars:1 x")
	migrate("import").Expect(t, 1, "add after the file: stars views")
	migrate("import", "--policy", "skip", "--no-resume").Expect(t, clitest.ExitPartial, "source views")
	source.Run("SREM stars:1 x")
}
