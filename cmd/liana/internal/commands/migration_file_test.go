package commands

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/migrationfile"
)

func readTextFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// urlArgument matches the address of a database, even in the syntax of the MySQL driver.
var urlArgument = regexp.MustCompile(`^(mysql|postgres|rediss?)://|@tcp\(`)

// withMigrationFile lets a test describe one source in its command line, so that a case can vary it by appending
// arguments. If the arguments of "liana migrate" have URLs instead of a file, it moves them to a temporary
// migration file, together with each flag that is named like a key. Other command lines stay as they are.
func withMigrationFile(args []string) (_ []string, cleanup func()) {
	isURL := func(arg string) bool { return !strings.HasPrefix(arg, "-") && urlArgument.MatchString(arg) }
	start := slices.Index(args, "migrate")
	if start < 0 || !slices.ContainsFunc(args, isURL) {
		return args, func() {}
	}

	source := make(map[string]any)
	flags := slices.Clone(args[:start])
	for rest := args[start+2:]; len(rest) > 0; rest = rest[1:] {
		key := strings.ReplaceAll(strings.TrimPrefix(rest[0], "--"), "-", "_")
		switch {
		case isURL(rest[0]):
			setKey(source, "urls", rest[0])
		case !strings.HasPrefix(rest[0], "--") || !migrationfile.IsKey(key):
			flags = append(flags, rest[0])
		case strings.HasPrefix(key, "allow_") || key == "assume_primary" || key == "exact_ids":
			source[key] = true
		default:
			rest = rest[1:]
			setKey(source, key, rest[0])
		}
	}

	text, _ := yaml.Marshal(map[string]any{"sources": map[string]any{"test": source}})
	file, err := os.CreateTemp("", "migration-*.yaml")
	if err != nil {
		panic(err)
	}
	if _, err := file.Write(text); errors.Join(err, file.Close()) != nil {
		panic("cannot write " + file.Name())
	}
	return slices.Concat(args[start:start+2], []string{file.Name()}, flags), func() { _ = os.Remove(file.Name()) }
}

// setKey appends a value to a key that is a list, and replaces the value of any other key.
func setKey(source map[string]any, key, value string) {
	lists := strings.Fields("urls columns key_columns ignore_columns id_wrapper set zset hash bitmap counter")
	urls, _ := source["urls"].([]string)
	isRedisCondition := key == "where" && strings.HasPrefix(urls[0], "redis")

	switch {
	case slices.Contains(lists, key) || isRedisCondition:
		list, _ := source[key].([]string)
		source[key] = append(list, value)
	case key == "tables" || key == "chunk_size":
		source[key], _ = strconv.Atoi(value)
	default:
		source[key] = value
	}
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
		{"import --mode bulk", head + "  a: " + valid + "  b: " + valid, "only one of the sources a and b"},
		{"verify a", head + "  a: " + valid + "  b: " + valid, "a and b both have like edges to a note"},
		{"verify --table u", head + "  a: " + valid, "add the key table"},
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
sources:
  likes: {set: "likes:{user}=user:like:note"}
  stars: {set: "stars:{user}=user:favorite:note"}
  views: {counter: "views:{note}=note:views"}
`, redisArgs(t, "import", source, addr)[2]))
	migrate := func(step string, more ...string) result {
		return liana(append([]string{"migrate", step, file, "--addr", addr}, more...)...)
	}

	// A difference in one source neither stops nor hides the others.
	migrate("import", "stars", "views", "--mode", "bulk").expect(t, 0)
	migrate("verify", "stars", "views").expect(t, 0, "counters are not sampled")
	r := migrate("verify", "--full")
	r.expect(t, exitFaults, "source views")
	if got := strings.Count(r.stdout, "no differences"); got != 2 {
		t.Errorf("got %d equal sources, want 2:\n%s", got, r.stdout)
	}

	// A failure names the sources that remain.
	source.run("SADD stars:1 x")
	migrate("import").expect(t, 1, "add after the file: stars views")
	migrate("import", "--policy", "skip", "--no-resume").expect(t, exitPartial, "source views")
	source.run("SREM stars:1 x")
}
