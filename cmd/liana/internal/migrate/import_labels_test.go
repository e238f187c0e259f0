package migrate_test

import (
	"encoding/csv"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/verify"
	"github.com/lianadb/liana/server/node"
)

func startLabelNode(t *testing.T) *clitest.Node {
	return clitest.StartNodeWith(t, func(c *node.Config) {
		c.Schema = clitest.WriteTempFile(t, `
vertices: [{name: user}, {name: note}]
edges:
  - {name: first, from: user, to: note, labels: one}
  - {name: last, from: user, to: note, labels: one}
  - {name: react, from: user, to: note, labels: many}
  - {name: rate, from: user, to: note, labels: one, conflicts: {by_time: 1h}}
  - {name: view, from: user, to: note, labels: one, ttl: 1d}
`)
	})
}

// liveEdges returns "time labels expire_at" for each edge that has not expired, by "src dst".
func liveEdges(n *clitest.Node, edgeType string) map[string]string {
	rows, err := csv.NewReader(strings.NewReader(n.Want("export edges --edge-type "+edgeType, ""))).ReadAll()
	if err != nil {
		n.T.Fatal(err)
	}
	edges := map[string]string{}
	for _, r := range rows[1:] {
		if r[6] == "" || r[6] > fmt.Sprint(time.Now().UnixMicro()) { // All times have 16 digits.
			edges[r[0]+" "+r[2]] = strings.TrimSpace(r[3] + " " + r[5] + " " + r[6])
		}
	}
	return edges
}

// labeledRow is a row of an import. Its times are in seconds.
type labeledRow struct {
	time, expiry int64
	labels       []string
}

const pastExpiry, farExpiry = 1_500_000_000, 4_000_000_000

// rank orders the rows of a type with conflicts. The newest row wins, then the earliest expiry, then the last label.
func (r labeledRow) rank() string { return fmt.Sprint(r.time, 9e9-(r.expiry+5e9-1)%5e9, r.labels) }

// importModel predicts the edges and the rejected lines of an import.
func importModel(edgeType string, keys []string, rows []labeledRow) (want map[string]string, rejected []string) {
	edges, want := map[string]labeledRow{}, map[string]string{}
	for i, r := range rows {
		old, exists := edges[keys[i]]
		switch {
		case r.expiry == pastExpiry && (edgeType == "first" || edgeType == "react"):
			continue
		case edgeType == "rate" && exists:
			if r.rank() < old.rank() {
				r = old
			}
		case !exists || old.expiry == pastExpiry || edgeType == "last":
		case edgeType == "first" || slices.Contains(old.labels, r.labels[0]):
			r = old
		case len(old.labels) == 16:
			r, rejected = old, append(rejected, fmt.Sprint(i+1))
		default:
			r = labeledRow{old.time, old.expiry, slices.Sorted(slices.Values(slices.Concat(old.labels, r.labels)))}
		}
		edges[keys[i]] = r
	}
	for key, r := range edges {
		want[key] = fmt.Sprintf(`%d ["%s"]`, r.time*1e6, strings.Join(r.labels, `","`))
		if r.expiry == pastExpiry {
			delete(want, key)
		} else if r.expiry != 0 {
			want[key] += fmt.Sprint(" ", r.expiry*1e6)
		}
	}
	return want, rejected
}

// createdByTime predicts how many rows count as created if the newest row of an edge wins. Those are the rows that win
// against all earlier ones. An online import omits an expired winner that has no stored edge to delete.
func createdByTime(mode string, keys []string, rows []labeledRow) (created int) {
	winners := map[string]labeledRow{}
	for i, r := range rows {
		old, seen := winners[keys[i]]
		losesToExpiry := old.expiry == pastExpiry && r.time == old.time
		if seen && (r.rank() <= old.rank() || losesToExpiry) {
			continue
		}
		winners[keys[i]] = r

		wasStored := seen && old.expiry != pastExpiry
		if mode == "bulk" || wasStored || r.expiry != pastExpiry {
			created++
		}
	}
	return created
}

func TestImportedLabelsAndExpiryMatchModel(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(7, 7))
	var keys []string
	var rows []labeledRow
	var text string
	expired := 0
	for i := range 240 {
		src, dst := rng.IntN(12)*(i%3), i%2*rng.IntN(3)
		r := labeledRow{1e9 + rng.Int64N(3), []int64{0, pastExpiry, farExpiry}[rng.IntN(3)],
			[]string{string(rune('a' + rng.IntN(26)))}}
		keys, rows = append(keys, fmt.Sprintf("user:%d note:%d", src, dst)), append(rows, r)
		text += fmt.Sprintf("%d::%d::%s::%d::%d\n", src, dst, r.labels[0], r.time, r.expiry)
		if r.expiry == pastExpiry {
			expired++
		}
	}
	command := "import edges " + clitest.WriteTempFile(t,
		text) + " --columns src,dst,label,time_s,expire_at_s --batch 50"
	summaries := map[string]string{}
	for _, mode := range []string{"online", "bulk"} {
		n, rejects := startLabelNode(t), filepath.Join(t.TempDir(), "rejects")
		if mode == "bulk" {
			n.RunOn("react", command+" --mode bulk --yes").
				Expect(t, clitest.ExitFailed, "imported nothing", "at most 16 labels")
			n.RunOn("react", command+" --duplicates last").Expect(t, clitest.ExitFailed, "would replace all labels")
			n.RunOn("react", command+" --dry-run --label x").Expect(t, clitest.ExitUsage, "only one of")
			untimed := "import edges " + clitest.WriteTempFile(t, "1,2\n") + " --label x --dry-run"
			if r := n.RunOn("rate", untimed); !strings.Contains(r.Stdout, "rejected: the row has no time") {
				t.Errorf("got %+v, want a rejected row", r)
			}
			if r := n.RunOn("view", untimed+" --default-time now"); !strings.Contains(r.Stdout, `["x"]`) {
				t.Errorf("got %+v, want the label", r)
			}
		}
		for _, edgeType := range []string{"first", "last", "react", "rate"} {
			flags := map[string]string{"last": " --duplicates last"}[edgeType]
			r := n.RunOn(edgeType, command+flags+" --policy skip --rejects "+rejects+" --yes --mode "+mode)
			want, wantRejected := importModel(edgeType, keys, rows)
			if got := liveEdges(n, edgeType); !maps.Equal(got, want) {
				t.Errorf("%s, %s: got %v, want %v\n%s", mode, edgeType, got, want, r.Stderr)
			}
			report, _ := os.ReadFile(rejects)
			for _, line := range wantRejected {
				if !strings.Contains(string(report), "\n"+line+`,"`) {
					t.Errorf("%s: the rejects file lacks line %s:\n%s", mode, line, report)
				}
			}
			if edgeType == "react" && len(wantRejected) == 0 {
				t.Errorf("%s: the input has no reaction that must be rejected", mode)
			}

			if edgeType == "rate" {
				created := createdByTime(mode, keys, rows)
				want := fmt.Sprintf("created %d + existing %d + rejected 0\n", created, len(rows)-created)
				if !strings.HasSuffix(r.Stdout, want) {
					t.Errorf("%s: got the summary %q, want %q", mode, r.Stdout, want)
				}
			}

			// If an expired row can replace an edge, only a bulk load counts it as created.
			differsFromOnline := mode == "bulk" && edgeType != "last" && edgeType != "rate" &&
				r.Stdout != summaries[edgeType]
			wantEnd := fmt.Sprint("rejected ", len(wantRejected))
			if edgeType == "first" || edgeType == "react" {
				wantEnd += fmt.Sprint(" + skipped ", expired)
			}
			if !strings.HasSuffix(r.Stdout, wantEnd+"\n") ||
				!strings.Contains(r.Stderr, "expire_at has passed") || differsFromOnline {
				t.Errorf("%s, %s: got %+v; the online summary is %q", mode, edgeType, r, summaries[edgeType])
			}
			summaries[edgeType] = r.Stdout
		}
	}
}

// verifyTableAttributes imports, changes and repairs edges that have labels and expiry times.
func verifyTableAttributes(t *testing.T, s *databaseServer) {
	now := time.Now().Unix()
	s.exec("root", "shop", "CREATE TABLE marks (id INT PRIMARY KEY, u INT, n INT, l VARCHAR(9), at BIGINT, ends DATE)",
		fmt.Sprintf(`INSERT INTO marks VALUES (1, 1, 1, 'a', %[1]d, NULL), (2, 1, 1, 'b', %[1]d + 5, NULL),
			(3, 2, 1, 'a', %[1]d, '2037-01-01'), (4, 3, 1, 'a', 1000000000, '2017-01-01'), (5, 4, 1, NULL, %[1]d, NULL)`,
			now-100))
	n := startLabelNode(t)
	args := func(command, edgeType, columns string, more ...string) []string {
		source := settings{
			"table": "marks", "edge_type": edgeType, "columns": "src=u,dst=n,time_s=at" + columns,
			"ignore_columns": "l,ends",
		}
		if strings.Contains(columns, "=ends") {
			source["time_zone"] = "+05:30"
		}
		return tableArgs(s, command, n.Info().GRPCAddr, source, more...)
	}
	repair := func(code int, edgeType, columns string) verify.Report {
		return verifyJSON(t, code,
			args("verify", edgeType, columns, "--full", "--repair", "--save-dir", t.TempDir())...)
	}
	overwrite := func(edgeType, rows string) {
		n.RunOn(edgeType, "import edges "+clitest.WriteTempFile(t,
			rows)+" --delimiter ; --quoting none --duplicates last "+
			"--columns src,dst,time_s,labels,expire_at_s").Expect(t, 0)
	}
	const all = ",label=l,expire_at=ends"
	want := map[string]map[string]string{}
	for edgeType, columns := range map[string]string{"react": all, "rate": all, "view": ",label=l"} {
		progress := filepath.Join(t.TempDir(), "p")
		clitest.MustRun(t, args("import", edgeType, columns, "--progress-file", progress, "--skip-expired")...)
		n.Await("edge count note:1 "+edgeType+" --in --linearizable", `\b3\n`)
		want[edgeType] = liveEdges(n, edgeType)
		verifyJSON(t, 0, args("verify", edgeType, columns)...)
		if v := verifyJSON(t, 0, args("verify", edgeType, columns, "--full")...); v.Resolved != 0 {
			t.Errorf("%s: got %+v, want no suspects", edgeType, v)
		}
	}

	overwrite("react", fmt.Sprintf("1;1;%[1]d;[\"b\",\"c\"];\n2;1;%[1]d;[\"a\"];\n", now-100))
	if v := repair(0, "react", all); v.Repaired != 2 || !maps.Equal(liveEdges(n, "react"), want["react"]) {
		t.Errorf("got %+v and %v, want %v", v, liveEdges(n, "react"), want["react"])
	}

	// A repair of the time keeps the labels and an explicit expiry, and moves a default expiry.
	overwrite("view", fmt.Sprintf("1;1;%[1]d;[\"a\"];\n2;1;%[1]d;[\"z\"];%d\n", now, farExpiry))
	want["view"]["user:2 note:1"] = fmt.Sprintf(`%d ["z"] %d`, (now-100)*1e6, int64(farExpiry*1e6))
	if v := repair(0, "view", ""); v.Repaired != 2 || !maps.Equal(liveEdges(n, "view"), want["view"]) {
		t.Errorf("got %+v and %v, want %v", v, liveEdges(n, "view"), want["view"])
	}

	// The repair deletes an old extra edge and applies a newer row, but loses against a newer write and a delete.
	overwrite("rate", fmt.Sprintf("9;1;1000000000;;\n1;1;%d;;\n", now))
	n.Want("edge delete user:4 rate note:1", "")
	s.exec("root", "shop", "UPDATE marks SET l = 'c', at = at + 50 WHERE id = 3")
	if v := repair(clitest.ExitFaults, "rate", all); v.Repaired != 2 || v.Lost != 2 || v.DifferenceCount != 2 {
		t.Errorf("got %+v, want 2 repairs that take effect and 2 that lose", v)
	}
}

func TestRedisPatternsWithLabels(t *testing.T) {
	t.Parallel()
	s, n := clitest.StartRedis(t), startLabelNode(t)
	s.Run("SADD hearts:1 5 6", "SADD fires:1 5")
	run := func(command string, more ...string) clitest.Result {
		patterns := []string{"hearts:{note}=user:react:note:heart", "fires:{note}=user:react:note::fire:"}
		return clitest.Run(redisArgs(t, command, s, n.Info().GRPCAddr, settings{"set": patterns}, more...)...)
	}
	run("import").Expect(t, 0)
	want := map[string]string{"user:5 note:1": `86400000000 [":fire:","heart"]`, "user:6 note:1": `86400000000 ["heart"]`}
	if got := liveEdges(n, "react"); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	run("verify", "--full").Expect(t, 0)
}

func TestUnmappedColumnMayNeedLabel(t *testing.T) {
	t.Parallel()
	n, file := startLabelNode(t), clitest.WriteTempFile(t, "src,dst,stars\n1,2,5\n1,3,4\n1,4,5\n")
	n.RunOn("first", "import edges "+file).Expect(t, clitest.ExitFailed, `column "stars"`, "a filter or a label")
	if r := n.RunOn("first", "import edges --label a "+file); r.Code == 0 || strings.Contains(r.Stderr, "label=") {
		t.Errorf("with --label: exit code %d\n%s", r.Code, r.Stderr)
	}
}
