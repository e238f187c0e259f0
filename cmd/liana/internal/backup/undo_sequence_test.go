package backup_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/lianadb/liana/cmd/liana/internal/backup/undo"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

// An undoSite is a node in this process with a backup location, but without a running backup service.
type undoSite struct {
	*clitest.Node
	location string
	key      string // the flag that selects the operator's API key, if there is one
}

// startUndoSite uses the default schema if schema is empty.
func startUndoSite(t *testing.T, schema string) *undoSite {
	n := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Shards = 4
		if schema != "" {
			c.Schema = clitest.WriteTempFile(t, schema)
		}
	})
	return &undoSite{Node: n, location: t.TempDir()}
}

// addKeys turns on authentication, and returns the flags for the keys "script" and "privacy".
func (s *undoSite) addKeys() map[string]string {
	_, s.key = s.CreateKey("ops --role admin")
	flags := map[string]string{}
	for _, name := range []string{"script", "privacy"} {
		_, flags[name] = s.CreateKey(name + " --role admin" + s.key)
	}
	return flags
}

// attempt runs a command, in which LOCATION stands for the backup location.
func (s *undoSite) attempt(format string, args ...any) clitest.Result {
	line := strings.ReplaceAll(fmt.Sprintf(format, args...), "LOCATION", s.location)
	return clitest.Run(strings.Fields("--addr " + s.Info().GRPCAddr + s.key + " " + line)...)
}

func (s *undoSite) do(format string, args ...any) string {
	s.T.Helper()
	r := s.attempt(format, args...)
	if r.Code != 0 {
		s.T.Fatalf("liana %s: exit code %d: %s", fmt.Sprintf(format, args...), r.Code, r.Stderr)
	}
	return r.Stdout
}

// pause returns a time that separates the operations before it from those after it on every clock.
func (s *undoSite) pause() int64 {
	time.Sleep(3 * time.Millisecond)
	defer time.Sleep(3 * time.Millisecond)
	return time.Now().UnixMicro()
}

// data returns the property n of each edge, and the value of each counter.
func (s *undoSite) data() map[string]string {
	s.T.Helper()
	data := map[string]string{}
	name := func(v *lianav1.Vertex) string { return v.GetType() + ":" + v.GetId() }

	for line := range strings.Lines(s.do("export edges --file-format jsonl --hidden omit")) {
		e := new(lianav1.Edge)
		if err := protojson.Unmarshal([]byte(line), e); err != nil {
			s.T.Fatal(err)
		}
		data[edgeName(name(e.Src), e.Type, name(e.Dst))] = e.Properties["n"]
	}
	for line := range strings.Lines(s.do("export counters --file-format jsonl")) {
		c := new(lianav1.ExportedCounter)
		if err := protojson.Unmarshal([]byte(line), c); err != nil {
			s.T.Fatal(err)
		}
		data[name(c.Vertex)+" "+c.Metric] = fmt.Sprint(c.Value)
	}
	return data
}

func edgeName(src, edgeType, dst string) string {
	key := modelKey(src, edgeType, dst)
	return key.Src + " " + key.Type + " " + key.Dst
}

func (s *undoSite) wantData(want map[string]string) {
	s.T.Helper()
	got := s.data()
	all := maps.Clone(got)
	maps.Copy(all, want)

	for _, name := range slices.Sorted(maps.Keys(all)) {
		gotValue, exists := got[name]
		wantValue, wanted := want[name]
		if exists != wanted || gotValue != wantValue {
			s.T.Errorf("%s: got %q (%t), want %q (%t)", name, gotValue, exists, wantValue, wanted)
		}
	}
	if s.T.Failed() {
		s.T.FailNow()
	}
}

// The vertex type has no metrics, so its string IDs are found through its edges.
const stringFollowSchema = "vertices: [{name: user, ids: string}]\nedges: [{name: follow, from: user, to: user}]"

// followEachOther makes the users u0 to u6 follow each other, and returns the 42 edges.
func (s *undoSite) followEachOther() map[string]string {
	for a := range 7 {
		for b := range 7 {
			if a != b {
				s.do("edge add user:u%d follow user:u%d --prop n=%[1]d%[2]d", a, b)
			}
		}
	}
	return s.data()
}

func TestSeparateUndosRecoverSharedEdges(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, stringFollowSchema)
	want := s.followEachOther()

	for _, order := range [][]int{{0, 1, 2, 3, 4}, {4, 3, 2, 1, 0}, {2, 0, 4, 1, 3}} {
		for user := range 5 {
			s.do("backup create LOCATION") // The newest backup before a job lacks what earlier ones deleted.
			s.do("vertex delete user:u%d --wait", user)
		}
		for _, user := range order {
			s.do("undo vertex LOCATION user:u%d --yes", user)
		}
		s.wantData(want)
	}
}

func TestUndoSelectsByListPeriodAndKey(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, stringFollowSchema)
	keys := s.addKeys()
	want := s.followEachOther()
	s.do("backup create LOCATION")

	after := s.pause()
	for user, key := range []string{"script", "script", "privacy", "script", "script"} {
		s.do("vertex delete user:u%d --wait%s", user, keys[key])
	}
	s.do("vertex delete user:u0 --wait%s", keys["privacy"]) // The script has left nothing to erase.
	s.do("vertex delete user:u5%s", keys["script"])         // The undo waits for this job.

	s.attempt("undo vertex LOCATION --after %d --yes", after).
		Expect(t, clitest.ExitFailed, "several API keys", "privacy (")
	s.attempt("undo vertex LOCATION --after %d --yes --by-key script --by-key scrip", after).
		Expect(t, clitest.ExitFailed, `"scrip" started none`)

	s.attempt("undo vertex LOCATION --after %d --by-key script --yes", after).
		Expect(t, 0, "the deletion of user:u0 at")
	maps.DeleteFunc(want, func(name, _ string) bool {
		return strings.Contains(name, "u0") || strings.Contains(name, "u2")
	})
	s.wantData(want)

	s.do("vertex delete user:u5 --wait")
	s.do("vertex delete user:u6 --wait")
	s.do("undo vertex LOCATION --yes --vertices-file %s", clitest.WriteTempFile(t, "user:u5\r\n\nuser:u6"))
	s.wantData(want)
}

func TestUndoKnowsErasuresAfterTheArchive(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	for user := range 3 {
		s.do("edge add user:%d like note:7", user)
	}
	s.do("backup create LOCATION")
	s.do("vertex delete note:7 --wait")
	s.do("backup run LOCATION --once")
	s.do("vertex delete user:1 --wait")

	s.do("undo vertex LOCATION note:7 --yes")
	s.wantData(map[string]string{"user:0 like note:7": "", "user:2 like note:7": ""})
}

// restart starts the node again with another rate of jobs.
func (s *undoSite) restart(jobEdgesPerSecond int) {
	if err := s.Close(); err != nil {
		s.T.Fatal(err)
	}
	s.Node = clitest.StartNodeWith(s.T, func(c *node.Config) {
		*c = s.Config
		c.Storage.JobEdgesPerSecond = jobEdgesPerSecond
	})
}

func TestUndoKnowsRequestsDuringJobs(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, strings.Replace(stringFollowSchema, "string}", "string, metrics: [{name: visits}]}", 1))
	keys := s.addKeys()
	s.followEachOther()
	for user := range 5 {
		s.do("counter set user:u%d visits 100", user)
		for other := range 40 { // At one edge per second, these keep the user's job running.
			s.do("edge add user:u%d follow user:x%d", user, other)
		}
	}
	bound := s.pause()
	s.do("edge add user:u4 follow user:late --time %d", bound)
	want := s.data()

	s.restart(1)
	s.do("vertex delete user:u0%s", keys["privacy"])
	s.do("edge clear user:u1 follow%s", keys["privacy"])
	s.do("backup create LOCATION")
	after := s.pause()

	t.Log("mistakes join and replace real jobs that started before the backup")
	s.do("vertex delete user:u0%s", keys["script"])
	s.attempt("counter incr user:u0 visits 5").Expect(t, clitest.ExitFailed, "VERTEX_DELETING")
	s.do("vertex delete user:u1%s", keys["script"])

	t.Log("real requests join mistakes")
	s.do("vertex delete user:u2%s", keys["script"])
	s.do("vertex delete user:u2%s", keys["privacy"])
	s.do("edge clear user:u4 follow%s", keys["script"])
	s.do("edge clear user:u4 follow --until %d%s", bound, keys["privacy"])

	t.Log("a mistake is sent twice")
	s.do("vertex delete user:u3%s", keys["script"])
	s.attempt("counter incr user:u3 visits 5").Expect(t, clitest.ExitFailed, "VERTEX_DELETING")
	s.do("vertex delete user:u3%s", keys["script"])

	s.restart(node.DefaultConfig().Storage.JobEdgesPerSecond)
	s.attempt("undo vertex LOCATION user:u0 --after %d --by-key privacy --yes", after).
		Expect(t, clitest.ExitFailed, "found no deletion")
	s.attempt("undo vertex LOCATION user:u2 --yes").
		Expect(t, clitest.ExitFailed, "another at", "by privacy", "--by-key")
	s.attempt("undo vertex LOCATION --after %d --by-key script --yes", after).
		Expect(t, 0, "the deletion of user:u0 at", "the deletion of user:u2 at")
	s.do("undo clear LOCATION follow --after %d --by-key script --yes", after)

	gone := regexp.MustCompile(`u0|u2|^user:u1 follow|^user:u4 follow user:[ux]`)
	maps.DeleteFunc(want, func(name, _ string) bool { return gone.MatchString(name) })
	s.wantData(want)
}

// The new vertex type has never had the erased string ID, and the request has no writer that would create it.
func TestUndoOfDropKnowsErasureOfUnknownID(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, stringFollowSchema)
	for _, user := range []string{"a", "b", "c"} {
		s.do("edge add user:%s follow user:star", user)
	}
	s.do("backup create LOCATION")
	const withoutUsers = "vertices: [{name: note}]\nedges: [{name: cites, from: note, to: note}]"
	s.do("schema put --yes %s", clitest.WriteTempFile(t, withoutUsers))
	s.do("schema put --yes %s", clitest.WriteTempFile(t, stringFollowSchema))

	client := lianav1.NewGraphClient(clitest.DialNode(t, s.Info().GRPCAddr))
	erase := &lianav1.DeleteVertexRequest{Vertex: &lianav1.Vertex{Type: "user", Id: "a"}}
	if _, err := client.DeleteVertex(t.Context(), erase); err != nil {
		t.Fatal(err)
	}
	empty := &lianav1.ClearEdgesRequest{Vertex: &lianav1.Vertex{Type: "user", Id: "b"}, Type: "follow"}
	if _, err := client.ClearEdges(t.Context(), empty); err != nil {
		t.Fatal(err)
	}

	s.do("undo drop LOCATION user --yes")
	s.wantData(map[string]string{"user:c follow user:star": ""})
}

func TestUndoTriesOlderBackup(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, undoSchema)
	blocks := func() []string {
		names, _ := filepath.Glob(filepath.Join(s.location, "blocks", "*", "*"))
		return names
	}
	truncate := func(names ...string) {
		for _, name := range names {
			if err := os.Truncate(name, 1); err != nil {
				t.Fatal(err)
			}
		}
	}

	s.do("edge add user:a like note:7 --prop n=1")
	s.do("backup create LOCATION")
	older := blocks()
	s.do("edge add user:b like note:7 --prop n=2")
	s.do("edge add user:a friend user:b --prop n=3")
	s.do("backup create LOCATION")
	newer := slices.DeleteFunc(blocks(), func(name string) bool { return slices.Contains(older, name) })

	want := s.data()
	s.do("vertex delete note:7 --wait")
	s.do("schema put --yes %s",
		clitest.WriteTempFile(t, regexp.MustCompile(".*friend.*").ReplaceAllString(undoSchema, "")))

	truncate(newer...)
	s.attempt("undo vertex LOCATION note:7 --yes").Expect(t, 0, "trying the other backups")
	s.attempt("undo drop LOCATION friend --yes").Expect(t, 0, "trying the other backups")
	s.wantData(want)

	truncate(older...)
	s.attempt("undo vertex LOCATION note:7 --yes").Expect(t, clitest.ExitFailed, "no intact backup")
}

func TestUndoReportsErasureBetweenDecisionAndWrite(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	s.do("edge add user:1 like note:7")
	s.do("edge add user:2 like note:7")
	s.do("counter set note:8 views 3")
	s.do("backup create LOCATION")

	for note, erased := range map[string]string{"7": "user:1", "8": "note:8"} {
		s.do("vertex delete note:%s --wait", note)
		target := &undo.Target{Vertices: []*lianav1.Vertex{{Type: "note", Id: note}}}
		out, err := undoWithRace(t, s.Info().GRPCAddr, s.location, target, func() {
			s.attempt("vertex delete %s --wait", erased).Expect(t, 0)
		})

		advice := regexp.MustCompile("remove it with `liana (.*)`").FindStringSubmatch(out)
		if err == nil || advice == nil {
			t.Fatalf("got the error %v, want one with advice:\n%s", err, out)
		}
		s.do("%s", advice[1])
	}
	s.wantData(map[string]string{"user:2 like note:7": ""})
}

// With conflicts.by_time, a recovered edge gets a new time. A later clear with a lower bound has not covered the
// old time, so its period must not defeat the new one.
func TestUndoAvoidsLaterClearedPeriods(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "vertices: [{name: user}]\n"+
		"edges: [{name: follow, from: user, to: user, conflicts: {by_time: 7d}}]")
	for user := 2; user <= 4; user++ {
		s.do("edge add user:1 follow user:%d --time -3h --prop n=%[1]d", user)
	}
	s.do("edge add user:5 follow user:1 --time -3h --prop n=5")
	want := s.data()
	s.do("backup create LOCATION")

	s.do("vertex delete user:1 --wait")
	s.do("edge clear user:2 follow --in --since -1h --wait")
	s.do("edge clear user:3 follow --in --since -1h --until +2m --wait")
	s.do("edge clear user:5 follow --since -1h --wait")
	s.do("undo vertex LOCATION user:1 --yes")

	// This job ends only after the deletes that the shard of user:2 has requested.
	s.do("edge clear user:2 follow --wait")
	s.wantData(want)
}

// A clear without a bound also deletes edges whose time is in the future, but not those that are added later.
func TestUndoKnowsThatClearDeletesFutureEdges(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	future := time.Now().Add(4 * time.Minute).UnixMicro()
	s.do("edge add user:1 like note:7 --time %d", future)
	s.do("edge clear user:2 like --wait")
	s.do("edge add user:2 like note:7 --time %d", future)
	want := s.data()
	s.do("backup create LOCATION")

	after := s.pause()
	s.do("vertex delete note:7 --wait")
	s.do("edge clear user:1 like --wait")
	s.do("undo vertex LOCATION note:7 --after %d --yes", after)

	delete(want, "user:1 like note:7")
	s.wantData(want)
}

func TestUndoOfRepeatedDeletions(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	s.do("edge add user:1 like note:7")
	s.do("counter set note:7 views 100")
	want := s.data()
	s.do("backup create LOCATION")

	t.Log("the deletion is sent twice, with a backup in between")
	s.do("vertex delete note:7 --wait")
	first := s.pause()
	s.do("backup create LOCATION")
	s.do("vertex delete note:7 --wait")
	s.do("undo vertex LOCATION note:7 --yes")
	s.wantData(want)
	s.Want("counter get note:7 views", "100")

	t.Log("a further deletion removes the receipts of that undo")
	s.do("vertex delete note:7 --wait")
	s.attempt("undo vertex LOCATION note:7 --yes --through %d", first).Expect(t, clitest.ExitFailed, "other jobs")
	s.do("undo vertex LOCATION note:7 --yes")
	s.do("undo vertex LOCATION note:7 --yes --through %d", first)
	s.wantData(want)

	t.Log("both deletions find data, so the user must choose")
	s.do("vertex delete note:7 --wait")
	s.do("counter incr note:7 views 5")
	s.do("vertex delete note:7 --wait")
	refusal := s.attempt("undo vertex LOCATION note:7 --yes")
	advice := regexp.MustCompile(`add (--after \S+) to undo both, or (--after \S+)`).FindStringSubmatch(refusal.Stderr)
	if refusal.Code != clitest.ExitFailed || advice == nil {
		t.Fatalf("got %+v, want a refusal with advice", refusal)
	}
	s.do("undo vertex LOCATION note:7 --yes %s", advice[2])
	s.wantData(map[string]string{"note:7 views": "5"})
	s.do("undo vertex LOCATION note:7 --yes %s", advice[1])
	want["note:7 views"] = "105"
	s.wantData(want)

	s.do("vertex delete note:8 --wait")
	s.attempt("undo vertex LOCATION note:8 --yes").Expect(t, clitest.ExitFailed, "deleted no edge or counter")
}

func TestUndoOfCounterValues(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	s.do("counter set note:7 views 0")
	s.do("counter set note:8 views -- -3")
	want := s.data()
	s.do("counter set note:9 views 5")
	s.do("backup create LOCATION")
	for note := 7; note <= 9; note++ {
		s.do("vertex delete note:%d --wait", note)
	}

	// This delete would also have removed the lost value.
	s.do("counter incr note:9 views")
	s.do("counter delete note:9 views")

	s.do("undo vertex LOCATION note:7 note:8 note:9 --yes")
	s.wantData(want)
}

// On a slow machine, the data can expire before the deletion, which has the same result.
func TestUndoSkipsExpiredData(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	s.do("edge add user:1 like note:7")
	want := s.data()
	s.do("backup create LOCATION")

	s.do("edge add user:2 like note:7 --expire-at +3s")
	expired := time.Now().Add(3 * time.Second)
	s.do("vertex delete note:7 --wait")
	time.Sleep(time.Until(expired))

	s.do("undo vertex LOCATION note:7 --yes")
	s.wantData(want)
}

func TestUndoOfDeletesKeepsSecondDelete(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	s.do("edge add user:1 like note:7 --prop n=1")
	want := s.data()
	s.do("edge add user:2 like note:7")
	s.do("backup create LOCATION")

	after := s.pause()
	s.do("edge delete user:1 like note:7")
	s.do("edge delete user:2 like note:7")
	s.do("edge add user:2 like note:7")
	s.do("edge delete user:2 like note:7")

	s.do("undo deletes LOCATION like --after %d --through %d --yes", after, s.pause())
	s.wantData(want)
}

const followByTimeSchema = "vertices: [{name: user}]\n" +
	"edges: [{name: follow, from: user, to: user, conflicts: {by_time: 7d}}]"

func TestUndoRecoversEdgesOfHiddenNeighborAsHidden(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, followByTimeSchema)
	s.do("backup create LOCATION")
	s.do("vertex hide user:2 --wait")
	s.do("edge add user:1 follow user:2 --prop n=12")
	s.do("edge add user:2 follow user:1 --prop n=21")
	s.do("vertex delete user:1 --wait --yes")

	s.do("undo vertex LOCATION user:1 --yes")
	s.wantData(map[string]string{})

	s.do("vertex unhide user:2 --wait")
	s.wantData(map[string]string{"user:1 follow user:2": "12", "user:2 follow user:1": "21"})
	s.do("check")
}

// An add that is stored as hidden ends the loss of an edge, as a visible one does.
func TestUndoOfDeletesKeepsSecondDeleteAfterHiddenAdd(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, followByTimeSchema)
	s.do("edge add user:1 follow user:7 --prop n=1")
	want := s.data()
	s.do("edge add user:2 follow user:7")
	s.do("backup create LOCATION")

	after := s.pause()
	s.do("edge delete user:1 follow user:7")
	s.do("edge delete user:2 follow user:7")
	s.do("vertex hide user:2 --wait")
	s.do("edge add user:2 follow user:7")
	s.do("vertex unhide user:2 --wait")
	s.do("edge delete user:2 follow user:7")

	s.do("undo deletes LOCATION follow --after %d --through %d --yes", after, s.pause())
	s.wantData(want)
}

func TestUndoOfRepeatedDropsRecoversOnce(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, undoSchema)
	s.do("counter set note:7 views 100")
	s.do("edge add user:a like note:7")
	want := s.data()
	s.do("backup create LOCATION")
	drop := "schema put --yes " + clitest.WriteTempFile(t, strings.Replace(undoSchema, ", metrics: [{name: views}]", "",
		1))

	s.do("%s", drop)
	first := s.pause()
	s.do("undo drop LOCATION note.views --yes")
	s.do("vertex delete note:7 --wait")
	s.do("undo vertex LOCATION note:7 --yes")
	s.do("undo drop LOCATION note.views --yes")
	s.wantData(want)

	s.do("%s", drop)
	s.do("undo drop LOCATION note.views --yes")
	s.attempt("undo drop LOCATION note.views --yes --through %d", first).Expect(t, clitest.ExitFailed, "dropped again")
	s.wantData(want)
}

// A type with conflicts remembers a delete that finds no edge, even if a later job has a later tombstone.
func TestUndoKeepsDeleteBetweenTwoMistakes(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, undoSchema)
	s.do("edge add user:a follow user:b")
	s.do("edge add user:b follow user:a")
	s.do("backup create LOCATION")
	s.do("vertex delete user:a --wait")
	s.do("edge delete user:a follow user:b")
	s.do("vertex delete user:b --wait")

	s.do("undo vertex LOCATION user:a user:b --yes")
	s.wantData(map[string]string{"user:b follow user:a": ""})
}

func TestUndoReadsOnlyNeededBlocks(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, "")
	req := new(lianav1.MutateEdgesRequest)
	for user := range 3000 { // The properties fill many blocks.
		req.Mutations = append(req.Mutations, &lianav1.Mutation{
			Op:         lianav1.MutationOp_ADD,
			Type:       "like",
			SrcId:      fmt.Sprint(user),
			DstId:      fmt.Sprint(user / 30),
			Properties: map[string]string{"n": fmt.Sprintf("%0900d", user)},
		})
	}
	conn := clitest.DialNode(t, s.Info().GRPCAddr)
	if resp, err := lianav1.NewGraphClient(conn).MutateEdges(t.Context(), req); err != nil || len(resp.Errors) > 0 {
		t.Fatal(err, resp.GetErrors())
	}
	want := s.data()
	s.do("vertex delete note:1 --wait") // The job's end waits until the outboxes are trimmed.
	maps.DeleteFunc(want, func(name, _ string) bool { return strings.HasSuffix(name, " note:1") })
	s.do("backup create LOCATION")
	s.do("vertex delete note:7 --wait")

	blocks, _ := filepath.Glob(filepath.Join(s.location, "blocks", "*", "*"))
	needed := 0
	for _, block := range blocks {
		if err := os.Rename(block, block+".away"); err != nil {
			t.Fatal(err)
		}
		if s.attempt("undo vertex LOCATION note:7 --dry-run").Code == 0 {
			continue
		}

		needed++
		if err := os.Rename(block+".away", block); err != nil {
			t.Fatal(err)
		}
	}

	// Each of the four shards has an index block and a block with its metadata. The likers are in most other blocks.
	if needed > 12 || len(blocks) < 20 {
		t.Errorf("the undo needs %d of %d blocks, want at most 12 of at least 20", needed, len(blocks))
	}
	s.do("undo vertex LOCATION note:7 --yes")
	s.wantData(want)
}

// An operation is a write or a job in an undoWorld.
type operation struct {
	apply func(data map[string]string)

	// These fields describe a job. selector holds the arguments of its undo, except for the period and key.
	selector, key  string
	after, through int64
	undone         bool
	unreachable    bool // no backup has a complete history from before the job
}

// An undoWorld predicts the data by applying all operations again, without the jobs that have been undone.
type undoWorld struct {
	*undoSite
	rng        *rand.Rand
	keys       map[string]string
	operations []*operation
	hasBackup  bool // since the last gap
}

func (w *undoWorld) expected() map[string]string {
	data := map[string]string{}
	for _, op := range w.operations {
		if !op.undone {
			op.apply(data)
		}
	}
	return data
}

func (w *undoWorld) user() string { return fmt.Sprint("user:u", w.rng.IntN(6)) }

func (w *undoWorld) edgeType() string { return []string{"like", "friend", "follow"}[w.rng.IntN(3)] }

func (w *undoWorld) record(command string, op *operation) {
	w.T.Log(command)
	w.do("%s", command)
	w.operations = append(w.operations, op)
}

func (w *undoWorld) write() {
	src, dst := w.user(), w.user()
	n := len(w.operations)
	if src == dst {
		w.record(fmt.Sprintf("counter incr %s visits %d", src, n+1), &operation{apply: func(data map[string]string) {
			var old int
			_, _ = fmt.Sscan(data[src+" visits"], &old) // A missing counter is 0.
			data[src+" visits"] = fmt.Sprint(old + n + 1)
		}})
		return
	}

	edge := edgeName(src, w.edgeType(), dst)
	verb := "add"
	if _, exists := w.expected()[edge]; exists {
		verb = "update"
	}
	if verb == "update" && w.rng.IntN(2) == 0 {
		w.record("edge delete "+edge, &operation{apply: func(data map[string]string) { delete(data, edge) }})
		return
	}
	if verb == "update" && strings.Contains(edge, " follow ") {
		verb = "add --upsert" // A type that resolves conflicts by time has no partial updates.
	}
	w.record(fmt.Sprintf("edge %s %s --prop n=%d", verb, edge, n),
		&operation{apply: func(data map[string]string) { data[edge] = fmt.Sprint(n) }})
}

// runJob deletes a user or clears a list, as a mistake of the script or as a real erasure.
func (w *undoWorld) runJob() {
	user := w.user()
	op := &operation{
		selector:    "vertex LOCATION --unhide",
		key:         []string{"script", "script", "script", "privacy"}[w.rng.IntN(4)],
		unreachable: !w.hasBackup,
	}
	command := "vertex delete " + user
	deletes := func(words []string) bool { return slices.Contains(words, user) }

	switch w.rng.IntN(6) {
	case 0:
		w.do("vertex hide %s --wait", user)
	case 1, 2:
		edgeType, end := w.edgeType(), 2*w.rng.IntN(2)
		list := edgeType
		if end == 2 && edgeType != "friend" {
			list += " --in"
		}
		op.selector = "clear LOCATION " + list
		command = "edge clear " + user + " " + list
		deletes = func(words []string) bool {
			if edgeType == "friend" {
				return words[1] == edgeType && slices.Contains(words, user)
			}
			return words[1] == edgeType && words[end] == user
		}
	}

	op.apply = func(data map[string]string) {
		maps.DeleteFunc(data, func(name, _ string) bool { return deletes(strings.Fields(name)) })
	}
	op.after = w.pause()
	w.record(command+" --wait"+w.keys[op.key], op)
	op.through = w.pause()
}

// undo undoes the script's jobs of one kind in a random period. They may have been undone before.
func (w *undoWorld) undo() {
	jobs := slices.DeleteFunc(slices.Clone(w.operations), func(op *operation) bool { return op.key != "script" })
	if len(jobs) == 0 {
		return
	}
	first := len(jobs) - 1 - w.rng.IntN(min(len(jobs), 6))
	jobs = jobs[first : first+1+w.rng.IntN(min(len(jobs)-first, 3))]

	defer w.damageSegment()()

	command := fmt.Sprintf("undo %s --after %d --through %d --by-key script --yes",
		jobs[0].selector, jobs[0].after, jobs[len(jobs)-1].through)
	r := w.attempt("%s", command)
	w.T.Logf("%s: exit code %d\n%s%s", command, r.Code, r.Stdout, r.Stderr)

	before := w.expected()
	if jobs[0].unreachable {
		r.Expect(w.T, clitest.ExitFailed, "gap")
		w.wantData(before)
		return
	}

	for _, op := range jobs {
		op.undone = op.undone || op.selector == jobs[0].selector
	}
	want := w.expected()
	if r.Code != 0 && (!maps.Equal(before, want) || !strings.Contains(r.Stderr, "nothing was recovered, because")) {
		w.T.Fatal("the undo failed")
	}
	w.wantData(want)
}

// damageSegment may remove or truncate a segment of the archive, whose changes the cluster still has.
func (w *undoWorld) damageSegment() (repair func()) {
	segments, _ := filepath.Glob(filepath.Join(w.location, "changes", "*", "*"))
	if len(segments) == 0 || w.rng.IntN(2) == 0 {
		return func() {}
	}

	segment := segments[w.rng.IntN(len(segments))]
	away := filepath.Join(w.T.TempDir(), "segment")
	err := os.Rename(segment, away)
	if err == nil && w.rng.IntN(2) == 0 {
		err = os.WriteFile(segment, nil, 0o600)
	}
	if err != nil {
		w.T.Fatal(err)
	}

	return func() {
		if err := os.Rename(away, segment); err != nil {
			w.T.Error(err)
		}
	}
}

// leaveGap runs a bulk load, which no history can cross.
func (w *undoWorld) leaveGap() {
	w.hasBackup = false
	for _, op := range w.operations {
		op.unreachable = true
	}

	command := "import edges --mode bulk --yes --edge-type loaded --from note --to note --columns src,dst,time_s " +
		clitest.WriteTempFile(w.T, "1,2,1700000000\n")
	w.record(command, &operation{apply: func(data map[string]string) { data["note:1 loaded note:2"] = "" }})
}

func TestUndoSequencesMatchModel(t *testing.T) {
	t.Parallel()
	const schema = undoSchema + "  - {name: loaded, from: note, to: note}\n"
	for seed := range testscale.RaiseForLong[uint64](2, 20) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			w := &undoWorld{undoSite: startUndoSite(t, schema), rng: rand.New(rand.NewPCG(seed, 55)), hasBackup: true}
			w.keys = w.addKeys()
			for range 60 {
				w.write()
			}
			w.do("backup create LOCATION")

			for step := range 150 {
				switch n := w.rng.IntN(99); {
				case step == 110:
					w.leaveGap()
				case n < 60:
					w.write()
				case n < 76:
					w.runJob()
				case n < 93:
					w.undo()
				default:
					command := []string{"backup create LOCATION", "backup run LOCATION --once"}[n%2]
					w.record(command, &operation{apply: func(map[string]string) {}})
					w.hasBackup = true
				}
			}
			w.wantData(w.expected())
			w.Await("check"+w.key, "clean")
		})
	}
}

func TestDeletionDefeatsOlderViewsAfterUndoAndRestore(t *testing.T) {
	t.Parallel()
	s := startUndoSite(t, `
vertices: [{name: note, ids: string, metrics: [{name: views, periods: {step: 1d, keep: 7d}}]}]
edges: [{name: link, from: note, to: note}]`)
	view := fmt.Sprint("counter incr note:a views 5 --receipt ann --time ", s.pause())
	const defeated = "the vertex was deleted after that time"

	s.do("%s", view)
	s.do("backup create LOCATION")
	startArchiver(t, s.Info().GRPCAddr, s.location)
	s.do("vertex delete note:a --wait --yes")
	s.Want(view, defeated)

	// The first restore derives the deletion from the archive, and the second finds it in a backup.
	deleted := commitTime(t, clitest.DialNode(t, s.Info().GRPCAddr))
	awaitArchived(t, s.location, deleted)
	later := t.TempDir()
	s.do("backup create %s", later)
	for _, source := range []string{s.location + " --to-time " + cli.FormatTime(deleted), later} {
		restored := clitest.StartEmptyNode(t, func(c *node.Config) { c.Shards = 4 })
		restored.Want("restore "+source, "")
		restored.Want(view, defeated)
		restored.Want("check", "clean")
	}

	// The undo brings the views back, so a replay must not add them again.
	s.do("undo vertex LOCATION note:a --yes")
	s.Want(view, defeated)
	s.wantData(map[string]string{"note:a views": "5"})
}
