package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func (d *daemon) schema() *pb.GetSchemaResponse {
	d.t.Helper()
	s, err := d.admin.GetSchema(testCtx(d.t), &pb.GetSchemaRequest{})
	if err != nil {
		d.t.Fatal(err)
	}
	return s
}

// withEdgeType returns the YAML of s with an additional edge type.
func withEdgeType(s *pb.GetSchemaResponse, name string, id int) string {
	return s.GetYaml() + fmt.Sprintf("    - {name: %s, id: %d, from: user, to: note}\n", name, id)
}

// addEdgeOfType adds an edge and waits for its inverse.
func (d *daemon) addEdgeOfType(name string, src, dst uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	e := like(src, dst)
	e.Type = name
	_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
	return err
}

func (d *daemon) awaitType(name string) {
	d.t.Helper()
	slowPoll.UntilSuccess(d.t, "all shards accept the type "+name, func() error {
		var failed error
		for i := range uint64(20) { // Cover all shards as source and as destination.
			if err := d.addEdgeOfType(name, 700+i, i+1); err != nil {
				failed = err
			}
		}
		return failed
	})
}

// Any node accepts a schema change, and nodes that were down receive it later. Of several
// conflicting changes, exactly one succeeds.
func TestSchemaChangeReachesAllNodes(t *testing.T) { simulate(t, testSchemaChangeReachesAllNodes) }

func testSchemaChangeReachesAllNodes(t *testing.T) {
	tc := startThreeNodes(t)
	tc.node(0).addLike(1, 1)
	down := tc.nodes[2].markDown()
	down.signal(syscall.SIGKILL)
	down.wait()
	tc.await("the other nodes lead all shards", allHaveLeaders)

	first := tc.node(0).schema()
	resp, err := tc.node(1).admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: withEdgeType(first, "bookmark", 77)})
	if err != nil || !resp.GetChanged() || resp.GetVersion() != first.GetVersion()+1 {
		t.Fatalf("%v, %v", resp, err)
	}
	tc.node(0).awaitType("bookmark")
	resp, err = tc.node(0).admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: withEdgeType(first, "bookmark", 77)})
	if err != nil || resp.GetChanged() {
		t.Errorf("repeated PutSchema: got %v, %v; want no change", resp, err)
	}
	for _, bad := range []string{
		first.GetYaml(), strings.Replace(withEdgeType(first, "bookmark", 77), "name: follow", "name: followed", 1),
	} {
		_, err := tc.node(0).admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: bad})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("removing or renaming a type: got %v, want InvalidArgument", err)
		}
	}

	tc.restart(2)
	tc.node(2).awaitType("bookmark")
	if got := tc.node(2).schema(); got.GetVersion() != first.GetVersion()+1 {
		t.Errorf("the node that was down has version %d", got.GetVersion())
	}

	// These concurrent changes all use the same type ID.
	second := tc.node(0).schema()
	var won atomic.Int32
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() {
			resp, err := tc.node(i%3).admin.PutSchema(testCtx(t),
				&pb.PutSchemaRequest{Yaml: withEdgeType(second, fmt.Sprint("pick", i), 78)})
			switch {
			case err == nil && resp.GetChanged():
				won.Add(1)
			case status.Code(err) != codes.InvalidArgument:
				t.Errorf("change %d: %v, %v", i, resp, err)
			}
		})
	}
	wg.Wait()
	if won.Load() != 1 {
		t.Errorf("%d conflicting changes succeeded, want 1", won.Load())
	}
	waitForEqualSchemas(t, tc)
}

func waitForEqualSchemas(t *testing.T, tc *testCluster) {
	t.Helper()
	slowPoll.Until(t, "all nodes have the same schema", func() bool {
		texts := map[string]bool{}
		for i := range tc.nodes {
			texts[tc.node(i).schema().GetYaml()] = true
		}
		return len(texts) == 1
	})
}
