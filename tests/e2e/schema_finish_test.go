package e2e

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// authorSchema returns a schema with the given metrics of users, and further options of the views of notes.
func authorSchema(userMetrics, viewOptions string) string {
	return fmt.Sprintf(`
vertices: [{name: user, metrics: [{name: credit}, %s]}, {name: note, metrics: [{name: views%s}]}]
edges: [{name: like, from: user, to: note}, {name: published, from: user, to: note}]
`, userMetrics, viewOptions)
}

const (
	likesReceived      = "{name: received, derived: {sum: like, over: published}}"
	dailyLikesReceived = "{name: received, derived: {sum: like, over: published}, periods: {step: 1d, keep: 7d}}"
	viewsReceived      = "{name: received, derived: {sum: views, over: published}}"
	authoredNotes      = 600
)

// publishNotes gives user 1 authoredNotes notes, each with one like and one view.
func (d *daemon) publishNotes() {
	edges, views := new(pb.MutateEdgesRequest), new(pb.BatchIncrByRequest)
	for id := range uint64(authoredNotes) {
		edges.Mutations = append(edges.Mutations,
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "published", SrcId: "1", DstId: pb.FormatID(id)},
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "2", DstId: pb.FormatID(id)})
		views.Increments = append(views.Increments,
			&pb.Increment{Counter: &pb.CounterRef{Vertex: note(id), Metric: "views"}, Delta: 1})
	}

	d.retryWrite(func(ctx context.Context) error {
		_, err := d.graph.MutateEdges(ctx, edges)
		return err
	})
	if _, err := d.counters.BatchIncrBy(testCtx(d.t), views); err != nil {
		d.t.Fatal(err)
	}
}

func (d *daemon) mustPutSchema(yaml string) *pb.PutSchemaResponse {
	d.t.Helper()
	resp, err := d.admin.PutSchema(testCtx(d.t), &pb.PutSchemaRequest{Yaml: yaml, Confirm: true})
	if err != nil {
		d.t.Fatal(err)
	}
	return resp
}

// readsOfReceived returns the ways to read the metric "received" of user 1 through a node.
func readsOfReceived(t *testing.T, d *daemon) map[string]func() (int64, error) {
	ref := &pb.CounterRef{Vertex: user(1), Metric: "received"}
	redis := dialRESP(t, d.info["resp"])
	lastReply := func(commands ...[]string) (int64, error) {
		var reply respReply
		for _, args := range commands {
			var err error
			if reply, err = redis.do(args...); err != nil {
				return 0, err
			}
		}
		if len(reply.items) == 1 {
			reply = reply.items[0]
		}
		if reply.kind != '$' {
			return 0, fmt.Errorf("the reply is %v", reply)
		}
		return strconv.ParseInt(reply.text, 10, 64)
	}

	return map[string]func() (int64, error){
		"Get": func() (int64, error) {
			resp, err := d.counters.Get(testCtx(t), &pb.GetCounterRequest{Counter: ref})
			if err != nil {
				return 0, err
			}
			return resp.Counters[0].Value, nil
		},
		"GetVertices": func() (int64, error) {
			resp, err := d.graph.GetVertices(testCtx(t), &pb.GetVerticesRequest{
				Vertices: new(pb.VertexBatch).Append(user(1)), Metrics: []string{"received"},
			})
			if err != nil {
				return 0, err
			}
			return resp.Metrics[0].Values[0], nil
		},
		"HGET": func() (int64, error) { return lastReply([]string{"HGET", "user:1", "received"}) },
		"MULTI": func() (int64, error) {
			return lastReply([]string{"MULTI"}, []string{"HGET", "user:1", "received"}, []string{"EXEC"})
		},
	}
}

func TestDerivedCounterIsCompleteOrRefused(t *testing.T) {
	for name, change := range map[string][2]string{
		"new sum of edges":    {"", likesReceived},
		"new sum of a metric": {"", viewsReceived},
		"new periods":         {likesReceived, dailyLikesReceived},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) { testDerivedCounterIsCompleteOrRefused(t, change[0], change[1]) })
		})
	}
}

func testDerivedCounterIsCompleteOrRefused(t *testing.T, before, after string) {
	// The low rate makes the backfill last for several seconds.
	tc := startClusterWithReplication(t, 1, 1,
		"--schema", testenv.WriteFile(t, "schema.yaml", authorSchema(before, "")),
		"--config", testenv.WriteFile(t, "jobs.yaml", "storage: {job_edges_per_second: 100}\n"))
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	tc.waitForStable()
	d := tc.node(0)
	d.publishNotes()

	put := d.mustPutSchema(authorSchema(after, ""))
	saved := d.schema()
	if put.Pending || !strings.Contains(fmt.Sprint(put.Warnings), "liana jobs") {
		t.Errorf("got %v, want a warning about the derived counter", put)
	}

	// A new counter does not disturb the readers of all metrics.
	all, err := d.counters.Get(testCtx(t), &pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: user(1)}})
	if before == "" && len(all.GetCounters()) != 1 {
		t.Errorf("all metrics: got %v, %v; want only the complete one", all, err)
	}
	if before != "" && reason(err) != "COUNTER_NOT_READY" {
		t.Errorf("all metrics: got %v, %v; want a refusal", all, err)
	}

	_, err = receiveAll(d.admin.ExportVertices(testCtx(t),
		&pb.ExportVerticesRequest{VertexType: "user", Metrics: []string{"received"}}))
	if reason(err) != "COUNTER_NOT_READY" {
		t.Errorf("export: got %v, want a refusal", err)
	}

	reads := readsOfReceived(t, d)
	for name, read := range readsOfReceived(t, gateway.daemon()) {
		reads[name+" of the gateway"] = read
	}
	refusals := map[string]int{}
	slowPoll.Until(t, "the backfill has ended", func() bool {
		jobs, err := d.graph.ListJobs(testCtx(t), new(pb.ListJobsRequest))
		hasEnded := err == nil && len(jobs.Backfills) == 0
		for name, read := range reads {
			switch got, err := read(); {
			case !hasEnded && strings.Contains(fmt.Sprint(err), "is being computed"):
				refusals[name]++
			case err != nil || got != authoredNotes:
				t.Fatalf("%s: got %d, %v; want %d", name, got, err, authoredNotes)
			}
		}
		return hasEnded
	})
	if len(refusals) != len(reads) {
		t.Errorf("only these reads were refused: %v", refusals)
	}

	// The end of the backfill has not made the file outdated.
	d.mustPutSchema(withEdgeType(saved, "bookmark", 77))
}

func TestClusterConfirmsPendingPeriods(t *testing.T) { simulate(t, testClusterConfirmsPendingPeriods) }

func testClusterConfirmsPendingPeriods(t *testing.T) {
	tc := startClusterWithReplication(t, 1, 1, "--schema", testenv.WriteFile(t, "schema.yaml", authorSchema("", "")))
	other := tc.join()
	tc.waitForStable()
	d := tc.node(0)
	slowPoll.UntilSuccess(t, "the cluster accepts a rebalance", func() error {
		_, err := receiveAll(d.cluster.Rebalance(testCtx(t), new(pb.RebalanceRequest)))
		return err
	})
	tc.waitForStable()

	other.kill()
	text := authorSchema("", ", periods: {step: 1h, keep: 1d}") + "rankings: [{name: top, metric: views, window: 2h}]"
	if put := d.mustPutSchema(text); !put.Pending {
		t.Fatalf("got %v, want a pending change", put)
	}
	getRanking := func() (*pb.GetRankingResponse, error) {
		return d.graph.GetRanking(testCtx(t), &pb.GetRankingRequest{Name: "top"})
	}
	if got, err := getRanking(); !strings.Contains(fmt.Sprint(err), "no complete period") {
		t.Errorf("got %v, %v; want the ranking to be refused", got, err)
	}

	other.restart()
	views := &pb.CounterRef{Vertex: note(1), Metric: "views"}
	window := &pb.Window{Since: new(time.Now().Add(-time.Hour).UnixMicro())}
	slowPoll.UntilSuccess(t, "a window can be read", func() error {
		_, err := d.counters.Get(testCtx(t), &pb.GetCounterRequest{Counter: views, Window: window})
		return err
	})

	d.retryWrite(func(ctx context.Context) error {
		_, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: &pb.Increment{Counter: views, Delta: 1}})
		return err
	})
	slowPoll.Until(t, "the ranking has the note", func() bool {
		got, _ := getRanking()
		return len(got.GetEntries()) == 1
	})
}

func TestRuleThatOmitsStoredDataNeedsConfirmation(t *testing.T) {
	simulate(t, testRuleThatOmitsStoredDataNeedsConfirmation)
}

func testRuleThatOmitsStoredDataNeedsConfirmation(t *testing.T) {
	const like = "name: like,"
	text := strings.Replace(authorSchema("", ""), like, like+" labels: one,", 1)
	d := startClusterWithReplication(t, 1, 1, "--schema", testenv.WriteFile(t, "schema.yaml", text)).node(0)
	changes := map[string]string{
		"ttl":            strings.Replace(text, like, like+" ttl: 30d,", 1),
		"max_out_degree": strings.Replace(text, like, like+" max_out_degree: 5,", 1),
		"conflicts":      strings.Replace(text, like, like+" conflicts: {by_time: 7d},", 1),
		"allowed_labels": strings.Replace(text, like, like+" allowed_labels: [up],", 1),
		"min and max":    strings.Replace(text, "name: views", "name: views, max: 0", 1),
	}

	for option, changed := range changes {
		resp, err := d.admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: changed, DryRun: true})
		if err != nil || resp.ConfirmationReason != "" {
			t.Errorf("%s without data: got %v, %v; want no question", option, resp, err)
		}
	}

	d.publishNotes()
	for option, changed := range changes {
		_, err := d.admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: changed})
		if reason(err) != "CONFIRMATION_REQUIRED" || !strings.Contains(err.Error(), option) {
			t.Errorf("%s: got %v, want a question that names the option", option, err)
		}
	}

	// A rule that becomes looser covers all data.
	version := d.mustPutSchema(changes["max_out_degree"]).GetVersion()
	if _, err := d.admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: text, IfVersion: version}); err != nil {
		t.Error(err)
	}
}
