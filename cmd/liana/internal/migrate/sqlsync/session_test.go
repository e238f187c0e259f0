package sqlsync

import (
	"context"
	"io"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/proto/clocktest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// The tests that need MySQL are in package commands.

func viewsMapping() *mapping {
	return &mapping{
		layout:  &layout{vertexType: "note", metrics: []string{"views"}},
		sources: []string{"metric"},
	}
}

// backlog is a watch that takes an hour to return the changes of one vertex.
type backlog struct {
	lianav1.ChangesClient
	grpc.ClientStream
	sent int
}

func (b *backlog) Watch(
	context.Context, *lianav1.WatchRequest, ...grpc.CallOption,
) (grpc.ServerStreamingClient[lianav1.WatchResponse], error) {
	return b, nil
}

func (b *backlog) Recv() (*lianav1.WatchResponse, error) {
	if b.sent == 3600 {
		return nil, io.EOF
	}
	time.Sleep(time.Second)
	b.sent++

	counter := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: "note", Id: "7"}, Metric: "views"}
	return &lianav1.WatchResponse{
		Changes:     []*lianav1.Change{{Counter: counter}},
		ResumeToken: strconv.Itoa(b.sent),
		Token:       "token",
	}, nil
}

// A round that outlasted the lock could not save its position, so the next one would read the same backlog.
func TestRoundEndsBeforeLockTimesOut(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		changes := new(backlog)
		s := &session{
			worker:  &worker{env: &cli.Env{Conn: cli.Conn{Timeout: time.Minute}}},
			changes: changes,
			mapping: viewsMapping(),
		}

		start := time.Now()
		ids, caughtUp, err := s.readChanges(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if elapsed := time.Since(start); elapsed >= lockTimeout || caughtUp {
			t.Errorf("the round took %v, and caughtUp is %t", elapsed, caughtUp)
		}
		if !slices.Equal(ids, []string{"7"}) || s.resumeToken != strconv.Itoa(changes.sent) {
			t.Errorf("got the IDs %q and the token %q after %d changes", ids, s.resumeToken, changes.sent)
		}
	})
}

// tokenRecorder answers each read with a new consistency token.
type tokenRecorder struct {
	lianav1.GraphClient
	received []string
}

func (r *tokenRecorder) GetVertices(
	_ context.Context, req *lianav1.GetVerticesRequest, _ ...grpc.CallOption,
) (*lianav1.GetVerticesResponse, error) {
	r.received = append(r.received, req.GetConsistency().GetToken())
	return &lianav1.GetVerticesResponse{
		Metrics: []*lianav1.ValueColumn{{Values: make([]int64, req.GetVertices().Len())}},
		Token:   "read " + strconv.Itoa(len(r.received)),
	}, nil
}

// Without the token of the watch, a count could lack an inverse edge, and no later change would correct it.
func TestCountsAreReadWithToken(t *testing.T) {
	client := new(tokenRecorder)
	ids := slices.Repeat([]string{"7"}, maxReadVertices+1)
	if _, _, err := viewsMapping().read(t.Context(), client, ids, "watch"); err != nil {
		t.Fatal(err)
	}
	if want := []string{"watch", "read 1"}; !slices.Equal(client.received, want) {
		t.Errorf("got the tokens %q, want %q", client.received, want)
	}
}

func TestStoredNameIsStable(t *testing.T) {
	config := &Config{
		Table:      "notes",
		Where:      "NOT deleted",
		VertexType: "note",
		Columns:    []string{"count:like:in=like_count", "vertex_id=id"},
	}
	l, err := config.parseColumns()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := config.storedName(l), "notes e2530254ed0ed5cb"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
