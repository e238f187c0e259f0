package backup_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

const historySchema = `vertices:
- {name: user, metrics: [{name: total, derived: {sum: like, over: wrote}}]}
- {name: note, metrics: [{name: views}]}
- {name: tag, ids: string}
edges:
- {name: like, from: user, to: note, labels: one}
- {name: wrote, from: user, to: note}
- {name: friend, from: user, to: user, symmetric: true}
- {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
- {name: seen, from: user, to: note}
- {name: pinned, from: user, to: tag}
- {name: old, from: user, to: note}
`

// changedHistorySchema drops an edge type, renames another, and adds a derived counter and two types.
func changedHistorySchema() string {
	return strings.NewReplacer(
		"over: wrote}}]", "over: wrote}}, {name: reach, derived: {sum: seen, over: wrote}}]",
		"- {name: tag, ids: string}\n", "- {name: tag, ids: string}\n- {name: board, ids: string}\n",
		"{name: pinned,", "{name: tagged, renamed_from: pinned,",
		"{name: old, from: user, to: note}", "{name: saved, from: user, to: board}",
	).Replace(historySchema)
}

type historyEdge struct{ src, edgeType, dst string }

// historyModel is the state of a cluster at one time.
type historyModel struct {
	edges      map[historyEdge]string // time, property, label and expiry
	counters   map[string]int         // by "VERTEX METRIC" or "--key KEY"
	hidden     map[string]bool
	unfollowed map[historyEdge]bool
	claps      int    // usage of a quota
	legacyFile string // a file of counters, which is added under a new name whenever claps changes
	changed    bool
	time       int64
}

func (m historyModel) clone() historyModel {
	m.edges, m.counters = maps.Clone(m.edges), maps.Clone(m.counters)
	m.hidden, m.unfollowed = maps.Clone(m.hidden), maps.Clone(m.unfollowed)
	return m
}

func (m historyModel) visibleEdges() map[historyEdge]string {
	edges := maps.Clone(m.edges)
	maps.DeleteFunc(edges, func(e historyEdge, _ string) bool { return m.hidden[e.src] || m.hidden[e.dst] })
	return edges
}

// historyWriter applies random writes to a cluster and to a model.
type historyWriter struct {
	historyModel
	rng   *rand.Rand
	run   func(line string) string
	clock int64 // time of the last edge
}

const (
	historyVertices = 8
	historyQuota    = "--quota claps=100/366d"
)

func (w *historyWriter) vertex(vertexType string) string {
	if vertexType == "tag" || vertexType == "board" { // Most of these string IDs are new.
		return fmt.Sprintf("%s:s%d", vertexType, w.rng.IntN(1000))
	}
	return fmt.Sprintf("%s:%d", vertexType, 1+w.rng.IntN(historyVertices))
}

func (w *historyWriter) randomEdge() historyEdge {
	types := []string{"like note", "wrote note", "seen note", "friend user", "follow user", "pinned tag", "old note"}
	if w.changed {
		types[5], types[6] = "tagged tag", "saved board"
	}
	for {
		edgeType, to, _ := strings.Cut(types[w.rng.IntN(len(types))], " ")
		e := historyEdge{w.vertex("user"), edgeType, w.vertex(to)}
		if e.src != e.dst && (edgeType != "friend" || e.src < e.dst) {
			return e
		}
	}
}

func (w *historyWriter) deleteEdge(e historyEdge) {
	line := fmt.Sprintf("edge delete %s %s %s", e.src, e.edgeType, e.dst)
	if e.edgeType == "follow" {
		line, w.unfollowed[e] = fmt.Sprintf("%s --time %d", line, w.clock), true
	}
	w.run(line)
	delete(w.edges, e)
}

func (w *historyWriter) addEdge(e historyEdge) {
	if e.edgeType != "follow" && (w.hidden[e.src] || w.hidden[e.dst]) {
		return // Only a type that resolves conflicts by time accepts the edge.
	}
	line := fmt.Sprintf("edge add %s %s %s --upsert --time %d", e.src, e.edgeType, e.dst, w.clock)
	property, label, expireAt := "", "", int64(0)
	if w.rng.IntN(2) == 0 {
		property = fmt.Sprint("p", w.rng.IntN(100))
		line += " --prop p=" + property
	}
	if e.edgeType == "like" {
		label = fmt.Sprint("l", w.rng.IntN(3))
		line += " --label " + label
	}
	if e.edgeType == "seen" {
		expireAt = w.clock + 24*time.Hour.Microseconds()
		line += fmt.Sprint(" --expire-at ", expireAt)
	}
	w.run(line)
	w.edges[e] = fmt.Sprint(w.clock, " ", property, " ", label, " ", expireAt)
	delete(w.unfollowed, e)
}

func (w *historyWriter) write(n int) {
	for range n {
		w.clock++
		counter := w.vertex("note") + " views"
		if w.hidden[strings.Fields(counter)[0]] || w.rng.IntN(2) == 0 {
			counter = "--key " + w.vertex("key")
		}
		switch op := w.rng.IntN(20); {
		case op < 12:
			w.addEdge(w.randomEdge())
		case op < 14:
			w.deleteEdge(w.randomEdge())
		case op < 16 && len(w.edges) > 0:
			edges := slices.SortedFunc(maps.Keys(w.edges), func(a, b historyEdge) int {
				return strings.Compare(fmt.Sprint(a), fmt.Sprint(b))
			})
			w.deleteEdge(edges[w.rng.IntN(len(edges))])
		case op < 19:
			w.counters[counter] = 1 + w.rng.IntN(1000)
			w.run(fmt.Sprint("counter set ", counter, " ", w.counters[counter]))
		default:
			w.run("counter delete " + counter)
			delete(w.counters, counter)
		}
	}
	w.clock++
	w.deleteEdge(historyEdge{"user:100", "follow", fmt.Sprint("user:", w.clock)}) // This edge never existed.
	w.claps += 10
	w.counters["--key claps"] = w.claps
	w.run(fmt.Sprintf("counter incr --key claps 10 %s --request-id claps%d", historyQuota, w.claps))
	w.run(fmt.Sprintf("import counters %s --add legacy%d", w.legacyFile, w.claps))
}

// followHidden adds and then replaces a follow from and to a hidden user.
func (w *historyWriter) followHidden(user string) {
	for range 2 {
		w.clock++
		w.addEdge(historyEdge{user, "follow", "user:8"})
		w.addEdge(historyEdge{"user:8", "follow", user})
	}
}

// job runs a vertex job.
func (w *historyWriter) job(op, vertex string) {
	w.run(fmt.Sprintf("vertex %s %s --wait", op, vertex))
	delete(w.hidden, vertex)
	if op == "hide" {
		w.hidden[vertex] = true
	}
	if op == "delete" {
		maps.DeleteFunc(w.edges, func(e historyEdge, _ string) bool { return e.src == vertex || e.dst == vertex })
		delete(w.counters, vertex+" views")
	}
}

func (w *historyWriter) changeSchema(t *testing.T) {
	w.run("schema put --yes " + testenv.WriteFile(t, "schema.yaml", changedHistorySchema()))
	w.changed = true
	for e, value := range maps.Clone(w.edges) {
		if e.edgeType == "old" || e.edgeType == "pinned" {
			delete(w.edges, e)
		}
		if e.edgeType == "pinned" {
			w.edges[historyEdge{e.src, "tagged", e.dst}] = value
		}
	}
}

// commitTime returns a time that follows all earlier writes and precedes all later ones, on every shard.
func commitTime(t *testing.T, conn *grpc.ClientConn) (latest int64) {
	t.Helper()
	client := toolsv1.NewBackupClient(conn)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	clitest.Poll.Until(t, "the clocks have been read", func() bool {
		snapshot, err := client.BeginBackup(ctx, &toolsv1.BeginBackupRequest{})
		for _, s := range snapshot.GetShards() {
			latest = max(latest, s.GetTime())
		}
		_, _ = client.RenewBackupLease(ctx, &toolsv1.RenewBackupLeaseRequest{Backup: snapshot.GetBackup(), Done: true})
		return err == nil
	})
	clitest.Poll.Until(t, "all clocks have passed the latest one", func() bool {
		stream, err := client.ReadChangeLogs(ctx, &toolsv1.ReadChangeLogsRequest{})
		if err != nil {
			return false
		}
		resp, _ := stream.Recv()
		return resp.GetTime() >= latest
	})
	return latest
}

func listBackups(t testing.TB, location string) (infos []backupInfo) {
	t.Helper()
	if err := json.Unmarshal([]byte(clitest.MustRun(t, "-o", "json", "backup", "list", location)), &infos); err != nil {
		t.Fatal(err)
	}
	return infos
}

func awaitArchived(t *testing.T, location string, commitTime int64) {
	t.Helper()
	clitest.Poll.Until(t, "the changes are archived", func() bool {
		return slices.ContainsFunc(listBackups(t, location),
			func(i backupInfo) bool { return i.RecoverableTo.UnixMicro() >= commitTime })
	})
}

func exportedHistory(t testing.TB, conn *grpc.ClientConn) map[historyEdge]string {
	edges := map[historyEdge]string{}
	err := cli.Receive(t.Context(), time.Minute, lianav1.NewAdminClient(conn).ExportEdges,
		&lianav1.ExportEdgesRequest{}, func(resp *lianav1.ExportEdgesResponse) error {
			for _, e := range resp.GetEdges() {
				edges[historyEdge{cli.FormatVertex(e.Src), e.Type, cli.FormatVertex(e.Dst)}] =
					fmt.Sprint(e.Time, " ", e.Properties["p"], " ", strings.Join(e.Labels, ","), " ", e.ExpireAt)
			}
			return nil
		})
	if err != nil {
		t.Fatal(err)
	}
	return edges
}

// compare checks the edges, the counts of incoming edges and labels, and all counters of a node.
func (m historyModel) compare(n clitest.Endpoint, conn *grpc.ClientConn) {
	n.T.Helper()
	want, got := m.visibleEdges(), exportedHistory(n.T, conn)
	for _, e := range slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(got))) {
		if got[e] != want[e] {
			n.T.Fatalf("edge %v is %q, want %q", e, got[e], want[e])
		}
	}
	counts := map[string]int{}
	for e, value := range want {
		counts[e.dst+" "+e.edgeType]++
		if strings.Contains(value, " l0 ") {
			counts[e.dst+" l0"]++
		}
	}
	for e := range want {
		if e.edgeType == "wrote" {
			counts[e.src+" total"] += counts[e.dst+" like"]
			counts[e.src+" reach"] += counts[e.dst+" seen"]
		}
	}
	wantNumber := func(command string, want int) {
		n.T.Helper()
		n.Want(command+" --linearizable", fmt.Sprintf(`(?m)(^|\s)%d(\s|$)`, want))
	}
	for i := 1; i <= historyVertices; i++ {
		user, note, key := fmt.Sprint("user:", i), fmt.Sprint("note:", i), fmt.Sprint("--key key:", i)
		wantNumber("edge count "+note+" like --in", counts[note+" like"])
		wantNumber("edge count "+note+" like --in --label l0", counts[note+" l0"])
		wantNumber("counter get "+note+" views", m.counters[note+" views"])
		wantNumber("counter get "+key, m.counters[key])
		wantNumber("counter get "+user+" total", counts[user+" total"])
		if m.changed {
			wantNumber("counter get "+user+" reach", counts[user+" reach"])
		}
	}
}

// verify restores m's time to a new node. It then also checks the state that only later writes reveal.
func (m historyModel) verify(t *testing.T, location string, firstEdgeTime int64) {
	t.Helper()
	n := clitest.StartEmptyNode(t, func(c *node.Config) { c.Shards = 3 })
	at := cli.FormatTime(m.time)
	n.Want("restore "+location+" --restore-erased --to-time "+at, "time +"+at)
	conn := clitest.DialNode(t, n.Addr)
	if schema := n.Want("schema get", ""); strings.Contains(schema, "board") != m.changed {
		n.T.Fatalf("got the wrong schema:\n%s", schema)
	}
	m.compare(n, conn)
	n.Want(fmt.Sprintf("counter incr --key claps %d %s", 101-m.claps, historyQuota), "error:.*quota")
	n.Want(fmt.Sprintf("counter incr --key claps %d %s", 100-m.claps, historyQuota), `\b100\b`)
	n.Want(fmt.Sprintf("import counters %s --add legacy%d", m.legacyFile, m.claps), "created 0 . existing 1")
	n.Want(fmt.Sprintf("import counters %s --add legacy%d", m.legacyFile, m.claps+10), "created 1")
	n.Want("counter get --key legacy --linearizable", fmt.Sprintf(`\b%d\b`, m.claps+10))
	for vertex := range m.hidden {
		n.Want("vertex status "+vertex, "hidden")
		n.Want("vertex unhide --wait "+vertex, "")
	}
	for e := range m.unfollowed {
		n.Want(fmt.Sprintf("edge add %s follow %s --time %d", e.src, e.dst, firstEdgeTime), "")
	}
	if got := exportedHistory(n.T, conn); !maps.Equal(got, m.edges) {
		n.T.Fatalf("after unhiding and late adds, the edges are\n%v, want\n%v", got, m.edges)
	}
	n.Want("check", "clean")
}

func TestRestoreToTimeMatchesModel(t *testing.T) {
	testenv.Integration(t)
	seed, err := strconv.ParseUint(os.Getenv("LIANA_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("LIANA_SEED=%d", seed)
	broker := sinktest.StartFake(t)
	config := testenv.WriteFile(t, "config.yaml", broker.Config())
	nodes := clitest.StartThreeNodes(t, "--config", config,
		"--schema", testenv.WriteFile(t, "schema.yaml", historySchema))
	first, second, third := nodes[0], nodes[1], nodes[2]
	addrs, conn := strings.Join([]string{second.Addr, third.Addr, first.Addr}, ","), first.Dial()
	location := filepath.Join(t.TempDir(), "backups")
	firstEdgeTime := time.Now().Add(4 * time.Minute).UnixMicro() // It follows the tombstones of the vertex jobs.
	w := historyWriter{
		historyModel: historyModel{
			edges: map[historyEdge]string{}, counters: map[string]int{}, hidden: map[string]bool{},
			unfollowed: map[historyEdge]bool{}, legacyFile: clitest.WriteTempFile(t, "key,value\nlegacy,10\n"),
		},
		rng: rand.New(rand.NewPCG(seed, 0)), run: first.Retry, clock: firstEdgeTime,
	}
	var states []historyModel
	checkpoint := func() {
		w.time = commitTime(t, conn)
		states = append(states, w.clone())
	}

	w.write(80)
	w.job("hide", "user:1")
	w.followHidden("user:1")
	first.Retry("backup create " + location)
	w.write(30) // The archiver starts late.
	kill := startArchiver(t, addrs, location)
	w.job("hide", "note:2")
	w.write(30)
	checkpoint()

	awaitArchived(t, location, w.time)
	kill()
	w.write(30)
	first.Retry("cluster split 1") // The archiver must find the new shard's first changes in its parent's log.
	w.changeSchema(t)
	w.job("unhide", "user:1")
	w.job("hide", "user:3")
	w.followHidden("user:3")
	w.write(40)
	checkpoint()

	startArchiver(t, addrs, location)
	awaitArchived(t, location, w.time)
	killSecond := startArchiver(t, first.Addr, location)
	w.job("delete", "note:4")
	first.Retry("backup create " + location)
	killSecond()
	second.Kill()
	w.write(40)
	first.Retry("edge clear user:5 like --wait --until " + fmt.Sprint(w.clock+1))
	maps.DeleteFunc(w.edges, func(e historyEdge, _ string) bool { return e.src == "user:5" && e.edgeType == "like" })
	checkpoint()
	first.Retry("edge add user:200 seen note:200") // No restore may include this edge.
	awaitArchived(t, location, commitTime(t, conn))
	broker.Replay(t, func(c *sinktest.Copy) error {
		if _, ok := c.Edges[sinktest.EdgeKey{Src: "user:200", Type: "seen", Dst: "note:200"}]; !ok {
			return errors.New("the last edge is missing")
		}
		return nil
	})

	for _, state := range states {
		state.verify(t, location, firstEdgeTime)
	}
	first.Want("-o json backup prune --keep 1 "+location, `"segments": ?[1-9]`)
	first.Want("restore "+location+" --to-time "+cli.FormatTime(states[1].time), "error:.*not in a recoverable")
	states[2].verify(t, location, firstEdgeTime)
}

func TestArchiveResumesAtNextBackupAfterGap(t *testing.T) {
	testenv.Integration(t)
	t.Run("directory", func(t *testing.T) { testArchiveGap(t, filepath.Join(t.TempDir(), "backups")) })
	t.Run("S3", func(t *testing.T) {
		s3test.Start(t)
		testArchiveGap(t, "s3://"+s3test.Bucket+"/liana")
	})
}

func testArchiveGap(t *testing.T, location string) {
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	conn, addr := clitest.DialNode(t, n.Info().GRPCAddr), n.Info().GRPCAddr
	archive := func() (at int64, log string) {
		at = commitTime(t, conn)
		r := clitest.Run("--addr", addr, "backup", "run", location, "--once")
		r.Expect(t, 0)
		return at, r.Stderr
	}
	toTime := func(at int64) string { return fmt.Sprint(location, " --to-time ", at) }
	wantRefusal := func(at int64) {
		t.Helper()
		n.Want("restore "+toTime(at), "error:.*not in a recoverable range, so nothing was changed")
	}
	metric := func() int64 {
		value, err := strconv.ParseFloat(n.Metric("liana_backup_archive_timestamp_seconds"), 64)
		if err != nil {
			t.Fatal(err)
		}
		return int64(value)
	}
	if got := metric(); got != 0 {
		t.Errorf("the archive's time is %d before the first run, want 0", got)
	}
	beforeBackup, _ := archive()
	n.Want("edge add user:1 follow user:2", "")
	n.Want("edge add user:1 follow user:3", "")
	beforeGap, _ := archive()
	clitest.Poll.Until(t, "the metric has advanced", func() bool { return metric() >= beforeGap/1e6 })

	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "1,1\n2,1\n"), "--mode", "bulk", "--yes")...).
		Expect(t, 0)
	inGap, log := archive()
	if !strings.Contains(log, "creating a backup, because the archive has a gap") {
		t.Errorf("after a gap, the service logged %q", log)
	}
	n.Want("edge add user:3 like note:1", "")
	afterGap, _ := archive()
	clitest.Poll.Until(t, "the metric has advanced", func() bool { return metric() >= afterGap/1e6 })

	infos := listBackups(t, location)
	if len(infos) != 2 || infos[0].RecoverableTo.UnixMicro() >= inGap || infos[1].RecoverableFrom.UnixMicro() <= inGap {
		t.Fatalf("got the backups %+v, want two ranges that exclude %s", infos, cli.FormatTime(inGap))
	}
	wantRefusal(beforeBackup)
	wantRefusal(inGap)
	wantRefusal(infos[1].RecoverableTo.UnixMicro() + 1)
	const likes = "edge count note:1 like --in --linearizable"
	restored := clitest.RestoreNewNode(t, toTime(beforeGap))
	restored.Want("edge count user:1 follow --linearizable", `(?m)\b2$`)
	restored.Want(likes, `(?m)\b0$`)

	// The restored cluster continues in the location, and the history before it remains.
	conn, addr = clitest.DialNode(t, restored.Addr), restored.Addr
	archive()
	restored.Want("edge add user:9 like note:1", "")
	afterRestore, _ := archive()
	n.Want("backup prune --keep 1 "+location, `removed\s+1`)
	wantRefusal(beforeGap)
	clitest.RestoreNewNode(t, toTime(afterGap)).Want(likes, `(?m)\b3$`)
	clitest.RestoreNewNode(t, toTime(afterRestore)).Want(likes, `(?m)\b1$`)
	n.Want("backup verify --quick "+location, "recoverable")
}

// A round that exceeds the size of a segment is stored in several. A corrupt one is never restored.
func TestLargeRoundAndCorruptSegment(t *testing.T) {
	testenv.Integration(t)
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	conn, location := clitest.DialNode(t, n.Info().GRPCAddr), t.TempDir()
	n.Want("backup create "+location, "")
	const edges = 20_000
	for range 2 { // The second pass replaces every edge.
		var rows strings.Builder
		for i := range edges {
			fmt.Fprintf(&rows, `{"src":"user:%d","type":"like","dst":"note:%d","properties":{"p":"%0120d"}}`+"\n",
				i, i%2, rand.Uint64())
		}
		n.Want("import edges --mode online --duplicates last "+testenv.WriteFile(t, "likes.jsonl", rows.String()), "")
	}
	at, want := commitTime(t, conn), exportedHistory(t, conn)
	ctx, stop := context.WithCancel(t.Context())
	exited := make(chan int)
	go func() {
		args := []string{"--addr", n.Info().GRPCAddr, "backup", "run", location}
		exited <- commands.Run(ctx, args, commands.Config{Stdout: io.Discard, Stderr: t.Output()})
	}()
	awaitArchived(t, location, at)
	stop()
	if <-exited != 0 {
		t.Error("the archiver failed when it was stopped")
	}
	args := fmt.Sprint(location, " --to-time ", at)
	restored := clitest.RestoreNewNode(t, args)
	if got := exportedHistory(t, clitest.DialNode(t, restored.Addr)); len(got) != edges || !maps.Equal(got, want) {
		t.Errorf("the %d restored edges differ from the %d original ones", len(got), len(want))
	}

	parts, _ := filepath.Glob(filepath.Join(location, "changes", "*", "*_more"))
	if len(parts) == 0 {
		t.Fatal("the round has only one segment")
	}
	if err := os.Truncate(parts[0], 100); err != nil {
		t.Fatal(err)
	}
	clitest.StartEmptyNode(t, func(*node.Config) {}).Want("restore "+args, "error:(?s).*checksum mismatch")
	n.Want("backup verify --quick "+location, "error:.*is intact, but the changes after it.*checksum mismatch")
}

// An incomplete copy of a location must not pass for an archive that ends early.
func TestVerifyReportsMissingSegment(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Want("backup create "+location, "")
	for i := range 3 {
		n.Want(fmt.Sprintf("edge add user:%d like note:1", i), "")
		n.Want("backup run --once "+location, "")
	}
	n.Want("backup verify --quick "+location, "clean")
	segments, _ := filepath.Glob(filepath.Join(location, "changes", "*", "*"))
	if err := os.Remove(segments[1]); err != nil {
		t.Fatal(err)
	}
	n.Want("backup verify --quick "+location, "error:.*is intact, but.*is missing")
	n.Want("backup create "+location, "")
	n.Want("backup verify --quick "+location, "clean")
}
