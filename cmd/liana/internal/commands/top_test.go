package commands

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (f *fakeServer) GetActivity(context.Context, *lianav1.GetActivityRequest) (*lianav1.GetActivityResponse, error) {
	node := func(id string) *lianav1.NodeActivity {
		return &lianav1.NodeActivity{
			Node: id, DiskFreeBytes: 53e9, MemoryBytes: 8e8,
			Points: []*lianav1.ActivityPoint{
				{
					Reads:  &lianav1.CallActivity{Rate: 1234, P99: 0.0021},
					Writes: &lianav1.CallActivity{Rate: 56, Failures: 0.5}, Cpu: 0.25,
				},
			},
			Callers: []*lianav1.CallerActivity{{Caller: "feed (k1)", Rate: 450, RateLimited: 2}},
			Methods: []*lianav1.MethodActivity{
				{Method: "liana.v1.Graph/HasEdge", Calls: &lianav1.CallActivity{Rate: 700, P50: 0.0002, P99: 0.002}},
			},
		}
	}
	return &lianav1.GetActivityResponse{
		Nodes: []*lianav1.NodeActivity{node("aaaa-1"), node("bbbb-2")}, UnreachableNodes: []string{"cccc-3"},
	}, nil
}

func (f *fakeServer) ListLongest(context.Context, *lianav1.ListLongestRequest) (*lianav1.ListLongestResponse, error) {
	return &lianav1.ListLongestResponse{Lists: []*lianav1.LongList{
		{Vertex: &lianav1.Vertex{Type: "note", Id: "7"}, Type: "like", Direction: lianav1.Direction_IN, Count: 98765},
	}}, nil
}

func (f *fakeServer) GetHeatMap(context.Context, *lianav1.GetHeatMapRequest) (*lianav1.GetHeatMapResponse, error) {
	note := &lianav1.Vertex{Type: "note", Id: "9"}
	return &lianav1.GetHeatMapResponse{HotVertices: []*lianav1.HotVertex{
		{Minute: 1, Key: "views", Writes: 500},
		{Minute: 1, Vertex: note, Reads: 300, Writes: 1},
		{Minute: 2, Vertex: note, Reads: 400, Writes: 2},
	}}, nil
}

func TestTop(t *testing.T) {
	_, addr := startFake(t)
	out := mustRun(t, "top", "--once", "--addr", addr)
	for _, text := range []string{
		"aaaa ", "1234", "2.1ms", "node cccc-3 is unreachable", "Graph/HasEdge", "1400.0", "98765", "like in",
	} {
		if !strings.Contains(out, text) {
			t.Errorf("top lacks %q:\n%s", text, out)
		}
	}
	for _, rows := range []string{
		"feed (k1) 900.0 4.0", "note:9 700 3 counter views 0 500", "user:8 deleting 1000 10",
		"user likes_received backfilling 25%",
	} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), rows) {
			t.Errorf("top lacks %q:\n%s", rows, out)
		}
	}
	var seen struct {
		Activity struct{ Nodes []any }
		Hot      []hotVertex `json:"hot_vertices"`
	}
	err := json.Unmarshal([]byte(mustRun(t, "top", "-o", "json", "--addr", addr)), &seen)
	if err != nil || len(seen.Activity.Nodes) != 2 || len(seen.Hot) != 2 {
		t.Errorf("json: %v, %v", seen, err)
	}
	liana("top", "--refresh-interval", "1ms", "--addr", addr).expect(t, exitUsage, "--refresh-interval")
}

func TestTopExplainsEmptyTables(t *testing.T) {
	var out strings.Builder
	topSnapshot{}.print(&out)
	_, belowNodes, _ := strings.Cut(out.String(), "\n")
	if strings.Contains(belowNodes, "\t") || !strings.Contains(belowNodes, "no calls") {
		t.Errorf("want explanations instead of headers, got:\n%s", &out)
	}
}
