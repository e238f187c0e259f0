package data_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/lianatest"
	"github.com/lianadb/liana/server/testenv"
)

func TestVertexGet(t *testing.T) {
	addr := lianatest.Start(t).Addr
	const feed = "vertex get note:1 note:2 --viewer user:42 --count like:in --count favorite:in --has like " +
		"--metric views"
	for _, step := range [][2]string{
		{"edge add user:42 like note:1 --prop device=phone"},
		{"edge add user:43 like note:1"},
		{"edge add user:43 favorite note:2"},
		{"counter incr note:2 views"},
		{feed, "VERTEX LIKE:IN FAVORITE:IN VIEWS HAS LIKE note:1 2 0 0 yes note:2 0 1 1 no"},
		{feed + " --details --linearizable", `{"device":"phone"} note:2 0 1 1 no - -`},
		{feed + " -o json", `"counts": [ { "values": [ "2", "0" ] }, { "values": [ "0", "1" ] } ], ` +
			`"metrics": [ { "values": [ "0", "1" ] } ], "viewer_edges": [ { "exists": [ true, false ]`},
		{"vertex get user:42 note:1 --count like:out:note,liked_by", "user:42 1 0 note:1 0 2"},
		{"vertex get note:1", "VERTEX LIKED_BY FAVORITED_BY PUBLISHED_BY VIEWS REPLIES SHARES note:1 2 0 0 0 0 0"},
		{"vertex get note:1 -o json", `"columns": { "counts": [ "liked_by", "favorited_by", "published_by" ], ` +
			`"metrics": [ "views", "replies", "shares" ] }, "counts": [ { "values": [ "2" ] }, { "values": [ "0" ] }`},
		{"vertex get note:2 note:99", "SHARES note:2 0 1 0 1 0 0 note:99 0 0 0 0 0 0"},
		{"vertex get user:43 comment:1", "VERTEX LIKE FAVORITE FOLLOW FOLLOWED_BY PUBLISHED LIKED_BY LIKES_RECEIVED " +
			"user:43 1 1 0 0 0 0 0 comment:1 0 0 0 0 0 0 0"},
	} {
		out := clitest.MustRun(t, append(strings.Fields(step[0]), "--addr", addr)...)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), step[1]) {
			t.Errorf("%s printed\n%s\nwant %q", step[0], out, step[1])
		}
	}
	for args, want := range map[string]string{
		"note:1 --has like":               "--has requires --viewer",
		"note:1 --viewer user:42":         "--viewer requires --has",
		"note:1 --count like:up":          "--count: want",
		"note:1 --metric views --details": "--details requires --has",
		"nothing:1":                       "allowed: user, note, comment",
	} {
		r := clitest.Run(strings.Fields("vertex get --addr " + addr + " " + args)...)
		if r.Code == 0 || !strings.Contains(r.Stdout+r.Stderr, want) {
			t.Errorf("%s: got %+v, want an error with %q", args, r, want)
		}
	}
}

func TestVertexGetNamesHiddenVertices(t *testing.T) {
	addr := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user}]
edges:
  - {name: block, from: user, to: user}
  - {name: friend, from: user, to: user, symmetric: true}
`)).Addr
	clitest.MustRun(t, "edge", "add", "user:1", "block", "user:2", "--addr", addr)
	clitest.MustRun(t, "edge", "add", "user:3", "block", "user:2", "--addr", addr)
	clitest.MustRun(t, "vertex", "hide", "user:1", "--wait", "--addr", addr)

	r := clitest.Run("vertex", "get", "user:1", "user:2", "--linearizable", "--addr", addr)
	const want = "VERTEX BLOCK BLOCK:IN FRIEND user:1 0 0 0 user:2 0 1 0"
	if got := strings.Join(strings.Fields(r.Stdout), " "); r.Code != 0 || got != want {
		t.Errorf("got %+v, want %q", r, want)
	}
	if !strings.Contains(r.Stderr, "user:1 is hidden") || strings.Contains(r.Stderr, "user:2") {
		t.Errorf("got the messages %q, want one that only user:1 is hidden", r.Stderr)
	}
}

func TestVertexGetWithRestrictedKey(t *testing.T) {
	addr := lianatest.Start(t).Addr
	admin := testenv.WriteFile(t, "admin", clitest.MustRun(t, "key", "create", "ops", "--role", "admin",
		"--addr", addr))
	key := testenv.WriteFile(t, "likes", clitest.MustRun(t, "key", "create", "likes", "--role", "read",
		"--edge-type", "like", "--key-file", admin, "--addr", addr))
	get := func(args ...string) clitest.Result {
		return clitest.Run(append([]string{"vertex", "get", "--key-file", key, "--addr", addr}, args...)...)
	}

	get("note:1").Expect(t, clitest.ExitFailed, "select some with --count or --metric")
	get("note:1", "--count", "liked_by").Expect(t, 0)
}
