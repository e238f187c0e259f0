package compat

import (
	"encoding/json"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

var generateFlag = flag.String("generate", "", "write the fixture of this `version`, such as 0.2, to testdata")

// fixtures returns the directories of all releases.
func fixtures(t *testing.T) []string {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join("testdata", "*.*"))
	if len(dirs) == 0 {
		t.Fatalf("found no fixtures: %v", err)
	}
	return dirs
}

// If this test fails, users of an earlier release cannot upgrade. Fix the code, and never the fixture.
func TestFixturesStayReadable(t *testing.T) {
	testenv.Integration(t)
	if *generateFlag != "" {
		generate(t, filepath.Join("testdata", *generateFlag))
	}
	dirs := fixtures(t)
	if testscale.Long() { // This keeps the generator working between releases.
		fresh := filepath.Join(t.TempDir(), "fresh")
		generate(t, fresh)
		text, err := os.ReadFile(filepath.Join(dirs[len(dirs)-1], "contents.txt"))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(fresh, "contents.txt"), text, 0o600))
		dirs = append(dirs, fresh)
	}
	for _, dir := range dirs {
		f := fixture{dir: dir}
		text, err := os.ReadFile(filepath.Join(dir, "issued.json"))
		must(t, err)
		must(t, json.Unmarshal(text, &f.issued))
		for name, test := range map[string]func(*testing.T){
			"directory": f.testDirectory, "expiry": f.testExpiry, "backup": f.testBackup, "archive": f.testArchive,
		} {
			t.Run(filepath.Base(dir)+"/"+name, func(t *testing.T) {
				t.Parallel()
				test(t)
			})
		}
	}
}

type fixture struct {
	dir string
	issued
}

func (f fixture) testDirectory(t *testing.T) {
	data, clock, want := unzip(t, filepath.Join(f.dir, "data.zip")), clockFrom(time.Hour), readContents(t, f.dir, 3)
	s := start(t, data, clock)
	s.verify(want)
	s.verifyRankings(want)
	s.verifyTotals(want)
	f.checkTokens(s, want)
	f.checkResumeToken(s, want)
	f.checkKeys(s)
	for number := 1; number <= 3; number++ {
		r := round{s, number}
		r.checkRetries()
		r.checkQuotas()
		r.checkRules(want)
		r.importAdditively()
	}
	s.write(want, 3)
	s.liana("check")
	must(t, s.Close())
	start(t, data, clock).verify(want)
}

// Ten years later, all periods and everything that has an expiry time must be gone, and nothing else.
func (f fixture) testExpiry(t *testing.T) {
	s := start(t, unzip(t, filepath.Join(f.dir, "data.zip")), clockFrom(10*365*24*time.Hour))
	want := readContents(t, f.dir, 3)
	maps.DeleteFunc(want.edges, func(_ string, e *pb.Edge) bool { return e.ExpireAt != 0 })
	maps.DeleteFunc(want.counters, func(_ string, v counterValue) bool { return v.expireAt != 0 })
	for _, values := range want.periods {
		clear(values)
	}
	for number := 1; number <= 3; number++ {
		round{s, number}.importAdditively() // The receipts of imports never expire.
	}
	s.verify(want)
	s.liana("check")
}

func (f fixture) testBackup(t *testing.T) {
	location := unzip(t, filepath.Join(f.dir, "backups.zip"))
	manifests, err := filepath.Glob(filepath.Join(location, "*Z"))
	if err != nil || len(manifests) != 1 {
		t.Fatalf("got the manifests %v, %v; want one", manifests, err)
	}
	args := []string{location, filepath.Base(manifests[0]), "--restore-erased"}
	s := startRestored(t, t.TempDir(), clockFrom(time.Hour), args)
	s.checkRestored(readContents(t, f.dir, 1), 1)
	f.checkKeys(s)
}

func (f fixture) testArchive(t *testing.T) {
	location := unzip(t, filepath.Join(f.dir, "backups.zip"))
	args := []string{location, "--to-time", f.AfterRound2.Format(time.RFC3339Nano)}
	s := startRestored(t, t.TempDir(), clockFrom(time.Hour), args)
	s.checkRestored(readContents(t, f.dir, 2), 2)
	f.checkKeys(s)
}

func (s *server) checkRestored(want *contents, rounds int) {
	s.verify(want)
	s.verifyRankings(want)
	s.verifyTotals(want)
	for number := 1; number <= rounds; number++ {
		round{s, number}.checkQuotas()
		round{s, number}.checkRules(want)
		round{s, number}.importAdditively()
	}
	s.write(want, rounds)
	s.liana("check")
}

func (f fixture) checkTokens(s *server, want *contents) {
	for _, token := range []string{f.OldToken, f.NewToken, f.OldToken + "." + f.NewToken} {
		resp := call(s, s.graph.HasEdge, &pb.HasEdgeRequest{
			Src: vertex("user:101"), Type: "like", Dst: vertex("comment:101"),
			Consistency: &pb.Consistency{Token: token},
		})
		if !resp.Exists {
			s.t.Errorf("a read with the token %s does not find the edge", token)
		}
	}
	var likes []*pb.Edge
	for _, e := range want.edges {
		if e.Type == "like" && vertexName(e.Dst) == "note:1" {
			likes = append(likes, e)
		}
	}
	slices.SortFunc(likes, func(a, b *pb.Edge) int { return int(b.Time - a.Time) })
	page := call(s, s.graph.ListEdges,
		&pb.ListEdgesRequest{Vertex: vertex("note:1"), Type: "liked_by", PageSize: 1000, PageToken: f.PageToken})
	if got, want := describeEdges(page.Edges), describeEdges(likes[10:]); !slices.Equal(got, want) {
		s.t.Errorf("the page token returns %q, want %q", got, want)
	}
}

// checkResumeToken applies the changes after round 1 to the contents of that round.
func (f fixture) checkResumeToken(s *server, want *contents) {
	c := readContents(s.t, f.dir, 1)
	watch := call(s, pb.NewChangesClient(s.conn).Watch,
		&pb.WatchRequest{ResumeToken: f.ResumeToken, UntilCaughtUp: true})
	for _, m := range receiveAll(s.t, watch) {
		for _, change := range m.Changes {
			ref := change.Counter
			key := strings.ReplaceAll(ref.GetKey(), "\uFFFD", "\xff") // Watch replaces invalid UTF-8.
			name := counterName(ref.GetVertex(), ref.GetMetric(), key)
			switch {
			case change.Kind == pb.ChangeKind_EDGE_DELETED:
				delete(c.edges, edgeName(change.Edge))
			case change.Kind != pb.ChangeKind_COUNTER_CHANGED:
				c.edges[edgeName(change.Edge)] = change.Edge
			case change.Deleted:
				delete(c.counters, name)
			case !isDerived(ref.Metric):
				c.counters[name] = counterValue{change.Value, change.ExpireAt}
			}
		}
	}
	if text := diff("copy from the watch", c.lines(), want.lines()); text != "" {
		s.t.Error(text)
	}
}

func (f fixture) checkKeys(s *server) {
	for _, c := range []struct{ key, edge, want string }{
		{f.LikesKey, "user:110 like note:1", "<nil>"},
		{f.LikesKey, "user:101 pinned note:1", "FORBIDDEN"},
		{f.RevokedKey, "user:110 like note:1", "API_KEY_INVALID"},
	} {
		_, err := s.graph.AddEdge(withKey(s.ctx, c.key), &pb.AddEdgeRequest{Edge: round{s, 1}.edge(c.edge, 0)})
		if reason(err) != c.want {
			s.t.Errorf("add %s with an API key: got %v, want %s", c.edge, err, c.want)
		}
	}
}

// checkRetries checks that the node remembers the results of request IDs and writer IDs.
func (r round) checkRetries() {
	exists, byRequest, byWriter := r.toggleWithRequestID(), r.incrementWithRequestID(), r.incrementWithWriterID()
	if !exists.Exists || byRequest.Value != 7 || byWriter.Value != 11 {
		r.t.Errorf("round %d: retries return {%v}, {%v} and {%v}, want the original results",
			r.number, exists, byRequest, byWriter)
	}
}

func (r round) checkQuotas() {
	share := r.increment("note:$01/shares", 1)
	share.Quota = dailyQuota(5)
	_, counterErr := r.counters.IncrBy(r.ctx, &pb.IncrByRequest{Increment: share})
	_, edgeErr := r.graph.AddEdge(r.ctx,
		&pb.AddEdgeRequest{Edge: r.edge("user:$08 like note:9", 0), Quota: dailyQuota(1)})
	if reason(counterErr) != "QUOTA_EXCEEDED" || reason(edgeErr) != "QUOTA_EXCEEDED" {
		r.t.Errorf("round %d: writes beyond their quotas return %v and %v", r.number, counterErr, edgeErr)
	}
}

// checkRules sends writes that the schema, a tombstone or a receipt must keep from having an effect.
func (r round) checkRules(want *contents) {
	for _, c := range []struct {
		edge *pb.Edge
		want string
	}{
		{r.edge("user:$01 follow user:$03", -51), "<nil>"}, // The edge was deleted later.
		{r.edge("user:$01 follow user:$04", -51), "<nil>"},
		{r.edge("user:$07 follow user:$01", -41), "<nil>"}, // The list was cleared later.
		{r.edge("user:$01 follow user:$05", -8*86400), "WRITE_TOO_OLD"},
		{r.edge("user:$01 pinned note:2", 0), "DEGREE_LIMIT_EXCEEDED"},
		{r.edge("user:$01 rating note:2", 0, "2"), "INVALID_FIELD"},
		{r.edge("user:$01 scratch note:2", 0), "INVALID_FIELD"}, // The type was dropped.
		{r.edge("user:$01 loaded note:2", 0), "INVALID_FIELD"},  // The type was renamed.
	} {
		resp, err := r.graph.AddEdge(r.ctx, &pb.AddEdgeRequest{Edge: c.edge})
		if resp.GetChanged() || reason(err) != c.want {
			r.t.Errorf("add %s: got {%v}, %v; want no change and %s", edgeName(c.edge), resp, err, c.want)
		}
	}
	credit := &pb.IncrByRequest{Increment: r.increment("user:$01/credits", 1)}
	if resp := call(r.server, r.counters.IncrBy, credit); resp.Changed {
		r.t.Errorf("round %d: an increment crossed the maximum of its metric: %v", r.number, resp)
	}
	if !want.hasPeriods() {
		return
	}
	if err := r.incrementPeriodWithReceipt(); reason(err) != "CONDITION_FAILED" {
		r.t.Errorf("round %d: an increment of a period with a used receipt returns %v", r.number, err)
	}
}

// write changes each kind of stored data, updates want and verifies the result.
func (s *server) write(want *contents, lastRound int) {
	r := round{s, lastRound}
	_, err := s.graph.AddEdge(s.ctx, &pb.AddEdgeRequest{Edge: r.edge("user:$06 like note:9", 0)})
	if reason(err) != "VERTEX_HIDDEN" {
		s.t.Errorf("add an edge of the hidden vertex: got %v", err)
	}
	call(s, s.graph.UnhideVertex, &pb.UnhideVertexRequest{Vertex: r.vertex("user:$06")})
	maps.Copy(want.edges, want.hidden)
	for _, e := range []*pb.Edge{
		r.edge("user:900 like note:1", -115), r.edge("user:901 like note:1", 1), r.edge("user:900 like note:2", 2),
		r.edge("user:900 reaction note:1", 3, "fire"), r.edge("note:900 tagged tag:go", 4),
		r.edge("note:101 tagged tag:new", 5), r.edge("user:101 follow user:103", -49),
		r.edge("user:900 imported note:7", 6),
	} {
		r.add(e)
		want.edges[edgeName(e)] = e
	}
	for _, name := range []string{"user:120 like note:1", "user:110 reaction note:1", "user:101 visited note:1"} {
		r.remove(r.edge(name, 0))
		delete(want.edges, name)
	}
	want.derived["user:1/likes_received"] += 2 - 1

	counters := []string{"note:1/views", "tag:go/uses", "key:daily1"}
	if want.hasPeriods() {
		want.derived["user:1/daily_likes"] += 2 - 1
		want.periods["user:1/daily_likes"][at(today)] += 2 - 1

		counters = append(counters, "note:1/plays")
		want.periods["note:1/plays"][at(today)] += 5
		want.derived["user:1/plays_received"] += 5
		want.periods["user:1/plays_received"][at(today)] += 5
	}
	for _, name := range counters {
		call(s, s.counters.IncrBy, &pb.IncrByRequest{Increment: r.increment(name, 5)})
		want.counters[name] = counterValue{want.counters[name].value + 5, want.counters[name].expireAt}
	}
	s.verify(want)
}
