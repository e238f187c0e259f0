package clitest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/data"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// RatingsFile returns the path of MovieTweetings 100k (MIT license) from $LIANA_RATINGS, or "" if
// it is not set. Each line is user::item::rating::unix seconds.
func RatingsFile() string { return os.Getenv("LIANA_RATINGS") }

// AllRatings is the largest number of likes that GeneratedRatings can write.
const AllRatings = data.DemoLikes

// GeneratedRatings writes the newest demo likes in the format of RatingsFile and returns the path.
func GeneratedRatings(t *testing.T, likes int) string {
	t.Helper()
	var b strings.Builder
	for _, l := range data.GenerateLikes(11, likes, time.Date(2013, 9, 2, 0, 0, 0, 0, time.UTC)) {
		fmt.Fprintf(&b, "%07d::%d::7::%d\n", l.User, l.Note, l.Time/1e6)
	}
	file := filepath.Join(t.TempDir(), "ratings.dat")
	if err := os.WriteFile(file, []byte(b.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// Entry is an expected edge in a vertex's edge list: the vertex at the other end and the edge's time.
type Entry struct {
	Neighbor uint64
	Time     int64
}

// Lists maps each vertex ID to its expected edges, newest first.
type Lists map[uint64][]Entry

// ReadRatings parses a ratings file and returns the expected outgoing and incoming edge lists.
func ReadRatings(t *testing.T, file string) (out, in Lists) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	out, in = Lists{}, Lists{}
	for line := range bytes.Lines(text) {
		f := strings.Split(strings.TrimSpace(string(line)), "::")
		var n [4]uint64
		for i := range n {
			if n[i], err = strconv.ParseUint(f[i], 10, 64); err != nil {
				t.Fatal(err)
			}
		}
		out[n[0]] = append(out[n[0]], Entry{n[1], int64(n[3]) * 1e6})
		in[n[1]] = append(in[n[1]], Entry{n[0], int64(n[3]) * 1e6})
	}
	for _, all := range []Lists{out, in} {
		for _, l := range all {
			slices.SortFunc(l, func(a, b Entry) int {
				return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(b.Neighbor, a.Neighbor))
			})
		}
	}
	return out, in
}

// CompareCounts checks the server's edge count for each vertex in ids against want. until is the cutoff time.
func CompareCounts(
	ctx context.Context, g lianav1.GraphClient, vertexType string, d lianav1.Direction, ids []uint64, want Lists,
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
			if e.Time < until {
				n++
			}
		}
		if resp.Counts[i] != n {
			return fmt.Errorf("%s:%d: count %d before %d, the file has %d", vertexType, id, resp.Counts[i], until, n)
		}
	}
	return nil
}

// CompareList reads every page of v's likes in direction d, and returns an error if they differ from want.
func CompareList(
	ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex, d lianav1.Direction, want []Entry,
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
			if at >= len(want) || neighbor.Id != lianav1.FormatID(want[at].Neighbor) || e.Time != want[at].Time {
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
