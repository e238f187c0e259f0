package node_test

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// These functions extend feedModel with labels, newest neighbors and the reads of single lists.

const feedLabels = "abcd"

func (m *feedModel) label() string { return string(feedLabels[m.rng.IntN(len(feedLabels))]) }

// setAttributes gives e random labels and sometimes an expiry that the test does not reach.
func (m *feedModel) setAttributes(e *pb.Edge) {
	for _, label := range feedLabels {
		if m.rng.IntN(2) == 0 && (e.Type == "like" || len(e.Labels) == 0) {
			e.Labels = append(e.Labels, string(label))
		}
	}
	if m.rng.IntN(3) == 0 {
		e.ExpireAt = time.Now().Add(time.Hour).UnixMicro()
	}
}

// listKind returns a random kind of list whose edge type has labels, and a vertex that can own it.
func (m *feedModel) listKind() (kind *pb.ListKind, owner string) {
	switch m.rng.IntN(5) {
	case 0:
		return &pb.ListKind{Type: "friend", Direction: pb.Direction(1 + m.rng.IntN(2))}, m.pick(4, "user")
	case 1:
		return &pb.ListKind{Type: "like", Direction: pb.Direction_IN}, m.pick(4, "note", "comment")
	case 2:
		return &pb.ListKind{Type: "like", Direction: pb.Direction_OUT, NeighborType: "note"}, m.pick(4, "user")
	}
	return &pb.ListKind{Type: "like", Direction: pb.Direction_OUT}, m.pick(4, "user")
}

func listTops(kind *pb.ListKind, limits ...uint32) (tops []*pb.ListTop) {
	for _, limit := range limits {
		tops = append(tops, &pb.ListTop{List: kind, Limit: limit})
	}
	return tops
}

func (m *feedModel) addLabelReads(req *pb.GetVerticesRequest) {
	kinds := []*pb.ListKind{{Type: "liked_by"}}
	for range 2 {
		kind, _ := m.listKind()
		kinds = append(kinds, kind)
	}
	for _, kind := range kinds {
		filtered := proto.CloneOf(kind)
		filtered.Label = m.label()
		req.Counts = append(req.Counts, filtered)
		req.TopLabels = append(req.TopLabels, listTops(kind, 1+m.rng.Uint32N(4))...)
		req.NewestNeighbors = slices.Concat(req.NewestNeighbors,
			listTops(kind, 1+m.rng.Uint32N(4)), listTops(filtered, 1+m.rng.Uint32N(2)))
	}
	req.Vertices = req.Vertices.Append(feedVertex("note:0")) // This makes the direction of liked_by plausible.
}

type feedEdge struct {
	*pb.Edge
	neighbor string
}

// list returns the selected edges of a vertex, newest first. window may be nil.
func (m *feedModel) list(owner string, kind *pb.ListKind, window *pb.Window) (edges []feedEdge) {
	for key, e := range m.edges {
		if kind.Direction == pb.Direction_IN && kind.Type != "liked_by" { // An inverse name has one direction.
			key[0], key[2] = key[2], key[0]
		}
		inList := key[0] == owner && key[1] == kind.Type && strings.HasPrefix(key[2], kind.NeighborType)
		hasLabel := kind.Label == "" || slices.Contains(e.Labels, kind.Label)
		if inList && hasLabel && inWindow(window, e.Time) {
			edges = append(edges, feedEdge{e, key[2]})
		}
	}
	slices.SortFunc(edges, func(a, b feedEdge) int { return cmp.Compare(b.Time, a.Time) })
	return edges
}

func topLabels(edges []feedEdge, n uint32) *pb.LabelCounts {
	counts, out := map[string]uint64{}, &pb.LabelCounts{}
	for _, e := range edges {
		for _, label := range e.Labels {
			counts[label]++
		}
	}
	for _, label := range slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	}) {
		if len(out.Top) < int(n) {
			out.Top = append(out.Top, &pb.LabelCount{Label: label, Count: counts[label]})
		} else {
			out.Other += counts[label]
		}
	}
	return out
}

func appendLabelsRow(column *pb.LabelsColumn, row *pb.LabelCounts) {
	for _, c := range row.Top {
		if !slices.Contains(column.Labels, c.Label) {
			column.Labels = append(column.Labels, c.Label)
		}
		column.LabelIndexes = append(column.LabelIndexes, uint32(slices.Index(column.Labels, c.Label)))
		column.Counts = append(column.Counts, c.Count)
	}
	column.Offsets = append(column.Offsets, uint32(len(column.Counts)))
	column.Other = append(column.Other, row.Other)
}

func (m *feedModel) addListTops(want *pb.GetVerticesResponse, req *pb.GetVerticesRequest, names []string) {
	for _, top := range req.TopLabels {
		column := &pb.LabelsColumn{Offsets: []uint32{0}}
		for _, name := range names {
			appendLabelsRow(column, topLabels(m.list(name, top.List, nil), top.Limit))
		}
		want.TopLabels = append(want.TopLabels, column)
	}
	for _, top := range req.NewestNeighbors {
		column := &pb.NeighborsColumn{}
		for _, name := range names {
			newest, edges := &pb.Neighbors{}, m.list(name, top.List, nil)
			for _, e := range edges[:min(len(edges), int(top.Limit))] {
				newest.Vertices = append(newest.Vertices, feedVertex(e.neighbor))
			}
			column.Values = append(column.Values, newest)
		}
		want.NewestNeighbors = append(want.NewestNeighbors, column)
	}
}

// checkList compares CountEdges, BatchCountEdges and ListEdges of a random list with the model.
func (m *feedModel) checkList(t *testing.T, n feedNode) {
	t.Helper()
	kind, owner := m.listKind()
	req := &pb.ListEdgesRequest{
		Vertex: feedVertex(owner), Type: kind.Type, Direction: kind.Direction, NeighborType: kind.NeighborType,
		PageSize: 1 + m.rng.Int32N(2), Skip: m.rng.Uint64N(4) / 3, Consistency: &pb.Consistency{Token: m.token},
		Order: []pb.Order{pb.Order_NEWEST_FIRST, pb.Order_OLDEST_FIRST}[m.rng.IntN(2)],
	}
	// The model does not know how string IDs are ordered.
	byID := m.rng.IntN(2) == 0 && (kind.Direction == pb.Direction_IN || kind.NeighborType != "")
	if byID {
		req.Order = []pb.Order{pb.Order_ID_DESCENDING, pb.Order_ID_ASCENDING}[m.rng.IntN(2)]
	} else if m.rng.IntN(2) == 0 {
		req.Window = &pb.Window{Since: new(1 + m.rng.Int64N(4e8)), Until: new(6e8 + m.rng.Int64N(4e8)), Allow1970: true}
	}
	if req.Window != nil && kind.Type != "friend" {
		checkLabelsInWindowAreRejected(t, n, req)
		req.Window = nil
	}
	checkCount := func(label string, top uint32, want *pb.CountEdgesResponse) {
		t.Helper()
		var got *pb.CountEdgesResponse
		untilSuccess(t, func() (err error) {
			got, err = n.CountEdges(t.Context(), &pb.CountEdgesRequest{
				Vertex: req.Vertex, Type: req.Type, Direction: req.Direction, NeighborType: req.NeighborType,
				Window: req.Window, Consistency: req.Consistency, Label: label, TopLabels: top,
			})
			return err
		})
		want.Token = got.Token
		if !proto.Equal(got, want) {
			t.Fatalf("count of %v, label %q, top %d: got %v, want %v", req, label, top, got, want)
		}
	}
	all, top, unfiltered := m.list(owner, kind, req.Window), 1+m.rng.Uint32N(4), proto.CloneOf(kind)
	checkCount("", top, &pb.CountEdgesResponse{Count: uint64(len(all)), Labels: topLabels(all, top)})
	kind.Label = m.label()
	edges := m.list(owner, kind, req.Window)
	checkCount(kind.Label, 0, &pb.CountEdgesResponse{Count: uint64(len(edges))})
	untilSuccess(t, func() error {
		got, err := n.BatchCountEdges(t.Context(), &pb.BatchCountEdgesRequest{
			Vertices: pb.NewVertexBatch(req.Vertex), Lists: []*pb.ListKind{unfiltered, kind}, Window: req.Window,
			Consistency: req.Consistency,
		})
		if want := []uint64{uint64(len(all)), uint64(len(edges))}; err == nil && !slices.Equal(got.Counts, want) {
			t.Fatalf("counts of %s, %v: got %v, want %v", owner, kind, got.Counts, want)
		}
		return err
	})
	if byID {
		slices.SortFunc(edges, func(a, b feedEdge) int { return cmp.Compare(b.neighbor, a.neighbor) })
	}
	if req.Order == pb.Order_OLDEST_FIRST || req.Order == pb.Order_ID_ASCENDING {
		slices.Reverse(edges)
	}
	req.Label = kind.Label
	checkPages(t, n, req, edges[min(len(edges), int(req.Skip)):])
}

func checkPages(t *testing.T, n feedNode, req *pb.ListEdgesRequest, want []feedEdge) {
	t.Helper()
	var got []*pb.Edge
	for more := true; more && len(got) <= len(want); more = req.PageToken != "" {
		var page *pb.ListEdgesResponse
		untilSuccess(t, func() (err error) { page, err = n.ListEdges(t.Context(), req); return err })
		got, req.Skip, req.PageToken = append(got, page.Edges...), 0, page.NextPageToken
		if req.PageToken != "" {
			other := proto.CloneOf(req)
			other.Label = []string{"", "other"}[len(got)%2]
			_, err := n.ListEdges(t.Context(), other)
			wantInvalid(t, err, "page_token")
		}
	}
	if !slices.EqualFunc(got, want, func(got *pb.Edge, want feedEdge) bool {
		return got.Time == want.Time && slices.Equal(got.Labels, want.Labels) && got.ExpireAt == want.ExpireAt
	}) {
		t.Fatalf("%v:\n got %v\nwant %v", req, got, want)
	}
}

// checkLabelsInWindowAreRejected combines the window of req with labels. Its edge type must have `labels: many`.
func checkLabelsInWindowAreRejected(t *testing.T, n feedNode, req *pb.ListEdgesRequest) {
	t.Helper()
	const remedy = "give it an edge type of its own"

	for _, count := range []*pb.CountEdgesRequest{{Label: "a"}, {TopLabels: 1}} {
		count.Vertex, count.Type, count.Direction, count.Window = req.Vertex, req.Type, req.Direction, req.Window
		_, err := n.CountEdges(t.Context(), count)
		wantInvalid(t, err, remedy)
	}

	_, err := n.BatchCountEdges(t.Context(), &pb.BatchCountEdgesRequest{
		Vertices: pb.NewVertexBatch(req.Vertex),
		Lists: []*pb.ListKind{
			{Type: req.Type, Direction: req.Direction}, {Type: req.Type, Direction: req.Direction, Label: "a"},
		},
		Window: req.Window,
	})
	wantInvalid(t, err, remedy)

	labeled := proto.CloneOf(req)
	labeled.Label = "a"
	_, err = n.ListEdges(t.Context(), labeled)
	wantInvalid(t, err, remedy)
}

func wantInvalid(t *testing.T, err error, text string) {
	t.Helper()
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an InvalidArgument error with %q", err, text)
	}
}

// checkHidden checks that the labels of a user's edges disappear while the user is hidden, and then return.
func (m *feedModel) checkHidden(t *testing.T, n feedNode) {
	const name = "user:3"
	user, all := feedVertex(name), maps.Clone(m.edges)
	check := func(state pb.VertexState) {
		untilSuccess(t, func() error {
			job, err := n.GetVertexJob(t.Context(), &pb.GetVertexJobRequest{Vertex: user})
			if err != nil || job.State == state {
				return err
			}
			return fmt.Errorf("the state is %v, want %v", job.State, state)
		})
		for range 5 {
			req := m.request()
			req.Consistency.Level = pb.ReadLevel_LINEARIZABLE
			m.check(t, n, req)
		}
	}
	checked(n.HideVertex(t.Context(), &pb.HideVertexRequest{Vertex: user}))(t)
	maps.DeleteFunc(m.edges, func(key [3]string, _ *pb.Edge) bool { return key[0] == name || key[2] == name })
	check(pb.VertexState_VERTEX_HIDDEN)
	checked(n.UnhideVertex(t.Context(), &pb.UnhideVertexRequest{Vertex: user}))(t)
	m.edges = all
	check(pb.VertexState_VERTEX_ACTIVE)
}

// checkLongList reads labels from a list that has one variant with a label index and one without.
func (m *feedModel) checkLongList(t *testing.T, n feedNode) {
	batch := &pb.MutateEdgesRequest{Allow1970: true, Token: m.token}
	for i := range 600 {
		e, id := &pb.Edge{Type: "like", Time: 1 + m.rng.Int64N(1e9)}, fmt.Sprint(1000+i)
		m.setAttributes(e)
		m.edges[[3]string{"user:0", "like", "note:" + id}] = e
		batch.Mutations = append(batch.Mutations, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "like", SrcId: "0", DstType: "note", DstId: id, Time: e.Time,
			Labels: e.Labels, ExpireAt: e.ExpireAt,
		})
	}
	fresh := &pb.Consistency{Token: checked(n.MutateEdges(t.Context(), batch))(t).Token}
	user, all, filtered := feedVertex("user:0"), &pb.ListKind{Type: "like"}, &pb.ListKind{Type: "like", Label: "b"}
	m.check(t, n, &pb.GetVerticesRequest{
		Vertices: pb.NewVertexBatch(user), Counts: []*pb.ListKind{filtered}, TopLabels: listTops(all, 2),
		NewestNeighbors: listTops(filtered, 20), Consistency: fresh,
	})
	checkPages(t, n, &pb.ListEdgesRequest{Vertex: user, Type: "like", Label: "b", Skip: 50, Consistency: fresh},
		m.list("user:0", filtered, nil)[50:])
}

func checkLabelErrors(t *testing.T, n feedNode) {
	for want, req := range map[string]*pb.CountEdgesRequest{
		`label: edge type "favorite"`:      {Type: "favorite", Label: "a"},
		`top_labels: edge type "favorite"`: {Type: "favorite", TopLabels: 1},
		"top_labels: 257":                  {Type: "like", TopLabels: 257},
		"label: cannot be combined":        {Type: "like", Label: "a", TopLabels: 1},
	} {
		req.Vertex = feedVertex("user:1")
		_, err := n.CountEdges(t.Context(), req)
		wantInvalid(t, err, want)
	}
	_, err := n.ListEdges(t.Context(), &pb.ListEdgesRequest{Vertex: feedVertex("user:1"), Type: "favorite", Label: "a"})
	wantInvalid(t, err, `label: edge type "favorite"`)
}

// checkLabelsOverJSON uses vertices that the model does not know.
func checkLabelsOverJSON(t *testing.T, n feedNode) {
	const (
		edge   = `"src": {"type": "user", "id": 5000}, "type": "like", "dst": {"type": "note", "id": 5000}`
		like   = "/v1/vertices/user/5000/edges/like/note/5000"
		likers = "/v1/vertices/note/5000/edges/liked_by"
		fresh  = "consistency.level=LINEARIZABLE&"
		top    = `[{"list": {"type": "liked_by"}, "limit": 1}]`
	)
	for _, c := range []struct{ method, path, body, want string }{
		{"POST", "/v1/edges", `{"edge": {` + edge + `, "labels": ["5", "a", "b", "é"], "expire_at": 9000000000000000}}`,
			`"created":true`},
		{"DELETE", like + "?labels=a&labels=b", "", `"previous_label":"a"`},
		{"GET", likers + ":count?" + fresh + "label=%C3%A9", "", `"count":"1"`},
		{"GET", likers + ":count?" + fresh + "label=b", "", `"count":"0"`},
		{"GET", likers + ":count?" + fresh + "top_labels=1", "", `{"top":[{"label":"5","count":"1"}],"other":"1"}`},
		{"GET", likers + "?" + fresh + "label=5", "", `"labels":["5","é"],"expire_at":"9000000000000000"`},
		{"GET", likers + "?label=%FF", "", "INVALID_"},
		{"POST", "/v1/vertices:batchGet", `{"top_labels": ` + top + `, "newest_neighbors": ` + top +
			`, "vertices": {"types": ["note"], "ids": [5000]}, "consistency": {"level": "LINEARIZABLE"}}`,
			`{"labels":["5"],"offsets":[0,1],"label_indexes":[0],"counts":["1"],"other":["1"]}],` +
				`"newest_neighbors":[{"values":[{"vertices":[{"type":"user","id":"5000"}]}]}]`},
		{"DELETE", like + "?conditions.type=favorite", "", "INVALID_"},
		{"POST", "/v1/edges:delete", `{` + edge + `, "conditions": [{"type": "favorite"}]}`, "CONDITION_FAILED"},
		{"POST", "/v1/edges:delete", `{` + edge + `, "conditions": [{"type": "favorite", "absent": true}]}`,
			`"changed":true`},
	} {
		req := checked(http.NewRequestWithContext(t.Context(), c.method, "http://"+n.Info().HTTPAddr+c.path,
			strings.NewReader(c.body)))(t)
		req.Header.Set("Content-Type", "application/json")
		if _, got := send(t, req); !strings.Contains(got, c.want) {
			t.Errorf("%s %s: got %s, want %s", c.method, c.path, got, c.want)
		}
	}
}

func inWindow(w *pb.Window, at int64) bool {
	if w == nil {
		return true
	}
	return at >= *w.Since && at < *w.Until
}
