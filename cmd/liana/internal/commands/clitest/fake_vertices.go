package commands

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// These fake methods simulate vertex jobs. A job that hides a vertex is done by the first GetVertexJob call.

func (f *fakeServer) DeleteVertex(_ context.Context, r *lianav1.DeleteVertexRequest) (*lianav1.VertexJob, error) {
	f.record("delete vertex", r)
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_DELETING, Total: 7}, nil
}

func (f *fakeServer) HideVertex(_ context.Context, r *lianav1.HideVertexRequest) (*lianav1.VertexJob, error) {
	f.record("hide vertex", r)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.states[cli.FormatVertex(r.Vertex)] = lianav1.VertexState_VERTEX_HIDDEN
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_HIDING, Total: 7}, nil
}

func (f *fakeServer) UnhideVertex(_ context.Context, r *lianav1.UnhideVertexRequest) (*lianav1.VertexJob, error) {
	f.record("unhide vertex", r)
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_ACTIVE}, nil
}

func (f *fakeServer) GetVertexJob(_ context.Context, r *lianav1.GetVertexJobRequest) (*lianav1.VertexJob, error) {
	f.record("vertex job", r)
	f.mu.Lock()
	defer f.mu.Unlock()
	state := cmp.Or(f.states[cli.FormatVertex(r.Vertex)], lianav1.VertexState_VERTEX_ACTIVE)
	return &lianav1.VertexJob{Vertex: r.Vertex, State: state, Total: 7, Done: 7}, nil
}

func (f *fakeServer) ListJobs(context.Context, *lianav1.ListJobsRequest) (*lianav1.ListJobsResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hasNoJobs {
		return new(lianav1.ListJobsResponse), nil
	}
	return &lianav1.ListJobsResponse{
		Vertices: []*lianav1.VertexJob{
			{
				Vertex: &lianav1.Vertex{Type: "user", Id: "8"}, State: lianav1.VertexState_VERTEX_DELETING,
				Total: 1000, Done: 10,
			},
		},
		Backfills: []*lianav1.Backfill{{VertexType: "user", Metric: "likes_received", Done: 0.25}},
	}, nil
}

func TestVertexCommands(t *testing.T) {
	f, addr := startFake(t)
	for _, c := range []struct{ line, name, shown string }{
		{"vertex delete user:42", "delete vertex", "deleting"},
		{"vertex delete user:42 --wait", "vertex job", "deleted"},
		{"vertex hide user:42 --wait", "vertex job", "hidden"},
		{"vertex unhide user:42", "unhide vertex", "active"},
		{"vertex status user:42", "vertex job", "hidden"},
		{"jobs", "", "25%"},
	} {
		out := mustRun(t, append(strings.Fields(c.line), "--addr", addr)...)
		if !strings.Contains(out, c.shown) {
			t.Errorf("%s shows %q, want %q", c.line, out, c.shown)
		}
		if c.name == "" {
			continue
		}
		f.mu.Lock()
		request := strings.ReplaceAll(fmt.Sprint(f.last[c.name]), "  ", " ")
		f.mu.Unlock()
		args, _, hasWriter := strings.Cut(request, " writer:")
		startsJob := c.name != "vertex job"
		if args != `vertex:{type:"user" id:"42"}` || hasWriter != startsJob {
			t.Errorf("%s sent request %s", c.line, request)
		}
	}
	liana("vertex", "delete", "nobody", "--addr", addr).expect(t, exitUsage, "VERTEX")
}

func (f *fakeServer) ClearEdges(_ context.Context, r *lianav1.ClearEdgesRequest) (*lianav1.VertexJob, error) {
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_ACTIVE, Clearing: true}, nil
}

// A key that is restricted to edge types may poll only with a type.
func TestClearWaitsForItsEdgeType(t *testing.T) {
	f, addr := startFake(t)
	mustRun(t, "edge", "clear", "user:42", "like", "--wait", "--addr", addr)
	f.mu.Lock()
	defer f.mu.Unlock()
	if req := f.last["vertex job"].(*lianav1.GetVertexJobRequest); req.GetType() != "like" {
		t.Errorf("polled with %v, want the type like", req)
	}
}

func TestUnhideOfDeletedVertexExplainsItself(t *testing.T) {
	t.Parallel()
	s := startNode(t, "")
	s.run("edge add user:1 like note:7")
	s.run("vertex hide note:7 --wait")
	if r := liana("vertex", "unhide", "note:7", "--wait", "--addr", s.addr); r.code != 0 || r.stderr != "" {
		t.Errorf("unhiding a hidden vertex: %+v", r)
	}
	s.run("vertex delete note:7 --wait")
	liana("vertex", "unhide", "note:7", "--addr", s.addr).expect(t, 0, "nothing to unhide", "docs/backup.md")
}
