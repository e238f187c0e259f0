package data_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// lockstepChangesServer sends a response for each token, and waits for a write of the command after each.
type lockstepChangesServer struct {
	lianav1.UnimplementedChangesServer
	tokens  []string
	written chan struct{}
}

const changesPerResponse = 5

func (f *lockstepChangesServer) Watch(
	_ *lianav1.WatchRequest, s grpc.ServerStreamingServer[lianav1.WatchResponse],
) error {
	change := &lianav1.Change{Counter: &lianav1.CounterRef{Key: "k"}}
	changes := slices.Repeat([]*lianav1.Change{change}, changesPerResponse)
	for _, token := range f.tokens {
		if err := s.Send(&lianav1.WatchResponse{Changes: changes, ResumeToken: token}); err != nil {
			return err
		}

		select {
		case <-f.written:
		case <-s.Context().Done():
		}
	}
	return status.Error(codes.PermissionDenied, "the key was revoked")
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestWatchWritesEachResponseOnceBeforeItSavesTheToken(t *testing.T) {
	server := &lockstepChangesServer{tokens: []string{"a", "", "b"}, written: make(chan struct{}, 100)}
	fake := &clitest.FakeServer{Changes: server}
	file := filepath.Join(t.TempDir(), "token")

	type write struct {
		lines int
		saved string
	}
	var got []write
	stdout := writerFunc(func(p []byte) (int, error) {
		saved, _ := os.ReadFile(file) // The file does not exist at first.
		got = append(got, write{bytes.Count(p, []byte("\n")), string(saved)})
		server.written <- struct{}{}
		return len(p), nil
	})

	args := []string{"watch", "-o", "json", "--progress-file", file, "--addr", fake.Serve(t)}
	code := commands.Run(t.Context(), args, commands.Config{Stdout: stdout, Stderr: t.Output()})

	want := []write{{changesPerResponse, ""}, {changesPerResponse, "a\n"}, {changesPerResponse, "a\n"}}
	if code == 0 || !slices.Equal(got, want) {
		t.Errorf("got exit code %d and the writes %+v, want a failure and %+v", code, got, want)
	}
}
