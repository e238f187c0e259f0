package commands

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/lianatest"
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
	} {
		out := mustRun(t, append(strings.Fields(step[0]), "--addr", addr)...)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), step[1]) {
			t.Errorf("%s printed\n%s\nwant %q", step[0], out, step[1])
		}
	}
	for _, f := range []vertexGetFlags{
		{}, {has: []string{"like"}}, {counts: []string{"like:up"}}, {metrics: []string{"views"}, details: true},
	} {
		if _, err := f.request([]string{"note:1"}); err == nil {
			t.Errorf("the flags %+v were accepted", f)
		}
	}
}
