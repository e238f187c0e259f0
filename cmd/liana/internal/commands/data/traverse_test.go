package data_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

func TestQueryCommandsBuildRequests(t *testing.T) {
	f, addr := clitest.StartFake(t)
	for _, c := range []struct{ line, name, want, shown string }{
		{"query traverse user:42 follow like:in:50 --depth 3 --limit 9 --max-edges 8 --oldest --since 5us " +
			"--allow-1970 --token x", "traverse",
			`start:{type:"user" id:"42"} steps:{type:"follow" direction:OUT order:OLDEST_FIRST window:{since:5 allow1970:true}} steps:{type:"like" direction:IN order:OLDEST_FIRST window:{since:5 allow1970:true} limit:50} depth:3 limit:9 max_edges:8 consistency:{level:AT_LEAST_AS_FRESH token:"x"}`,
			"user:8"},
		{"query intersect user:42 follow note:7 like:in --limit 1 --until 9us --allow-1970 --page-token p", "sets",
			`a:{vertex:{type:"user" id:"42"} type:"follow" direction:OUT} b:{vertex:{type:"note" id:"7"} type:"like" direction:IN window:{until:9 allow1970:true}} page_size:1 page_token:"p" op:INTERSECTION`,
			"1970-01-01T00:00:01Z"},
		{"query intersect user:42 follow note:7 note:9 like:in --linearizable", "sets",
			`a:{vertex:{type:"user" id:"42"} type:"follow" direction:OUT} vertices:{types:"note" ids:"7" ids:"9"} type:"like" direction:IN consistency:{level:LINEARIZABLE}`,
			"note:9"},
		{"query difference user:1 follow user:1 follow:in --max-edges 7 --limit 1", "sets",
			`a:{vertex:{type:"user" id:"1"} type:"follow" direction:OUT} b:{vertex:{type:"user" id:"1"} type:"follow" direction:IN} page_size:1 max_edges:7 op:DIFFERENCE`, "TIME A"},
		{"query union user:1 follow user:1 follow:in --limit 1", "sets",
			`a:{vertex:{type:"user" id:"1"} type:"follow" direction:OUT} b:{vertex:{type:"user" id:"1"} type:"follow" direction:IN} page_size:1 op:UNION`, "VERTEX"},
	} {
		out := clitest.MustRun(t, append(strings.Fields(c.line), "--addr", addr)...)
		f.Mu.Lock()
		got := strings.Join(strings.Fields(fmt.Sprint(f.Last[c.name])), " ")
		f.Mu.Unlock()
		if got != c.want {
			t.Errorf("%s sent\n%s, want\n%s", c.line, got, c.want)
		}
		if !strings.Contains(out, c.shown) {
			t.Errorf("%s shows\n%s", c.line, out)
		}
	}
	clitest.RunJSON(t, new(lianav1.TraverseResponse), "query", "traverse", "user:1", "follow:5", "--limit", "9",
		"--addr", addr)
	page := clitest.RunJSON(t, new(lianav1.CombineListsResponse), "query", "intersect", "user:1", "follow", "note:7",
		"like:in", "--addr", addr)
	if page.NextPageToken != "n" || page.Members[0].BTime != nil {
		t.Errorf("%v", page)
	}
}

func TestInvalidQueriesAreUsageErrors(t *testing.T) {
	for _, line := range []string{
		"query traverse user:42",
		"query traverse 42 follow",
		"query traverse user:42 follow:up",
		"query traverse user:42 follow:in:0",
		"query traverse user:42 :in",
		"query traverse user:42 a:in:5:6",
		"query intersect user:1 follow note:7",
		"query intersect user:1 follow note:7 like:up",
		"query difference user:1 follow 7 like",
		"query intersect user:1 follow note:7 note:8 like:in --page-token x",
		"query union user:1 follow user:2 follow --since -1d",
		"query union user:1 follow user:2 follow --count-only",
		"query intersect user:1 follow note:7 note:8 like:in --count-only --limit 5",
		"query intersect user:1 follow note:7 like:in --count-only --limit 5",
	} {
		clitest.Run(strings.Fields(line)...).Expect(t, clitest.ExitUsage, "--help")
	}
}

func TestCommandsWithSeveralDestinationTypes(t *testing.T) {
	addr := lianatest.Start(t).Addr
	run := func(line string) string { return clitest.MustRun(t, append(strings.Fields(line), "--addr", addr)...) }
	run("edge add user:1 like note:7")
	run("edge add user:1 like comment:8")
	results := regexp.MustCompile(`(note|comment):\d|\b(yes|no)\b|^\d+`)
	for line, want := range map[string]string{
		"edge has user:1 like note:8 comment:8 note:7 comment:7": "" +
			"note:8 no comment:8 yes note:7 yes comment:7 no",
		"edge has comment:8 liked_by user:2 user:1":                           "no yes",
		"edge list user:1 like":                                               "comment:8 note:7",
		"edge list user:1 like --neighbor-type note":                          "note:7",
		"edge count user:1 like":                                              "2",
		"edge count user:1 like --neighbor-type comment":                      "1",
		"edge count comment:8 like --in":                                      "1",
		"query traverse user:1 like published:in":                             "comment:8 note:7",
		"query traverse user:1 like like:in --neighbor-type comment,":         "comment:8",
		"query difference user:1 like user:1 favorite":                        "comment:8 note:7",
		"query union user:2 like user:1 like --neighbor-type comment":         "comment:8",
		"query intersect user:1 like user:1 user:2 like --neighbor-type note": "note:7",
	} {
		if out := run(line + " --linearizable"); strings.Join(results.FindAllString(out, -1), " ") != want {
			t.Errorf("%s printed\n%swant %s", line, out, want)
		}
	}
}

func TestCountSaysWhenItReachesItsLimit(t *testing.T) {
	n := clitest.StartNode(t, "")
	for _, edge := range []string{
		"user:1 follow user:2", "user:1 follow user:3", "user:1 follow user:4", "user:2 follow user:1",
	} {
		n.Run("edge add " + edge)
	}

	const lists = " user:1 follow user:1 follow:in --count-only --linearizable"
	run := func(line string) clitest.Result {
		return clitest.Run(append(strings.Fields(line), "--addr", n.Addr)...)
	}
	for op, want := range map[string]string{"intersect": "1\n", "difference": "2\n"} {
		if r := run("query " + op + lists); r.Stdout != want || r.Stderr != "" {
			t.Errorf("%s: got %+v, want only %q", op, r, want)
		}
	}

	run("query difference"+lists+" --max-edges 1").Expect(t, clitest.ExitPartial, "incomplete", "--page-token")
	run("-o json query difference"+lists+" --max-edges 1").
		Prints(t, clitest.ExitPartial, `"count": "1"`, `"limit_reached": true`)
	run("query difference user:1 follow user:1 follow:in --max-edges 1").Expect(t, clitest.ExitPartial, "incomplete")

	const many = "query intersect user:1 follow user:1 user:5 follow --count-only --linearizable"
	run(many).Prints(t, 0, "user:1  3\n", "user:5  0\n")
	run(many+" --max-edges 2").Prints(t, clitest.ExitPartial, "user:1  at least 2\n", "user:5  0\n")

	run("query traverse user:1 follow --max-edges 1").Expect(t, clitest.ExitPartial, "raise --max-edges")
	run("query traverse user:1 follow --limit 1").Expect(t, 0, "raise --limit")
	run("query traverse user:1 follow:1").Expect(t, 0, "were not followed")
}
