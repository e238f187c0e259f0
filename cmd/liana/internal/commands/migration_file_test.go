package commands

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func readTextFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestInvalidMigrationFiles(t *testing.T) {
	const head = "urls: [mysql://app@127.0.0.1:1/shop]\nsources:\n"
	for _, test := range []struct{ args, text, want string }{
		{"import", "", "the file is empty"},
		{"import", "likes", `line 1: want lines of the form "key: value"`},
		{"import", "table: likes", `"sources" must map`},
		{"import", head + "  a: {table: t}\n---\nb: c", "second document"},
		{"import", "sources:\n  a: {table: t}", "line 2: source a needs urls"},
		{"import", head + "  A: {table: t}", "line 3: the name of a source"},
		{"import", head + "  a: {table: t}\n  a: {table: u}", "line 4: a is given twice"},
		{"import", head + "  a: {table: t}\n  b: {were: x = 1}", "line 4: were: unknown key"},
		{"import", head + "  a: {edge-type: like}", "write edge_type"},
		{"import", head + "  a: {where: }", "want a value"},
		{"import", head + "  a:\n    where: !deleted", "line 4: quote a value"},
		{"import", head + "  a: {table: t, where: ! deleted}", "line 3: quote a value"},
		{"import", head + "  a: {where: [x, y]}", "where: want one value"},
		{"import", head + "  a: {add: x}", "belong on the command line"},
		{"import", head + "  a: {zset: x}", "does not apply to a source in mysql"},
		{"import", head + "  a: {table: t}\n  b: {batch: many}", "source b: line 4: batch"},
		{"import", head + "  a: {password_file: 's3://a/b'}", "--password-file"},
		{"import b", head + "  a: {table: t}", `no source "b"; its sources are: a`},
		{"import --rejects x", head + "  a: {table: t}\n  b: {table: u}", "--rejects applies to one source"},
		{"verify --table u", head + "  a: {table: t}", "add the key table"},
		{"verify", head + "  a: {repair: true}", "belong on the command line"},
	} {
		args := strings.Fields(test.args)
		r := liana(append([]string{"migrate", args[0], writeTempFile(t, test.text)}, args[1:]...)...)
		if r.code != exitUsage || !strings.Contains(r.stderr, test.want) {
			t.Errorf("%s of %q: got exit code %d and %q, want %q", test.args, test.text, r.code, r.stderr, test.want)
		}
	}
}

func TestMigrationFileWithEdgesAndCounters(t *testing.T) {
	t.Chdir(t.TempDir()) // The progress files are written there.
	source := startRedis(t)
	source.run("SADD likes:1 7 8")
	source.run("SADD stars:1 7")
	source.run("SET views:7 100")

	addr := startWithSchema(t, `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: note}, {name: favorite, from: user, to: note}]`)
	file := writeTempFile(t, fmt.Sprintf(`urls: [%s]
policy: stop
sources:
  likes: {set: "likes:{user}=user:like:note"}
  stars: {set: "stars:{user}=user:favorite:note"}
  views: {counter: "views:{note}=note:views"}
`, redisArgs(t, "import", source, addr)[2]))
	migrate := func(step string, more ...string) result {
		return liana(append([]string{"migrate", step, file, "--addr", addr}, more...)...)
	}

	// A difference in one source neither stops nor hides the others.
	migrate("import", "stars", "views").expect(t, 0)
	r := migrate("verify", "--full")
	r.expect(t, exitFaults, "source views")
	if got := strings.Count(r.stdout, "no differences"); got != 2 {
		t.Errorf("got %d equal sources, want 2:\n%s", got, r.stdout)
	}

	// The command line overrides the file.
	source.run("SADD stars:1 x")
	migrate("import").expect(t, 1, "add after the file: stars views")
	migrate("import", "--policy", "skip", "--no-resume").expect(t, exitPartial, "source views")
	source.run("SREM stars:1 x")
}
