package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// A write to a corrupt list stops the only replica of its shard, and the replica stops again after
// every restart. The check must name the remedy, and a restore must bring back the complete list.
func TestRestoreReplacesCorruptList(t *testing.T) {
	tc := startClusterWithReplication(t, 1, 1)
	const user, likes = 5, 50
	for i := range uint64(likes) {
		if _, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: bigLike(user, i+1)}); err != nil {
			t.Fatal(err)
		}
		tc.node(0).addLike(i+100, i+1)
	}

	backups := t.TempDir()
	liana := func(d *daemon, args ...string) {
		t.Helper()
		args = append(args, "--addr", d.info["grpc"])
		if out, err := exec.Command(testenv.Binary(t, "liana"), args...).CombinedOutput(); err != nil {
			t.Fatalf("liana %v: %v: %s", args, err, out)
		}
	}
	liana(tc.node(0), "backup", "create", backups)

	p := tc.nodes[0]
	p.overwriteList(graph.Vertex{Type: 1, ID: user}, graph.Out, []byte("not a list"))
	p.restart()
	report, err := tc.node(0).runCheck(testCtx(t), &pb.CheckRequest{})
	if !strings.Contains(fmt.Sprint(report.GetFindings()), "restore a backup") {
		t.Errorf("the check returned %v, %v; want the remedy", report, err)
	}
	if _, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(user, likes+1)}); err == nil {
		t.Fatal("a write to a corrupt list succeeded")
	}
	p.stop()
	again := launchWith(t, tc.proxy.env(p.name), testenv.StartArgs(p.dir, "--peer-addr", p.peer)...)
	poll.Until(t, "the restarted node reports the corruption", func() bool {
		return strings.Contains(again.stderr.String(), "corrupt")
	})
	again.signal(syscall.SIGKILL)
	again.wait()

	restored := startEmptyDaemon(t)
	liana(restored, "restore", backups)
	restored.addLike(user, likes+1)

	r, err := restored.graph.ListEdges(testCtx(t),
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
	restored.check()
}
