package target

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/server/lianatest"
	"github.com/lianadb/liana/server/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// capabilities lists the optional queries that a system supports.
type capabilities struct {
	lists bool // time-ordered lists
	out   bool // counts and lists per user
}

func TestRedisConforms(t *testing.T) {
	testenv.Program(t, "redis-server")
	for name, f := range map[string]capabilities{"redis-fsync": {lists: true, out: true},
		"redis": {lists: true, out: true}, "redis-bitmap": {}} {
		t.Run(name, func(t *testing.T) {
			s := startServer(t, name, Options{})
			testConformance(t, s, f)
			if name == "redis-fsync" {
				testAppCalls(t, s)
				testCrashRecovery(t, s)
			}
		})
	}
}

func TestPostgresConforms(t *testing.T) {
	testenv.Integration(t)
	if _, err := postgresBin(); err != nil {
		t.Skip(err)
	}
	s := startServer(t, "postgres", Options{})
	testConformance(t, s, capabilities{lists: true, out: true})
	testAppCalls(t, s)
	testCrashRecovery(t, s)
}

func TestMySQLConforms(t *testing.T) {
	testenv.Program(t, "oracle-mysqld")
	s := startServer(t, "mysql", Options{Liana: LianaOptions{MemoryMiB: 16}})
	likes := workload.Repeat(3, func(i int) workload.Edge {
		return workload.Edge{Src: uint64(803 - i), Dst: 80, Time: 1}
	})
	if err := s.(Loader).Load(t.Context(), Data{Likes: likes}); err != nil {
		t.Fatal(err)
	}
	checkCounts(t, openSession(t, s), true, []uint64{80}, []uint64{3})
	testConformance(t, s, capabilities{lists: true, out: true})
	testAppCalls(t, s)
	testCrashRecovery(t, s)
}

func TestLianaSessionConforms(t *testing.T) {
	s := startServer(t, "liana", Options{Liana: LianaOptions{Addr: serveFake(t)}})
	testConformance(t, s, capabilities{lists: true, out: true})
}

func TestLianaWithUUIDsConforms(t *testing.T) {
	addr := lianatest.Start(t, lianatest.WithSchema(uuidSchema)).Addr
	s := startServer(t, "liana-uuid", Options{Liana: LianaOptions{Addr: addr}})
	testConformance(t, s, capabilities{lists: true, out: true})
}

func TestLianadConforms(t *testing.T) {
	testenv.Integration(t)
	binary := testenv.Binary(t, "lianad")
	s := startServer(t, "liana", Options{Liana: LianaOptions{Binary: binary, Shards: 4}})
	testConformance(t, s, capabilities{lists: true, out: true})
	testAppCalls(t, s)
	testCrashRecovery(t, s)
}

func TestStartErrors(t *testing.T) {
	if _, err := Start(t.Context(), "unknown", t.TempDir(), Options{}); err == nil {
		t.Error("Start accepted an unknown system")
	}
	_, err := Start(t.Context(), "liana", t.TempDir(), Options{Liana: LianaOptions{Binary: "/nonexistent/lianad"}})
	if !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got unexpected error value %v", err)
	}
}

// startServer starts a system in a directory that other accounts can access.
func startServer(t *testing.T, name string, o Options) Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "lianabench-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s, err := Start(t.Context(), name, dir, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func openSession(t *testing.T, s Server) Session {
	t.Helper()
	session, err := s.Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = session.Close() })
	return session
}

// checkChanged checks that a write succeeded with the expected changed flag.
func checkChanged(t *testing.T, label string, got, want bool, err error) {
	t.Helper()
	if err != nil || got != want {
		t.Fatalf("%s: changed %v, want %v (error %v)", label, got, want, err)
	}
}

// testConformance exercises every Session method. The store must be empty.
func testConformance(t *testing.T, s Server, f capabilities) {
	t.Helper()
	if s.Name() == "" || len(s.Settings()) == 0 {
		t.Error("the system has no name or no settings")
	}
	ctx, c := t.Context(), openSession(t, s)
	at := func(i int) int64 { return 1_700_000_000_000_000 + int64(i)*1_000_000 }
	edge := func(user, note uint64, i int) workload.Edge { return workload.Edge{Src: user, Dst: note, Time: at(i)} }

	changed, err := c.AddEdge(ctx, edge(1, 10, 0))
	checkChanged(t, "first add", changed, true, err)
	changed, err = c.AddEdge(ctx, edge(1, 10, 5))
	checkChanged(t, "second add", changed, false, err)
	changed, err = c.DeleteEdge(ctx, edge(2, 10, 0))
	checkChanged(t, "delete of an absent edge", changed, false, err)

	// The batch spans several Redis pipelines. It includes one like that already exists.
	var batch []workload.Edge
	for u := uint64(1); u <= 120; u++ {
		batch = append(batch, edge(u, 10, int(u)))
	}
	batch = append(batch, edge(50, 11, 200), edge(1, 11, 201), edge(1, 12, 202))
	n, err := c.AddEdges(ctx, batch)
	if err != nil || n != 122 {
		t.Fatalf("batch: %d new edges, want 122 (error %v)", n, err)
	}

	exists := make([]bool, 5)
	if err := c.HasEdges(ctx, 1, []uint64{10, 99, 12, 10, 11}, exists); err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{true, false, true, true, true} {
		if exists[i] != want {
			t.Errorf("HasEdges: %v", exists)
			break
		}
	}
	checkCounts(t, c, true, []uint64{10, 99, 11, 10}, []uint64{120, 0, 2, 120})
	changed, err = c.DeleteEdge(ctx, edge(120, 10, 0))
	checkChanged(t, "delete", changed, true, err)
	checkCounts(t, c, true, []uint64{10}, []uint64{119})
	if f.out {
		checkCounts(t, c, false, []uint64{1, 120, 50}, []uint64{3, 0, 2})
	}
	if f.lists {
		testLists(t, c, at)
	} else if _, err := c.ListNewest(ctx, List{Vertex: 10, In: true}, 0, 10, nil); err == nil {
		t.Error("ListNewest succeeded with lists disabled, want an error")
	}
}

func checkCounts(t *testing.T, c Session, in bool, ids, want []uint64) {
	t.Helper()
	got := make([]uint64, len(ids))
	if err := c.CountEdges(t.Context(), in, ids, got); err != nil {
		t.Fatal(err)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("counts of %v (in: %v) = %v, want %v", ids, in, got, want)
			return
		}
	}
}

// testLists checks the lists of note 10 (users 1 to 119) and user 1 (notes 10, 11 and 12). Adding
// user 1's like again must not have changed its time.
func testLists(t *testing.T, c Session, at func(int) int64) {
	t.Helper()
	ctx := t.Context()
	likers := List{Vertex: 10, In: true}
	page, err := c.ListNewest(ctx, likers, 0, 3, nil)
	checkPage(t, "newest", page, err, Neighbor{119, at(119)}, Neighbor{118, at(118)}, Neighbor{117, at(117)})
	page, err = c.ListNewest(ctx, likers, 117, 5, page[:0])
	checkPage(t, "last page", page, err, Neighbor{2, at(2)}, Neighbor{1, at(0)})
	page, err = c.ListNewest(ctx, List{Vertex: 1}, 1, 1, nil)
	checkPage(t, "user's list", page, err, Neighbor{11, at(201)})
	page, err = c.ListNewest(ctx, List{Vertex: 777}, 0, 10, nil)
	checkPage(t, "empty list", page, err)
}

func checkPage(t *testing.T, label string, got []Neighbor, err error, want ...Neighbor) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", label, err)
	}
	if len(got) != len(want) {
		t.Fatalf("%s: page %v, want %v", label, got, want)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("%s: page %v, want %v", label, got, want)
		}
	}
}

// testCrashRecovery checks that an acknowledged write survives kill -9.
func testCrashRecovery(t *testing.T, s Server) {
	t.Helper()
	ctx := t.Context()
	c := openSession(t, s)
	e := workload.Edge{Src: 4711, Dst: 10, Time: 1_700_000_000_000_000}
	changed, err := c.AddEdge(ctx, e)
	checkChanged(t, "add before the crash", changed, true, err)
	_ = c.Close()
	if err := s.Crash(); err != nil {
		t.Fatal(err)
	}
	if err := s.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	err = WaitReady(ctx, s, 2*time.Minute, func(ctx context.Context, c Session) error {
		exists := make([]bool, 1)
		if err := c.HasEdges(ctx, e.Src, []uint64{e.Dst}, exists); err != nil {
			return err
		}
		if !exists[0] {
			return errors.New("the acknowledged like was lost")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestProcessesAreStopped(t *testing.T) {
	p, err := startProcess("/bin/sh", []string{"-c", "trap '' TERM; echo hello; sleep 60"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for p.out.String() != "hello" {
		time.Sleep(time.Millisecond)
	}
	if err := p.stop(15, 50*time.Millisecond); err == nil {
		t.Error("stop returned nil for a process that ignores SIGTERM, want an error")
	}
	if !p.hasExited() {
		t.Error("the process is still running")
	}
	if err := p.stop(15, time.Second); err != nil {
		t.Errorf("second stop: %v", err)
	}
}

func TestDirBytesCountsFilesOnly(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f"), make([]byte, 100_000), 0o600); err != nil {
		t.Fatal(err)
	}
	n, err := DirBytes(dir)
	if err != nil || n < 100_000 || n > 200_000 {
		t.Errorf("DirBytes = %d, %v; want about 100000", n, err)
	}
	if n, err := DirBytes(filepath.Join(dir, "absent")); n != 0 || err != nil {
		t.Errorf("DirBytes of a missing directory = %d, %v; want 0, nil", n, err)
	}
}

// testAppCalls checks the calls of the "app" workload on users and notes that have no likes.
func testAppCalls(t *testing.T, s Server) {
	t.Helper()
	ctx, c := t.Context(), openSession(t, s)
	for i, w := range []struct {
		user, note     uint64
		liked, changed bool
		count          int64
	}{
		{901, 91, false, false, 0}, {901, 91, true, true, 1}, {901, 91, true, false, 1}, {902, 91, true, true, 2},
		{902, 92, true, true, 1}, {901, 92, false, false, 1}, {901, 93, true, true, 1}, {901, 93, false, true, 0},
	} {
		changed, count, err := c.SetLike(ctx, workload.Edge{Src: w.user, Dst: w.note}, w.liked)
		if err != nil || changed != w.changed || count != w.count {
			t.Errorf("write %d: got changed %v, count %d and error %v; want %+v", i, changed, count, err, w)
		}
	}
	page, want := make([]workload.Note, 4), []workload.Note{{Likes: 1}, {}, {Likes: 2, Liked: true}, {}}
	if err := c.Feed(ctx, 901, []uint64{92, 94, 91, 93}, page); err != nil || !slices.Equal(page, want) {
		t.Errorf("Feed = %v, %v; want %v", page, err, want)
	}
	if likes, err := c.OwnLikes(ctx, 902, 1, nil); err != nil || len(likes) != 1 || likes[0].ID != 92 {
		t.Errorf("OwnLikes = %v, %v; want note 92", likes, err)
	}
}
