package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// Bots that follow each other are hidden with a popular note, while a leader is killed and a shard is split.
func TestSetOfVerticesSurvivesFailoverAndSplit(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testSetOfVerticesSurvivesFailoverAndSplit)
}

func testSetOfVerticesSurvivesFailoverAndSplit(t *testing.T) {
	const popular, likers, bots = 7, 1500, 1200
	tc := startThreeNodes(t, "--config", testenv.WriteFile(t, "jobs.yaml", "storage: {job_edges_per_second: 100}\n"))
	d := tc.node(0)
	d.addLikers(likers, popular)

	var set []client.Vertex
	var follows []*pb.Mutation
	for id := uint64(1); id <= bots; id++ {
		set = append(set, client.V("user", pb.FormatID(id)))
		follows = append(follows, &pb.Mutation{
			Op:    pb.MutationOp_ADD,
			Type:  "follow",
			SrcId: pb.FormatID(id),
			DstId: pb.FormatID(id%bots + 1),
		})
	}
	set = append(set, client.V("note", pb.FormatID(popular)))

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	if resp, err := d.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: follows}); len(resp.GetOutcomes()) == 0 {
		t.Fatal(err)
	}

	var addrs []string
	for i := range tc.nodes {
		addrs = append(addrs, tc.node(i).info["grpc"])
	}
	c, err := client.New(client.Config{Addrs: addrs, Dial: dialNode, RetryTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	finish := func(job client.SetJob, err error) {
		t.Helper()
		if err != nil || len(job.Unfinished) != len(set) {
			t.Fatalf("started %d of %d jobs with the error %v", len(job.Unfinished), len(set), err)
		}
		if _, err := c.WaitForJobs(ctx, set); err != nil {
			t.Fatal(err)
		}
	}
	wantLikes := func(ofPopular, ofOther uint64) {
		t.Helper()
		if a, b := d.countLikes(popular), d.countLikes(popular+1); a != ofPopular || b != ofOther {
			t.Fatalf("the notes have %d and %d likes, want %d and %d", a, b, ofPopular, ofOther)
		}
	}

	job, err := c.HideVertices(ctx, set)
	lost := tc.busiestLeader()
	tc.nodes[lost].kill()
	tc.restart(lost)
	tc.waitForStable()
	tc.split(0, graph.NumSlots/8)
	d = tc.node(0)
	finish(job, err)
	wantLikes(0, likers-bots)

	var hidden []string
	messages, err := receiveAll(d.admin.ListHiddenVertices(ctx, new(pb.ListHiddenVerticesRequest)))
	for _, m := range messages {
		for _, v := range m.Vertices {
			hidden = append(hidden, fmt.Sprint(v.Vertex.Type, v.Vertex.Id))
		}
	}
	slices.Sort(hidden)
	if err != nil || len(hidden) != len(set) || len(slices.Compact(hidden)) != len(set) {
		t.Errorf("listed %d hidden vertices with the error %v, want %d different ones", len(hidden), err, len(set))
	}

	exported := 0
	pages, err := receiveAll(d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{Vertex: note(popular)}))
	for _, page := range pages {
		exported += len(page.Edges)
	}
	if err != nil || exported != likers {
		t.Errorf("exported %d edges of the hidden note with the error %v, want %d", exported, err, likers)
	}

	finish(c.UnhideVertices(ctx, set))
	wantLikes(likers, likers)
	finish(c.DeleteVertices(ctx, set))
	wantLikes(0, likers-bots)
	d.check()
}
