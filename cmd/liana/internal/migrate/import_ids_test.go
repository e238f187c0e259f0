package migrate_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/server/testenv/freeport"
)

const mixedIDSchema = `
vertices:
  - {name: user, ids: string, metrics: [{name: visits}]}
  - {name: note}
  - {name: comment, ids: string}
  - {name: video}
edges:
  - {name: like, from: user, to: [note, comment, video]}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: follow, from: user, to: user, max_out_degree: 2}
`

// startWithMixedIDs returns a server and an --addr value in which it follows an unreachable node.
func startWithMixedIDs(t *testing.T) (clitest.Endpoint, string) {
	t.Helper()
	s := clitest.StartNode(t, mixedIDSchema)
	return s, freeport.Addr() + "," + s.Addr
}

func TestImportAndExportPreserveIDs(t *testing.T) {
	t.Parallel()
	s, addr := startWithMixedIDs(t)
	importText := func(addr, text, flags string) clitest.Result {
		return clitest.Run(append([]string{"import", "edges", clitest.WriteTempFile(t, text), "--addr", addr,
			"--from", "user"}, strings.Fields(flags)...)...)
	}
	var file strings.Builder
	var want []string
	for _, id := range []string{
		"0", "7", "007", "-7", " 7", "7 ", "user:7", "note:7", "a,\"b\"\r\n\x00", strings.Repeat("é", 128),
	} {
		quoted := `"` + strings.ReplaceAll(id, `"`, `""`) + `"`
		fmt.Fprintf(&file, "%[1]s,%[1]s,comment\n%[1]s,0,note\n%[1]s,000,note\n%[1]s,0,video\n", quoted)
		want = append(want, id+"|comment|"+id, id+"|note|0", id+"|video|0")
	}
	slices.Sort(want)
	file.WriteString(",1,note\na,x,note\na,1,user\n\xff,1,note\n" + strings.Repeat("x", 257) + ",1,note\n")
	importText(addr, file.String(),
		"--edge-type like --to note,comment,video --columns src,dst,dst_type --policy skip --id-wrapper none "+
			"--encoding utf-8").
		Expect(t, clitest.ExitPartial, "is empty", "not an unsigned", `"user" is not listed in --to`, "not valid UTF-8",
			"the limit is 256")

	copied, _ := startWithMixedIDs(t)
	exported, flags := s.Run("export edges"), "--edge-type like --header --columns "+export.EdgeColumns
	importText(copied.Addr, exported, flags+" --to comment --policy skip").Expect(t, clitest.ExitPartial,
		`"note" is not listed`)
	importText(copied.Addr, exported, flags+" --to video,comment,note").Expect(t, 0)
	name := filepath.Join(t.TempDir(), "edges")
	copied.Run("export edges --file-format parquet --file " + name)
	edges, err := parquet.ReadFile[export.ParquetEdge](name)
	var got []string
	for _, e := range edges {
		got = append(got, e.SrcID+"|"+e.DstType+"|"+e.DstID)
	}
	slices.Sort(got)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v\nwant %q", got, err, want)
	}
	wantOutput(t, 0, `user:" 7" like note:0`, "watch", "--start=snapshot", "--until-caught-up", "--vertex", "note:00",
		"--addr", addr)

	importText(addr, "a,b\na,c\na,b\na,d\nb,a\n", "--edge-type follow --to user --header=false").
		Expect(t, clitest.ExitFailed,
			"bad row", "later rows", "line 4:", "max_out_degree")
	wantOutput(t, 0, "yes", "edge", "has", "user:b", "follow", "user:a", "--linearizable", "--addr", addr)
	importText(copied.Addr, s.Run("export edges"), flags+" --to video,comment,note").
		Expect(t, clitest.ExitFailed, "nothing was written", `got "follow"`, "omit --edge-type")
}

func TestVerifyWithStringIDsAndDestinationTypes(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"mysql", "postgres", "redis"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			likeSource, friendSource := startMixedIDSource(t, scheme)
			likes, friends := likeSource.file(t), friendSource.file(t)
			s, addr := startWithMixedIDs(t)
			run := func(code int, want, command, source string) {
				t.Helper()
				wantOutput(t, code, want, strings.Fields(command+" "+source+" --addr "+addr)...)
			}
			repair := " --full --repair --save-dir " + t.TempDir()
			s.Run("edge add user:bob like video:7") // The source has no videos.
			for _, source := range []string{likes, friends} {
				run(0, "existing 0 + rejected 0", "migrate import",
					source+" --batch 2 --progress-file "+filepath.Join(t.TempDir(), "progress"))
				run(0, "no differences\n", "migrate verify", source)
				run(0, "no differences\n", "migrate verify", source+repair)
			}
			run(0, "6 source edges with 6 Liana edges", "migrate verify", likes+" --full")
			before := s.SortedEdges()
			s.Run("edge delete user:bob like comment:007")
			s.Run("edge add user:BOB like note:7")
			s.Run("edge add user:Bob like comment:0")
			s.Run("edge add user:no-uuid friend user:no-number")
			run(0, "3 repaired", "migrate verify", likes+repair)
			run(0, "1 repaired", "migrate verify", friends+repair)
			if scheme != "redis" { // A mistyped dst_type value must not make edges look like extras.
				mistyped := likeSource.with(settings{"to": "note=note,comment=Comment"})
				run(clitest.ExitNotChecked, "", "migrate verify", mistyped.file(t)+repair)
			} else {
				run(0, "5", "counter get", "user:did:x visits")
			}
			if after := s.SortedEdges(); after != before || !strings.Contains(after, "video:7") {
				t.Errorf("got edges:\n%s\nwant:\n%s", after, before)
			}
		})
	}
}

// startMixedIDSource starts a source and returns the keys that select its likes and its friends.
func startMixedIDSource(t *testing.T, scheme string) (likes, friends settings) {
	var redis []string
	sql := []string{
		"CREATE TABLE likes (id INT PRIMARY KEY, who VARCHAR(20), kind VARCHAR(9), what TEXT, " +
			"t INT DEFAULT 1400000000)",
		"CREATE TABLE friends (a UUID, b BIGINT, PRIMARY KEY (a, b))",
	}
	for i, r := range [][3]string{{"bob", "Note", "7"}, {"Bob", "Note", "0"}, {"did:x", "Note", "7"},
		{"bob", "Comment", "7"}, {"bob", "Comment", "007"}, {"0", "Comment", "note:7"}} {
		uuid := fmt.Sprintf("123e4567-e89b-42d3-a456-42661417400%d", i/2)
		sql = append(sql, fmt.Sprintf("INSERT INTO likes (id, who, kind, what) VALUES (%d, '%s', '%s', '%s')",
			i-3, r[0], r[1], r[2]),
			fmt.Sprintf("INSERT INTO friends VALUES ('%s', %d)", uuid, -i))
		prefix := map[string]string{"Note": "likes:", "Comment": "likes:c:"}[r[1]]
		redis = append(redis, "SADD "+prefix+r[0]+" "+r[2], fmt.Sprintf("SADD friends:%s %d", uuid, -i))
	}
	if scheme == "redis" {
		s := clitest.StartRedis(t)
		s.Run(append(redis, "SET visits:did:x 5")...)
		source := settings{"urls": "redis://" + s.Addr}
		likes = source.with(settings{
			"set":     []string{"likes:{user}=user:like:note", "likes:c:{user}=user:like:comment"},
			"counter": "visits:{user}=user:visits",
		})
		return likes, source.with(settings{"set": "friends:{src}=user:friend:user"})
	}
	s := databases[scheme](t)
	s.exec("root", "shop", sql...)
	source := settings{"urls": s.url(s.account(), "shop"), "from": "user", "exact_ids": true}
	likes = source.with(settings{
		"table":     "likes",
		"edge_type": "like",
		"to":        "note=Note,comment=Comment",
		"columns":   "src=who,dst_type=kind,dst=what,time_s=t",
	})
	return likes, source.with(settings{"table": "friends", "edge_type": "friend", "to": "user",
		"columns": "src=a,dst=b"})
}
