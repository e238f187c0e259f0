package migrate_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestExportOmitsHiddenEdgesOnlyOnRequest(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "")
	for _, edge := range []string{
		"user:1 like note:1", "user:1 like note:2", "user:2 like note:1", "user:2 like note:2", "user:3 like note:2",
		"user:1 follow user:1", "user:2 follow user:1", "user:2 favorite note:2", "user:2 like comment:1",
	} {
		n.Run("edge add " + edge)
	}
	export := func(flags string) []string { return slices.Sorted(strings.Lines(n.Run("export edges " + flags))) }

	// The numbers are those of the visible edges.
	affected := map[string]int{
		"": 4, "--edge-type like": 3, "--edge-type follow": 0, "--vertex-type note": 3, "--vertex user:2": 3,
	}
	unaffected := []string{"--edge-type favorite", "--vertex-type comment", "--vertex user:3", "--vertex user:1"}
	before := make(map[string][]string)
	for flags := range affected {
		before[flags] = export(flags)
	}
	for _, flags := range unaffected {
		before[flags] = export(flags)
	}

	n.Run("vertex hide user:1 note:1 --wait")
	for flags, visible := range affected {
		n.Want("export edges "+flags, "error:.*is hidden; add --hidden include")
		if got := export(flags + " --hidden include"); !slices.Equal(got, before[flags]) {
			t.Errorf("%q: got %q, want %q", flags, got, before[flags])
		}
		if got := export(flags + " --hidden omit"); len(got)-1 != visible {
			t.Errorf("%q: got %q, want a header and %d edges", flags, got, visible)
		}
	}
	for _, flags := range unaffected {
		if got := export(flags); !slices.Equal(got, before[flags]) {
			t.Errorf("%q: got %q, want %q", flags, got, before[flags])
		}
	}
}

// Each export stream takes a snapshot, which pauses the cluster's writes. An export must therefore open only one
// stream, however many vertices are hidden.
func TestExportReadsHiddenEdgesFromOneSnapshot(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, mixedIDSchema)
	const users = 8
	for i := range users {
		n.Run(fmt.Sprintf("edge add user:u%d like note:%d --prop k=%[1]d", i, i%3))
		n.Run(fmt.Sprintf("edge add user:u%d friend user:u%d", i, (i+1)%users))
		n.Run(fmt.Sprintf("edge add user:u%d follow user:u%d", i, i/2))
	}

	streams := 0
	count := func(
		ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer,
		opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		streams++
		return open(ctx, desc, conn, method, opts...)
	}
	conn, err := grpc.NewClient(n.Addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStreamInterceptor(count))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	read := func(policy export.HiddenPolicy) (edges []string) {
		reader := export.Reader{Admin: lianav1.NewAdminClient(conn), Console: cli.Console{Stderr: io.Discard}}
		_, err := reader.Edges(t.Context(), "", policy, func(e *lianav1.Edge) error {
			edges = append(edges, fmt.Sprint(cli.FormatEdge(e), e.GetTime(), e.GetProperties()))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(edges)
		return edges
	}
	want := read(export.OmitHidden)
	if len(want) != 3*users {
		t.Fatalf("got %d edges, want %d", len(want), 3*users)
	}

	n.Run("vertex hide user:u0 user:u1 user:u5 note:1 --wait")
	streams = 0
	if got := read(export.IncludeHidden); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if streams != 1 {
		t.Errorf("the export opened %d streams, want 1", streams)
	}
}
