package commands

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/cmd/liana/internal/commands/data"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// ratingsFile returns the path of MovieTweetings 100k (MIT license) from $LIANA_RATINGS, or "" if
// it is not set. Each line is user::item::rating::unix seconds.
func ratingsFile() string { return os.Getenv("LIANA_RATINGS") }

// After an import of MovieTweetings, every count and list must match the file in both directions.
func TestImportedRatingsMatchFile(t *testing.T) {
	testenv.Integration(t)
	file := ratingsFile()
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
	likes := testscale.RaiseForLong(10_000, data.DemoLikes)
	importAndCompare(t, generatedRatings(t, likes), likes)
}

// generatedRatings writes the oldest demo likes in the format of ratingsFile and returns the path.
func generatedRatings(t *testing.T, likes int) string {
	t.Helper()
	var b strings.Builder
	for _, l := range data.GenerateLikes(11, likes) {
		fmt.Fprintf(&b, "%07d::%d::7::%d\n", l.User, l.Note, l.Time/1e6)
	}
	file := filepath.Join(t.TempDir(), "ratings.dat")
	if err := os.WriteFile(file, []byte(b.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// entry is an expected edge in a vertex's edge list: the vertex at the other end and the edge's time.
type entry struct {
	neighbor uint64
	time     int64
}

// lists maps each vertex ID to its expected edges, newest first.
type lists map[uint64][]entry

// readRatings parses a ratings file and returns the expected outgoing and incoming edge lists.
func readRatings(t *testing.T, file string) (out, in lists) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	out, in = lists{}, lists{}
	for line := range bytes.Lines(text) {
		f := strings.Split(strings.TrimSpace(string(line)), "::")
		var n [4]uint64
		for i := range n {
			if n[i], err = strconv.ParseUint(f[i], 10, 64); err != nil {
				t.Fatal(err)
			}
		}
		out[n[0]] = append(out[n[0]], entry{n[1], int64(n[3]) * 1e6})
		in[n[1]] = append(in[n[1]], entry{n[0], int64(n[3]) * 1e6})
	}
	for _, all := range []lists{out, in} {
		for _, l := range all {
			slices.SortFunc(l, func(a, b entry) int {
				return cmp.Or(cmp.Compare(b.time, a.time), cmp.Compare(b.neighbor, a.neighbor))
			})
		}
	}
	return out, in
}

// importAndCompare imports a file into a new server and compares all lists with the file.
func importAndCompare(t *testing.T, file string, likes int) (vertices int) {
	t.Helper()
	s := startNode(t, "")
	r := liana(append([]string{"-o", "json"},
		importArgs(s.addr, file, "--columns", "src,dst,-,time_s", "--ignore-columns=3", "--delimiter=::",
			"--progress-file", filepath.Join(t.TempDir(), "progress"))...)...)
	r.expect(t, 0)
	var c importer.Counts
	if err := json.Unmarshal([]byte(r.stdout), &c); err != nil {
		t.Fatal(err)
	}
	if int(c.Read) != likes || int(c.Created) != likes {
		t.Fatalf("imported %+v", c)
	}
	conn, err := grpc.NewClient(s.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	out, in := readRatings(t, file)
	g := lianav1.NewGraphClient(conn)
	compareLists(t, g, "user", lianav1.Direction_OUT, out)
	compareLists(t, g, "note", lianav1.Direction_IN, in)
	if text := s.run("check"); !strings.Contains(text, "clean") {
		t.Errorf("check printed %s, want a clean result", text)
	}
	return len(out) + len(in)
}

func compareLists(t *testing.T, g lianav1.GraphClient, vertexType string, d lianav1.Direction, want lists) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(8)
	ids := slices.Sorted(maps.Keys(want))
	for part := range slices.Chunk(ids, 1000) {
		// Compare the total edge counts with want, and also the counts of edges older than an arbitrary like.
		middle := want[part[len(part)/2]][0].time
		workers.Go(func() error { return compareCounts(ctx, g, vertexType, d, part, want, math.MaxInt64) })
		workers.Go(func() error { return compareCounts(ctx, g, vertexType, d, part, want, middle) })
		workers.Go(func() error {
			for _, id := range part {
				err := compareList(ctx, g, &lianav1.Vertex{Type: vertexType, Id: lianav1.FormatID(id)}, d, want[id])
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

// compareCounts checks the server's edge count for each vertex in ids against want. until is the cutoff time.
func compareCounts(
	ctx context.Context, g lianav1.GraphClient, vertexType string, d lianav1.Direction, ids []uint64, want lists,
	until int64,
) error {
	req := &lianav1.BatchCountEdgesRequest{Lists: []*lianav1.ListKind{{Type: "like", Direction: d}}}
	if until != math.MaxInt64 {
		req.Window = &lianav1.Window{Until: &until}
	}
	for _, id := range ids {
		req.Vertices = req.Vertices.Append(&lianav1.Vertex{Type: vertexType, Id: lianav1.FormatID(id)})
	}
	resp, err := g.BatchCountEdges(ctx, req)
	if err != nil {
		return err
	}
	for i, id := range ids {
		n := uint64(0)
		for _, e := range want[id] {
			if e.time < until {
				n++
			}
		}
		if resp.Counts[i] != n {
			return fmt.Errorf("%s:%d: count %d before %d, the file has %d", vertexType, id, resp.Counts[i], until, n)
		}
	}
	return nil
}

// compareList reads every page of v's likes in direction d, and returns an error if they differ from want.
func compareList(
	ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex, d lianav1.Direction, want []entry,
) error {
	req := &lianav1.ListEdgesRequest{Vertex: v, Type: "like", Direction: d, PageSize: 500}
	at := 0
	for {
		page, err := g.ListEdges(ctx, req)
		if err != nil {
			return err
		}
		for _, e := range page.Edges {
			neighbor := e.Dst
			if d == lianav1.Direction_IN {
				neighbor = e.Src
			}
			if at >= len(want) || neighbor.Id != lianav1.FormatID(want[at].neighbor) || e.Time != want[at].time {
				return fmt.Errorf("%v: entry %d has ID %d and time %d, which does not match the file",
					v, at, lianav1.IntID(neighbor.Id), e.Time)
			}
			at++
		}
		req.PageToken = page.NextPageToken
		if req.PageToken == "" {
			break
		}
	}
	if at != len(want) {
		return fmt.Errorf("%v: %d edges listed, the file has %d", v, at, len(want))
	}
	return nil
}
