package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// A write to a corrupt list stops the only replica of its shard, and the replica stops again after
// every restart. Recovery must rebuild the complete list from the inverse edges.
func TestRecoverListsRebuildsCorruptList(t *testing.T) {
	tc := startClusterWithReplication(t, 1, 1)
	const user, likes = 5, 50
	for i := range uint64(likes) {
		if _, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: bigLike(user, i+1)}); err != nil {
			t.Fatal(err)
		}
		tc.node(0).addLike(i+100, i+1)
	}
	p := tc.nodes[0]
	p.overwriteList(graph.Vertex{Type: 1, ID: user}, graph.Out, []byte("not a list"))
	p.restart()
	if _, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(user, likes+1)}); err == nil {
		t.Fatal("a write to a corrupt list succeeded")
	}
	p.stop()
	again := launchWith(t, tc.proxy.env(p.name), testenv.StartArgs(p.dir, "--peer-addr", p.peer)...)
	poll.Until(t, "the restarted node reports the corruption", func() bool {
		return strings.Contains(again.stderr.String(), "corrupt")
	})
	if code, _, stderr := runInProcess("recover", "lists", "--data-dir", p.dir); code != exitFailed ||
		!strings.Contains(stderr, "in use") {
		t.Errorf("recovery of a running node: exit code %d, %s", code, stderr)
	}
	again.signal(syscall.SIGKILL)
	again.wait()

	known := fmt.Sprintf("user:%d like: unreadable; %d edges can be recovered", user, likes)
	for _, step := range []struct{ flag, want string }{
		{"--yes=false", known}, {"--yes=false", "Nothing was changed"}, {"--yes", known},
		{"--yes", "All edge lists are readable"},
	} {
		code, output, stderr := runInProcess("recover", "lists", step.flag, "--data-dir", p.dir)
		if code != exitOK || !strings.Contains(output, step.want) {
			t.Fatalf("%s: %d, %s%s", step.flag, code, output, stderr)
		}
	}
	if kept, err := filepath.Glob(filepath.Join(p.dir, "lists-*.rows")); len(kept) != 1 {
		t.Errorf("files with saved rows: got %q, %v; want one", kept, err)
	}

	p.restart()
	if r, err := tc.node(0).runCheck(testCtx(t), &pb.CheckRequest{Repair: true}); err != nil || r.GetFaults() > 0 {
		t.Errorf("repair: %v, %q", err, r.GetFindings())
	}
	r, err := tc.node(0).graph.ListEdges(testCtx(t),
		&pb.ListEdgesRequest{Vertex: like(user, 1).Src, Type: "like", PageSize: 100})
	if err != nil || len(r.GetEdges()) != likes+1 {
		t.Fatalf("%d likes, want %d: %v", len(r.GetEdges()), likes+1, err)
	}
	for _, e := range r.GetEdges() {
		note := pb.IntID(e.GetDst().GetId())
		if note <= likes && e.GetProperties()["text"] != incompressibleText(user) {
			t.Errorf("the like of note %d lost its properties", note)
		}
	}
	tc.verifyConsistent()
}
