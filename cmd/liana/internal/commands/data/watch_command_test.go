package data_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// fakeChangesServer sends three changes, and simulates a shutdown after the first.
type fakeChangesServer struct {
	lianav1.UnimplementedChangesServer
	requests []*lianav1.WatchRequest
}

func (f *fakeChangesServer) Watch(r *lianav1.WatchRequest, s grpc.ServerStreamingServer[lianav1.WatchResponse]) error {
	f.requests = append(f.requests, r)
	at := len(r.ResumeToken) // The token grows by one letter per change.
	err := s.Send(&lianav1.WatchResponse{ResumeToken: r.ResumeToken + strings.Repeat("x", 1-min(at, 1))})
	if err != nil {
		return err
	}
	for at = max(at, 1); at < 4; at++ {
		e := &lianav1.Edge{
			Src: &lianav1.Vertex{Type: "user", Id: lianav1.FormatID(uint64(at))}, Type: "like",
			Dst: &lianav1.Vertex{Type: "note", Id: "7"}, Time: 5,
		}
		c := &lianav1.Change{Kind: lianav1.ChangeKind_EDGE_ADDED, Edge: e, Position: uint64(at)}
		err := s.Send(&lianav1.WatchResponse{Changes: []*lianav1.Change{c}, ResumeToken: strings.Repeat("x", at+1)})
		if err != nil {
			return err
		}
		if at == 1 {
			return status.Error(codes.Unavailable, "the server is stopping")
		}
	}
	return s.Send(&lianav1.WatchResponse{ResumeToken: "xxxx"})
}

func TestWatchPrintsChangesAndResumes(t *testing.T) {
	fake, changes := &clitest.FakeServer{
		Edges: map[clitest.EdgeKey]*lianav1.Edge{}, PageCap: clitest.MaxPageSize, Last: map[string]any{},
	}, new(fakeChangesServer)
	fake.Changes = changes
	fake.Put("like", 90, 7, 1, nil)
	fake.Put("like", 91, 8, 1, nil)
	addr := fake.Serve(t)
	file := filepath.Join(t.TempDir(), "token")
	out := clitest.MustRun(t, "watch", "--start=snapshot", "--until-caught-up", "--progress-file", file,
		"--vertex", "note:7", "-o", "json", "--addr", addr)
	var users []string
	for line := range strings.Lines(out) {
		var c struct {
			Edge struct{ Src struct{ ID string } }
		}
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		users = append(users, c.Edge.Src.ID)
	}
	if got := strings.Join(users, " "); got != "90 1 2 3" {
		t.Errorf("printed %s:\n%s", got, out)
	}
	if token, err := os.ReadFile(file); err != nil || strings.TrimSpace(string(token)) != "xxxx" {
		t.Errorf("the file has %q, %v", token, err)
	}
	n := len(changes.requests)
	if last := changes.requests[n-1]; n != 3 || last.ResumeToken != "xx" || last.Vertex.GetId() != "7" {
		t.Errorf("%d requests, the last %v", n, last)
	}
	if out := clitest.MustRun(t, "watch", "--start=snapshot", "--until-caught-up", "--progress-file", file,
		"-o", "json", "--addr", addr); out != "" {
		t.Errorf("the resumed watch printed %s, want nothing", out)
	}
	clitest.Run("watch", "--kind", "x").Expect(t, clitest.ExitUsage, "--help")
	clitest.Run("watch", "--vertex", "7").Expect(t, clitest.ExitUsage, "--help")
}

// startingChangesServer is unavailable for its first failuresLeft calls.
type startingChangesServer struct {
	lianav1.UnimplementedChangesServer
	failuresLeft int
}

func (f *startingChangesServer) Watch(
	_ *lianav1.WatchRequest, s grpc.ServerStreamingServer[lianav1.WatchResponse],
) error {
	f.failuresLeft--
	if f.failuresLeft >= 0 {
		return status.Error(codes.Unavailable, "the server is starting")
	}
	return errors.Join(s.Send(&lianav1.WatchResponse{ResumeToken: "x"}),
		s.Send(&lianav1.WatchResponse{ResumeToken: "x"}))
}

func TestWatchReportsRetryReasonOnce(t *testing.T) {
	fake := &clitest.FakeServer{Changes: &startingChangesServer{failuresLeft: 3}}
	r := clitest.Run("watch", "--until-caught-up", "--addr", fake.Serve(t))
	if n := strings.Count(r.Stderr, "the server is starting; retrying"); r.Code != 0 || n != 1 {
		t.Errorf("got exit code %d and %d retry messages, want 0 and 1:\n%s", r.Code, n, r.Stderr)
	}
}

// indexer consumes the output of a watch, and commits its state at each resume token. It crashes
// after a number of lines and loses its uncommitted state.
type indexer struct {
	t         *testing.T
	committed map[string]bool
	token     string

	linesLeft int // lines to consume before the next simulated crash
	unread    []byte
	pending   map[string]bool
}

func (i *indexer) Write(p []byte) (int, error) {
	i.unread = append(i.unread, p...)
	for {
		line, rest, whole := bytes.Cut(i.unread, []byte{'\n'})
		if !whole {
			return len(p), nil
		}
		i.linesLeft--
		if i.linesLeft < 0 {
			return 0, syscall.EPIPE
		}
		i.unread = rest
		if err := i.applyLine(line); err != nil {
			i.t.Error(err)
		}
	}
}

func (i *indexer) applyLine(line []byte) error {
	var c struct {
		Token string `json:"resume_token"`
		Kind  string
		Edge  struct{ Src, Dst struct{ ID string } }
	}
	if err := json.Unmarshal(line, &c); err != nil {
		return fmt.Errorf("%w: %s", err, line)
	}
	edge := c.Edge.Src.ID + " " + c.Edge.Dst.ID
	switch {
	case c.Token != "":
		i.committed, i.token = maps.Clone(i.pending), c.Token
	case c.Kind == "EDGE_DELETED":
		delete(i.pending, edge)
	default:
		i.pending[edge] = true
	}
	return nil
}

// follow runs "liana watch" from the committed token, and simulates a crash after the given number of lines.
func (i *indexer) follow(addr string, lines int, more ...string) {
	i.linesLeft, i.unread, i.pending = lines, nil, maps.Clone(i.committed)
	args := append([]string{"watch", "--addr", addr, "--edge-type", "like", "--print-tokens", "-o", "json"}, more...)
	if i.token == "" {
		args = append(args, "--start=snapshot")
		i.pending = map[string]bool{}
	} else {
		args = append(args, "--resume-token", i.token)
	}
	commands.Run(i.t.Context(), args, commands.Config{Stdin: strings.NewReader(""), Stdout: i, Stderr: i.t.Output()})
}

// A consumer that crashes repeatedly under concurrent writes still ends up with an exact copy.
func TestCrashingConsumerBuildsExactIndex(t *testing.T) {
	s := clitest.StartNode(t, "")
	conn, err := grpc.NewClient(s.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	graph := lianav1.NewGraphClient(conn)
	rng, want := rand.New(rand.NewSource(1)), map[string]bool{}
	toggle := func(n int) {
		req := new(lianav1.MutateEdgesRequest)
		for range n {
			src, dst := uint64(1+rng.Intn(100)), uint64(1+rng.Intn(50))
			m := &lianav1.Mutation{
				Op: lianav1.MutationOp_ADD, Type: "like", SrcId: lianav1.FormatID(src), DstId: lianav1.FormatID(dst),
			}
			edge := fmt.Sprint(src, " ", dst)
			if want[edge] {
				m.Op = lianav1.MutationOp_DELETE
				delete(want, edge)
			} else {
				want[edge] = true
			}
			req.Mutations = append(req.Mutations, m)
		}
		if _, err := graph.MutateEdges(context.Background(), req); err != nil {
			t.Error(err)
		}
	}
	toggle(3000)
	stop := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				toggle(20)
			}
		}
	})
	x := &indexer{t: t}
	for n := range 15 { // The first runs crash during the snapshot.
		lines := 50 + 20*n
		if n > 5 && x.token == "" {
			lines = 3000
		}
		x.follow(s.Addr, lines)
	}
	close(stop)
	writing.Wait()
	x.follow(s.Addr, 1<<30, "--until-caught-up")
	if !maps.Equal(x.committed, want) {
		t.Errorf("the index (%d likes) differs from the model (%d likes)", len(x.committed), len(want))
	}
}

// After an interrupted snapshot, the next run repeats it and reports the edges deleted since.
func TestInterruptedSnapshotRestarts(t *testing.T) {
	s := clitest.StartNode(t, "")
	s.Run("edge add user:1 like note:7")
	s.Run("edge add user:2 like note:7")
	file := filepath.Join(t.TempDir(), "token")
	x := &indexer{t: t, linesLeft: 1, pending: map[string]bool{}}
	args := []string{"watch", "--addr", s.Addr, "--start=snapshot", "--progress-file", file,
		"-o", "json", "--until-caught-up"}
	commands.Run(t.Context(), args, commands.Config{Stdin: strings.NewReader(""), Stdout: x, Stderr: t.Output()})
	if len(x.pending) != 1 {
		t.Fatalf("printed %v", x.pending)
	}
	for edge := range x.pending {
		s.Run("edge delete user:" + strings.Replace(edge, " ", " like note:", 1))
	}
	x.linesLeft, x.unread = 1<<30, nil
	commands.Run(t.Context(), args, commands.Config{Stdin: strings.NewReader(""), Stdout: x, Stderr: t.Output()})
	if len(x.pending) != 1 || x.pending["1 7"] == x.pending["2 7"] {
		t.Errorf("the copy has %v", x.pending)
	}
	if out := clitest.MustRun(t, args...); out != "" {
		t.Errorf("the resumed watch printed %s, want nothing", out)
	}
}
