package migrate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const loginSchema = `
vertices: [{name: user, ids: string, metrics: [{name: visits}]}, {name: note, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: note}]`

// oddLogins resemble wrapped or damaged values, or would be changed if such a wrapper were removed.
var oddLogins = []string{"19D", "Ann", "AnnD", "12L", "7B", "2.0", "1e5", "007", "null", "None", "undefined", "NaN"}

// formatIDs returns n IDs that are formatted from their numbers.
func formatIDs(format string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf(format, i))
	}
	return ids
}

// likesOf returns a file without a header in which each user likes note 7, and its edges as storedEdges shows them.
func likesOf(users []string) (text, edges string) {
	var all []string
	for _, user := range users {
		all = append(all, user+">7")
	}
	slices.Sort(all)
	return strings.Join(users, ",7\n") + ",7\n", strings.Join(slices.Compact(all), " ")
}

func TestOddLoginsAreData(t *testing.T) {
	t.Parallel()
	names := formatIDs("user%d", 2000)
	for name, c := range map[string]struct {
		users []string
		mode  string
	}{
		"first":     {slices.Concat(oddLogins, names), "online"},
		"last":      {slices.Concat(names, oddLogins), "bulk"},
		"many rows": {slices.Concat(slices.Repeat([]string{"19D"}, 3000), names), "online"},
		"unsampled": {slices.Concat(slices.Repeat(names, 51), []string{"19D", "Ann", "AnnD"}), "bulk"},
		"few":       {[]string{"19D", "Ann", "AnnD"}, "online"},
		"hex":       {append(formatIDs("A%03X", 500), "123D"), "online"},
	} {
		t.Run(name, func(t *testing.T) {
			addr := clitest.StartWithSchema(t, loginSchema)
			text, want := likesOf(c.users)
			clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), "--mode", c.mode, "--yes")...).
				Expect(t, 0)
			if got := storedEdges(t, addr, "like"); got != want {
				t.Errorf("got %.500s\nwant %.500s", got, want)
			}
		})
	}

	t.Run("the word for NULL", func(t *testing.T) {
		addr := clitest.StartWithSchema(t, loginSchema)
		text, want := likesOf(slices.Concat(names, []string{"NULL"}))
		args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, text))
		clitest.Run(args...).Expect(t, clitest.ExitFailed, "add --null ''")
		clitest.Run(append(args, "--null", "")...).Expect(t, 0)
		if got := storedEdges(t, addr, "like"); got != want {
			t.Errorf("got %.500s\nwant %.500s", got, want)
		}
	})

	t.Run("counters", func(t *testing.T) {
		addr := clitest.StartWithSchema(t, loginSchema)
		text, _ := likesOf(slices.Concat(oddLogins, names))
		clitest.RunWith(commands.Config{Stdin: strings.NewReader(text)}, "import", "counters", "-", "--addr", addr,
			"--columns", "vertex_id,value", "--vertex-type", "user", "--metric", "visits").Expect(t, 0)
		wantOutput(t, 0, "7", "counter", "get", "user:19D", "visits", "--addr", addr)
	})

	t.Run("redis", func(t *testing.T) {
		addr := clitest.StartWithSchema(t, loginSchema)
		s := clitest.StartRedis(t)
		s.Run("SADD likers:7 " + strings.Join(slices.Concat(oddLogins, names), " "))
		source := settings{"set": "likers:{note}=user:like:note"}
		wantOutput(t, 0, "created 2012", redisArgs(t, "import", s, addr, source)...)
		wantOutput(t, 0, "no differences", redisArgs(t, "verify", s, addr, source, "--full")...)
	})
}

func testOddLoginsInTable(t *testing.T, s *databaseServer) {
	users := slices.Concat(formatIDs("user%d", 2000), oddLogins)
	s.exec("root", "shop", "CREATE TABLE logins (u VARCHAR(20) PRIMARY KEY, n INT)",
		"INSERT INTO logins VALUES ('"+strings.Join(users, "', 7), ('")+"', 7)")

	addr := clitest.StartWithSchema(t, loginSchema)
	source := settings{"table": "logins", "exact_ids": true}
	wantOutput(t, 0, "created 2012", likesArgs(t, s, "import", addr, source)...)
	wantOutput(t, 0, "no differences", append(likesArgs(t, s, "verify", addr, source), "--full")...)
}

func TestWrappedAndDamagedColumnsAreRefused(t *testing.T) {
	t.Parallel()
	const wrapped, missing, rounded = "have a wrapper", "missing value", "floating-point"
	names, numbers := formatIDs("user%d", 2000), formatIDs("%d", 2000)
	addr := clitest.StartWithSchema(t, loginSchema)
	for name, c := range map[string]struct {
		users []string
		want  string
	}{
		"typed numbers":             {formatIDs("%dL", 2000), wrapped},
		"many typed numbers":        {slices.Concat(formatIDs("%dL", 500), names), wrapped},
		"typed among plain numbers": {slices.Concat([]string{"19L"}, numbers), wrapped},
		"quotes among names":        {slices.Concat([]string{`"""ann"""`}, names), wrapped},
		"fractions":                 {formatIDs("%d.0", 2000), rounded},
		"exponent among names":      {slices.Concat([]string{"1.00E+05"}, names), rounded},
		"null among numbers":        {slices.Concat([]string{"null"}, numbers), missing},
		"null among hex IDs":        {slices.Concat([]string{"null"}, formatIDs("3f2b8c1e-%04x", 2000)), missing},
		"null among few names":      {slices.Concat([]string{"null"}, names[:10]), missing},
		"frequent null":             {slices.Concat(slices.Repeat([]string{"null"}, 10), names), missing},
		"unsampled null":            {slices.Concat(slices.Repeat(names, 51), []string{"null"}), missing},
	} {
		t.Run(name, func(t *testing.T) {
			text, _ := likesOf(c.users)
			r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), "--mode", "bulk", "--yes")...)
			r.Expect(t, clitest.ExitFailed, c.want)
			if strings.Contains(r.Stderr, "{id}L") {
				t.Errorf("the error chooses a wrapper:\n%s", r.Stderr)
			}
		})
	}
}
