package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const largestSchema = `vertices:
  - {name: user, ids: string}
  - {name: note, metrics: [{name: views}]}
rankings:
  - {name: likers, count: like}
edges:
  - {name: like, from: user, to: note, labels: many}
`

// largestBatch returns the number of mutations or increments in a request. With the race detector, the largest
// requests exceed the server's own timeouts. That build only looks for races on their paths, so it uses smaller ones.
func largestBatch() int { return testscale.LowerForShort(graph.MaxBatch, 500) }

// largestCommand returns the number of arguments of a RESP command.
func largestCommand() int { return testscale.LowerForShort(1<<16, 2000) }

// largestRun sends the largest requests through a gateway, so that they and their changes cross peer
// connections. Each request goes to one shard. All clients have gRPC's default limit of 4 MiB.
type largestRun struct {
	t       *testing.T
	gateway *daemon
	storage []*clusterNode
	user    *pb.Vertex
	want    sinktest.Data
	calls   int
	// firstNote is the first of the notes that the last request has changed.
	firstNote int

	sink        sinkConsumer
	onlySink    bool
	watched     sinktest.Data
	resumeToken string
	backups     string
}

func TestLargestRequestsReachEveryReader(t *testing.T) {
	testenv.Integration(t)
	buildProgram(t, "liana") // The build must not count toward the deadline of a step.
	// The consumers and the liana command decode hundreds of megabytes. lianad ignores the variable.
	t.Setenv("GOGC", "400")
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	t.Run("kafka", func(t *testing.T) {
		broker := sinktest.StartBroker(t)
		r := startLargestRun(t, broker.Config())
		consumer := broker.NewConsumer(t)
		defer consumer.Close()
		r.sink = sinkConsumer{Copy: consumer.Copy, poll: consumer.Poll}
		r.gateway.untilCLISucceeds("backup", "create", r.backups)
		r.addData()
		r.removeAndRestoreData()
	})
	t.Run("redis", func(t *testing.T) {
		server := redistest.Start(t)
		r := startLargestRun(t, "sink: {redis: {addrs: '"+server.Addr+"'}}\n")
		client := server.NewClient()
		defer client.Close()
		consumer := sinktest.NewStreamConsumer(client, "liana:changes")
		r.sink = sinkConsumer{Copy: consumer.Copy, poll: consumer.Poll}
		r.onlySink = true // The other readers do not depend on the sink.
		r.addData()       // These are the largest events.
	})
}

func startLargestRun(t *testing.T, sinkConfig string) *largestRun {
	config := sinkConfig + "\nstorage: {job_edges_per_second: 1000000}\n" + onlyRedisConfig

	// Read replicas would keep the largest responses off the links between the storage nodes.
	tc := startClusterWithReplication(t, 2, 1, "--read-replicas=0", "--redis", redistest.Start(t).Addr,
		"--config", testenv.WriteFile(t, "config.yaml", config),
		"--schema", testenv.WriteFile(t, "schema.yaml", largestSchema))
	r := &largestRun{
		t: t, storage: tc.nodes[:2], gateway: tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon(),
		user: &pb.Vertex{Type: "user", Id: strings.Repeat("u", graph.MaxStringID)},
		want: sinktest.NewData(), watched: sinktest.NewData(), backups: t.TempDir(),
	}
	return r
}

func largeEdge() sinktest.Edge {
	return sinktest.Edge{
		Time: time.Now().UnixMicro(),
		// JSON needs six bytes for a control character.
		Properties: map[string]string{"p": strings.Repeat("\x01abcdefghi", 95)},
	}
}

func (r *largestRun) addData() {
	r.putLargestSchema()
	r.incrementCounters()
	r.setCountersOverRESP()
	edge := largeEdge()
	r.mutate(&pb.Mutation{Op: pb.MutationOp_ADD, Time: edge.Time, Properties: edge.Properties}, &edge)
	r.checkReaders("adds")

	// These mutations are small, but each change has the old and the new properties.
	edge.Labels = strings.Split("0123456789abcdef", "")
	r.mutate(&pb.Mutation{Op: pb.MutationOp_ADD, Labels: edge.Labels}, &edge)
	r.checkReaders("labels")
}

func (r *largestRun) removeAndRestoreData() {
	labeled := sinktest.Data{Edges: maps.Clone(r.want.Edges), Counters: r.want.Counters}
	labeledAt := r.gateway.latestRecoverableTime(r.backups)

	r.untilSuccess("hide", func(ctx context.Context) error {
		_, err := r.gateway.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: r.user})
		return err
	})
	clear(r.want.Edges)
	r.checkReaders("hiding")
	r.untilSuccess("unhide", func(ctx context.Context) error {
		_, err := r.gateway.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: r.user})
		return err
	})
	maps.Copy(r.want.Edges, labeled.Edges)
	r.checkReaders("unhiding")
	r.mutate(&pb.Mutation{Op: pb.MutationOp_DELETE}, nil)
	r.checkReaders("deletes")
	r.addAndRemoveByJobs()

	deletedAt := r.gateway.latestRecoverableTime(r.backups)
	for at, want := range map[string]sinktest.Data{labeledAt: labeled, deletedAt: r.want} {
		restored := startEmptyDaemon(r.t)
		restored.untilCLISucceeds("restore", r.backups, "--to-time", at, "--restore-erased")
		r.untilSuccess("restore to "+at, func(ctx context.Context) error { return checkExport(ctx, restored, want) })
	}
}

// addAndRemoveByJobs adds likes of other notes, so that the last restore still depends on the earlier deletes.
// A clear and the deletion of the user then each remove more edges than one message could hold.
func (r *largestRun) addAndRemoveByJobs() {
	edge := largeEdge()
	middle := edge.Time + int64(largestBatch()/2)
	var ms []*pb.Mutation
	for i := range largestBatch() {
		ms = append(ms, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "like", SrcId: r.user.Id, DstId: fmt.Sprint(largestBatch() + i),
			Time: edge.Time, Properties: edge.Properties,
		})
		r.want.Edges[r.likeKey(largestBatch()+i)] = edge
		edge.Time++
	}
	r.firstNote = largestBatch()
	r.send(ms)
	r.checkReaders("more adds")

	r.untilSuccess("clear", func(ctx context.Context) error {
		_, err := r.gateway.graph.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: r.user, Type: "like", Until: middle})
		return err
	})
	maps.DeleteFunc(r.want.Edges, func(_ sinktest.EdgeKey, e sinktest.Edge) bool { return e.Time < middle })
	r.checkReaders("the clear")

	r.untilSuccess("delete", func(ctx context.Context) error {
		_, err := r.gateway.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: r.user})
		return err
	})
	clear(r.want.Edges)
	r.firstNote += largestBatch() / 2
	r.checkReaders("the deletion")
}

func (r *largestRun) likeKey(note int) sinktest.EdgeKey {
	return sinktest.EdgeKey{Src: "user:" + r.user.Id, Type: "like", Dst: fmt.Sprint("note:", note)}
}

func (r *largestRun) untilSuccess(what string, call func(context.Context) error) {
	r.t.Helper()
	r.gateway.untilSuccess(what, call)
}

// putLargestSchema makes the largest single record of a change log.
func (r *largestRun) putLargestSchema() {
	labels := make([]string, 256)
	for i := range labels {
		labels[i] = fmt.Sprintf("l%0*d", graph.MaxLabelBytes-1, i)
	}
	text := largestSchema
	for i := range 30 { // One more type would exceed the limit of 512 KiB.
		text += fmt.Sprintf("  - {name: e%d, from: note, to: note, labels: one, allowed_labels: [%s]}\n",
			i, strings.Join(labels, ","))
	}
	r.gateway.untilCLISucceeds("schema", "put", testenv.WriteFile(r.t, "large.yaml", text))
}

// fullRequests divides items of equal size among as few requests as possible.
func fullRequests[T proto.Message](items []T) [][]T {
	const room, tagBytes = 4<<20 - 100, 3
	return slices.Collect(slices.Chunk(items, room/(tagBytes+proto.Size(items[len(items)-1]))))
}

// mutate applies a mutation to each of the user's likes. want is the resulting edge, or nil.
func (r *largestRun) mutate(template *pb.Mutation, want *sinktest.Edge) {
	ms := make([]*pb.Mutation, largestBatch())
	for i := range ms {
		m := proto.CloneOf(template)
		m.Type, m.SrcId, m.DstId = "like", r.user.Id, fmt.Sprint(i)
		ms[i] = m
		key := r.likeKey(i)
		delete(r.want.Edges, key)
		if want != nil {
			r.want.Edges[key] = *want
		}
	}
	r.send(ms)
}

// send applies mutations in requests of the largest size.
func (r *largestRun) send(ms []*pb.Mutation) {
	for _, batch := range fullRequests(ms) {
		r.calls++
		req := &pb.MutateEdgesRequest{Mutations: batch, RequestId: fmt.Sprint(r.calls)}
		r.untilSuccess("MutateEdges", func(ctx context.Context) error {
			resp, err := r.gateway.graph.MutateEdges(ctx, req)
			if len(resp.GetErrors()) > 0 {
				return errors.New(resp.Errors[0].Message)
			}
			return err
		})
	}
}

// incrementCounters sends increments that each log a counter, a quota and a receipt.
func (r *largestRun) incrementCounters() {
	var increments []*pb.Increment
	for i := 0; len(increments) < largestBatch(); i++ {
		key := fmt.Sprintf("%0*d", graph.MaxCounterKey, i)
		if graph.SlotOfKey(key) < graph.NumSlots/4 {
			increments = append(increments, &pb.Increment{
				Counter: &pb.CounterRef{Key: key}, Delta: 1, Receipt: strings.Repeat("r", graph.MaxReceipt),
				Quota: &pb.Quota{Name: strings.Repeat("q", graph.MaxQuotaName), Limit: 1, PeriodSeconds: 3600},
			})
		}
	}
	req := &pb.BatchIncrByRequest{Increments: fullRequests(increments)[0], RequestId: "increments"}
	for _, increment := range req.Increments {
		r.want.Counters[increment.Counter.Key] = 1
	}
	r.untilSuccess("BatchIncrBy", func(ctx context.Context) error {
		resp, err := r.gateway.counters.BatchIncrBy(ctx, req)
		if failures := resp.GetErrors(); len(failures) > 0 {
			return errors.New(failures[0].Message)
		}
		return err
	})
}

// setCountersOverRESP sends a command that is just within the limits of 65,536 arguments and 1 MiB.
func (r *largestRun) setCountersOverRESP() {
	args := []string{"MSET"}
	for i := 0; len(args)+2 <= largestCommand(); i++ {
		key := fmt.Sprintf("%018d", i)
		if graph.SlotOfKey(key) < graph.NumSlots/4 {
			args = append(args, key, "2")
			r.want.Counters[key] = 2
		}
	}
	client := dialRESP(r.t, r.gateway.info["resp"])
	r.untilSuccess("MSET", func(context.Context) error {
		reply, err := client.do(args...)
		if err == nil && reply.text != "OK" {
			return errors.New(reply.text)
		}
		return err
	})
}

func (r *largestRun) checkReaders(after string) {
	r.t.Log("checking the readers after", after)
	r.sink.PollUntil(r.t, r.sink.poll, func(c *sinktest.Copy) error { return c.Equal(r.want) })
	if r.onlySink {
		return
	}
	r.untilSuccess("the watch after "+after, r.checkWatch)
	r.untilSuccess("the ranking after "+after, r.checkRanking)
	r.untilSuccess("the cache after "+after, r.checkCache)
	r.gateway.untilCLISucceeds("backup", "run", r.backups, "--once")
}

func copyEdge(to sinktest.Data, e *pb.Edge) sinktest.EdgeKey {
	key := sinktest.EdgeKey{Src: "user:" + e.Src.Id, Type: e.Type, Dst: "note:" + e.Dst.Id}
	to.Edges[key] = sinktest.Edge{Time: e.Time, Properties: e.Properties, Labels: e.Labels}
	return key
}

func forEachMessage[T any](stream interface{ Recv() (*T, error) }, visit func(*T)) error {
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		visit(message)
	}
}

func (r *largestRun) checkWatch(ctx context.Context) error {
	stream, err := r.gateway.changes.Watch(ctx,
		&pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST, ResumeToken: r.resumeToken, UntilCaughtUp: true})
	if err != nil {
		return err
	}
	err = forEachMessage(stream, func(resp *pb.WatchResponse) {
		for _, c := range resp.Changes {
			if c.Kind == pb.ChangeKind_COUNTER_CHANGED {
				r.watched.Counters[c.Counter.Key] = c.Value
				continue
			}
			key := copyEdge(r.watched, c.Edge)
			if c.Kind == pb.ChangeKind_EDGE_DELETED {
				delete(r.watched.Edges, key)
			}
		}
		if resp.ResumeToken != "" {
			r.resumeToken = resp.ResumeToken
		}
	})
	return errors.Join(err, r.watched.Equal(r.want))
}

func (r *largestRun) checkRanking(ctx context.Context) error {
	resp, err := r.gateway.graph.GetRanking(ctx, &pb.GetRankingRequest{Name: "likers"})
	if err != nil {
		return err
	}
	total := 0
	for _, e := range resp.Entries {
		total += int(e.Count)
	}
	if total != len(r.want.Edges) {
		return fmt.Errorf("the ranking counts %d edges, want %d", total, len(r.want.Edges))
	}
	return nil
}

// checkCache requires a correct count from Redis, which serves an entry only if the feeder has caught up.
func (r *largestRun) checkCache(ctx context.Context) error {
	before := r.gateway.cacheMetric("redis", "hits_total", "")
	r.calls++
	id, want := r.firstNote+r.calls%100, 0
	if _, liked := r.want.Edges[r.likeKey(id)]; liked {
		want = 1
	}
	for range 2 {
		resp, err := r.gateway.graph.CountEdges(ctx, &pb.CountEdgesRequest{
			Vertex: note(uint64(id)), Type: "like", Direction: pb.Direction_IN,
		})
		if err != nil || int(resp.Count) != want {
			return fmt.Errorf("got %v and error %v, want the count %d", resp, err, want)
		}
	}
	resp, err := r.gateway.graph.CountEdges(ctx, &pb.CountEdgesRequest{Vertex: r.user, Type: "like"})
	if err != nil || int(resp.Count) != len(r.want.Edges) {
		return fmt.Errorf("got %v and error %v, want the count %d", resp, err, len(r.want.Edges))
	}
	if r.gateway.cacheMetric("redis", "hits_total", "") == before {
		return errors.New("no read was served by Redis")
	}
	for _, n := range r.storage {
		if lag := n.daemon().cacheMetric("feeder", "lag_seconds", ""); lag > 1 {
			return fmt.Errorf("a feeder is %v s behind", lag)
		}
	}
	return nil
}

func checkExport(ctx context.Context, d *daemon, want sinktest.Data) error {
	got := sinktest.NewData()
	edges, err := d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{})
	if err != nil {
		return err
	}
	err = forEachMessage(edges, func(resp *pb.ExportEdgesResponse) {
		for _, e := range resp.Edges {
			copyEdge(got, e)
		}
	})
	if err != nil {
		return err
	}
	counters, err := d.admin.ExportCounters(ctx, &pb.ExportCountersRequest{})
	if err != nil {
		return err
	}
	err = forEachMessage(counters, func(resp *pb.ExportCountersResponse) {
		for _, c := range resp.Counters {
			got.Counters[c.Key] = c.Value
		}
	})
	return errors.Join(err, got.Equal(want))
}

func (d *daemon) untilSuccess(what string, call func(context.Context) error) {
	d.t.Helper()
	ctx := testCtx(d.t)
	var previous error // The last error may only report the deadline.
	for err := call(ctx); err != nil; err = call(ctx) {
		if ctx.Err() != nil {
			d.t.Fatalf("%s: %.1000v", what, errors.Join(previous, err))
		}
		previous = err
		time.Sleep(100 * time.Millisecond)
	}
}

func (d *daemon) cliOutput(args ...string) (string, error) {
	out, err := exec.Command(buildProgram(d.t, "liana"), append(args, "--addr", d.info["grpc"])...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, exit.Stderr)
	}
	return string(out), err
}

func (d *daemon) untilCLISucceeds(args ...string) (out string) {
	d.t.Helper()
	d.untilSuccess(strings.Join(args, " "), func(context.Context) (err error) {
		out, err = d.cliOutput(args...)
		return err
	})
	return out
}

// latestRecoverableTime returns the latest time that `liana backup list` shows.
func (d *daemon) latestRecoverableTime(location string) string {
	out := d.untilCLISucceeds("backup", "list", location)
	return out[strings.LastIndex(out, " ")+1 : len(out)-1]
}

// The test follows the steps of "All replicas stop at one entry" in docs/recovery.md that need no other version.
func TestRestoreAfterApplyFailsOnAllReplicas(t *testing.T) {
	testenv.Integration(t)
	tc, backups := startCluster(t, 3), t.TempDir()
	buildProgram(t, "liana") // The build must not count toward the deadline of a step.
	tc.node(0).addLike(1, 1)
	tc.node(0).untilCLISucceeds("backup", "create", backups)
	tc.node(0).addLike(2, 1)
	tc.node(0).untilCLISucceeds("backup", "run", backups, "--once")

	// A leader trusts the rows in a delivery from another node. This is a codec.Delivery from shard 1 whose only
	// row has an unknown version.
	poison := []byte{0x03, 0, 0, 1, 0, 0, 0, 0, 0, 1, 1, 0xff}
	tc.node(0).untilSuccess("the failure", func(ctx context.Context) error {
		var errs []error
		for _, n := range tc.nodes {
			client, err := peer.DialClient(n.peer, nil, nil)
			if err != nil {
				return err
			}
			_, err = client.Deliver(ctx, 0, poison)
			errs = append(errs, err, client.Close())
		}
		out, _ := tc.node(0).cliOutput("status")
		if strings.Count(out, "replica_failed") < 2 { // The last replica may never learn of the commit.
			return fmt.Errorf("the deliveries returned %v, and the status is %s", errs, out)
		}
		return nil
	})
	for _, n := range tc.nodes {
		n.kill()
	}

	fresh := startEmptyDaemon(t)
	fresh.untilCLISucceeds("restore", backups, "--to-time", fresh.latestRecoverableTime(backups))
	fresh.untilCLISucceeds("check")
	if got := fresh.countLikes(1); got != 2 {
		t.Errorf("the new cluster has %d likes, want 2", got)
	}
}
