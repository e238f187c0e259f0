package migrate_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/verify"
)

// verifyJSON runs a verify command, checks its exit code and returns its report.
func verifyJSON(t *testing.T, code int, args ...string) verify.Report {
	t.Helper()
	r := clitest.Run(append([]string{"-o", "json"}, args...)...)
	r.Expect(t, code)
	var v verify.Report
	if err := json.Unmarshal([]byte(r.Stdout), &v); err != nil {
		t.Fatalf("%v from %q; stderr %s", err, r.Stdout, r.Stderr)
	}
	slices.SortFunc(v.Differences, func(a, b verify.Difference) int { return strings.Compare(a.Item, b.Item) })
	return v
}

func TestVerifyTableFindsEachDifference(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			const n = 6000
			s.fill(n)
			node := clitest.StartNode(t, "")
			columns := settings{"columns": "src=user_id,dst=post_id,time=created_at"}
			verifyArgs := tableArgs(s, "verify", node.Addr, columns)
			// Nothing has been imported yet.
			clitest.Run(append(verifyArgs, "--samples", "40")...).Expect(t, clitest.ExitFaults)
			clitest.MustRun(t, tableArgs(s, "import", node.Addr,
				columns, "--progress-file", filepath.Join(t.TempDir(), "p"))...)
			out := clitest.MustRun(t, verifyArgs...)
			if !strings.Contains(out, "no differences") || !strings.Contains(out, " 100 edge counts") {
				t.Errorf("got %s", out)
			}
			if v := verifyJSON(t, 0, append(verifyArgs, "--full")...); v.SourceEdges != n || v.LianaEdges != n ||
				v.DifferenceCount != 0 {
				t.Errorf("got %+v", v)
			}
			node.Run("edge delete user:2 like note:1")
			node.Run("edge add user:3 like note:777")
			node.Run("edge update user:4 like note:1 --time 2013-01-01")
			v := verifyJSON(t, clitest.ExitFaults, append(verifyArgs, "--full")...)
			want := []verify.Difference{
				{Kind: "missing", Item: "user:2 like note:1", Source: "2017-07-14T02:40:01Z", Liana: "-"},
				{Kind: "extra", Item: "user:3 like note:777", Source: "-", Liana: ""},
				{
					Kind: "time", Item: "user:4 like note:1", Source: "2017-07-14T02:40:03Z",
					Liana: "2013-01-01T00:00:00Z",
				},
			}
			if len(v.Differences) == 3 {
				want[1].Liana = v.Differences[1].Liana // The server chose this time.
			}
			if v.DifferenceCount != 3 || !slices.Equal(v.Differences, want) {
				t.Errorf("got %+v", v)
			}
			if v := verifyJSON(t, 0, append(verifyArgs, "--full", "--repair", "--save-dir",
				t.TempDir())...); v.Repaired != 3 || v.DifferenceCount != 0 {
				t.Errorf("got %+v", v)
			}
			if v := verifyJSON(t, 0, append(verifyArgs, "--full")...); v.SourceEdges != n || v.LianaEdges != n ||
				v.Resolved != 0 {
				t.Errorf("got %+v", v)
			}
			clitest.Run(tableArgs(s, "verify", node.Addr, columns.with(settings{"table": "nothing"}))...).
				Expect(t, clitest.ExitNotChecked, "nothing")
			verifyTableAttributes(t, s)
			checkCounterColumns(t, s)
		})
	}
}

func TestVerifyRedis(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	var lines []string
	for i := range 1000 {
		lines = append(lines, fmt.Sprintf("SADD likes:%d %d %d", i+1, i+1, i+2), fmt.Sprintf("SET views:%d %d", i+1, i))
	}
	s.Run(lines...)
	// With read replicas, each node would have all shards.
	node := clitest.StartProcess(t, "--replication", "1", "--read-replicas=0")
	other := clitest.StartProcess(t, "--join", node.Peer(), "--read-replicas=0")
	clitest.Poll.Until(t, "no node has all shards", func() bool {
		node.Run("cluster wait-balanced")
		partial := func(addr string) bool {
			r := clitest.Run("status", "--addr", addr, "-o", "json")
			return r.Code == 0 && strings.Count(r.Stdout, `"applied"`) <= 3
		}
		return partial(node.Addr) && partial(other.Addr)
	})
	keys := settings{"set": "likes:{user}=user:like:note", "counter": "views:{note}=note:views"}
	clitest.MustRun(t, redisArgs(t, "import", s, node.Addr, keys)...)
	verifyArgs := redisArgs(t, "verify", s, node.Addr, keys)
	if v := verifyJSON(t, 0, append(verifyArgs, "--full")...); v.SourceEdges != 2000 || v.LianaEdges != 2000 ||
		v.Counters != 1000 {
		t.Errorf("got %+v", v)
	}
	if v := verifyJSON(t, 0, verifyArgs...); v.SourceEdges < 500 || v.Counts < 20 {
		t.Errorf("got %+v", v)
	}
	out := other.Run("export counters")
	if strings.Count(out, "\n") < 1000 || !strings.Contains(out, "note:1000,views,,999,,,,,\n") {
		t.Errorf("%d lines of counters", strings.Count(out, "\n"))
	}
	node.Run("edge delete user:2 like note:2")
	node.Run("edge add user:3 like note:777")
	node.Run("counter incr note:9 views")
	v := verifyJSON(t, clitest.ExitFaults, append(verifyArgs, "--full")...)
	got := fmt.Sprint(v.Differences)
	if v.DifferenceCount != 3 || !strings.HasPrefix(got,
		"[{counter note:9 views 8 9} {missing user:2 like note:2 present -} {extra user:3 like note:777 - ") {
		t.Errorf("got %+v", v)
	}
	r := clitest.Run(append(verifyArgs, "--full")...)
	for _, want := range []string{"DIFFERENCE", "missing", "3 differences"} {
		if !strings.Contains(r.Stdout, want) {
			t.Errorf("no %q in %s", want, r.Stdout)
		}
	}
}

func TestSampledVerifyReportsCountsThatItCannotExplain(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.AddMembers("likers:1", verify.MaxNeighbors+1)
	_, addr := clitest.StartFake(t)
	verifyArgs := redisArgs(t, "verify", s, addr, settings{"set": "likers:{note}=user:like:note"}, "--samples", "1")
	wantOutput(t, clitest.ExitFaults, "not compared: 1 count ", verifyArgs...)
}
