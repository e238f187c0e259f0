package migrate_test

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// After an import of MovieTweetings, every count and list must match the file in both directions.
func TestImportedRatingsMatchFile(t *testing.T) {
	testenv.Integration(t)
	file := clitest.RatingsFile()
	if file == "" {
		t.Skip("set LIANA_RATINGS to the ratings.dat file of MovieTweetings 100k")
	}
	vertices := importAndCompare(t, file, 100_000)
	if vertices != 27_060 {
		t.Errorf("%d vertices compared, the file has 27,060", vertices)
	}
}

// TestGeneratedRatingsMatchFile is like TestImportedRatingsMatchFile, but uses generated data.
func TestGeneratedRatingsMatchFile(t *testing.T) {
	t.Parallel()
	likes := testscale.RaiseForLong(10_000, clitest.AllRatings)
	importAndCompare(t, clitest.GeneratedRatings(t, likes), likes)
}

// importAndCompare imports a file into a new server and compares all lists with the file.
func importAndCompare(t *testing.T, file string, likes int) (vertices int) {
	t.Helper()
	s := clitest.StartNode(t, "")
	r := clitest.Run(append([]string{"-o", "json"},
		clitest.ImportArgs(s.Addr, file, "--columns", "src,dst,-,time_s", "--ignore-columns=3", "--delimiter=::",
			"--progress-file", filepath.Join(t.TempDir(), "progress"))...)...)
	r.Expect(t, 0)
	var c importer.Counts
	if err := json.Unmarshal([]byte(r.Stdout), &c); err != nil {
		t.Fatal(err)
	}
	if int(c.Read) != likes || int(c.Created) != likes {
		t.Fatalf("imported %+v", c)
	}
	conn, err := grpc.NewClient(s.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	out, in := clitest.ReadRatings(t, file)
	g := lianav1.NewGraphClient(conn)
	compareLists(t, g, "user", lianav1.Direction_OUT, out)
	compareLists(t, g, "note", lianav1.Direction_IN, in)
	if text := s.Run("check"); !strings.Contains(text, "clean") {
		t.Errorf("check printed %s, want a clean result", text)
	}
	return len(out) + len(in)
}

func compareLists(t *testing.T, g lianav1.GraphClient, vertexType string, d lianav1.Direction, want clitest.Lists) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(8)
	ids := slices.Sorted(maps.Keys(want))
	for part := range slices.Chunk(ids, 1000) {
		// Compare the total edge counts with want, and also the counts of edges older than an arbitrary like.
		middle := want[part[len(part)/2]][0].Time
		workers.Go(func() error { return clitest.CompareCounts(ctx, g, vertexType, d, part, want, math.MaxInt64) })
		workers.Go(func() error { return clitest.CompareCounts(ctx, g, vertexType, d, part, want, middle) })
		workers.Go(func() error {
			for _, id := range part {
				err := clitest.CompareList(ctx, g, &lianav1.Vertex{Type: vertexType, Id: lianav1.FormatID(id)}, d,
					want[id])
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := workers.Wait(); err != nil {
		t.Fatal(err)
	}
}
