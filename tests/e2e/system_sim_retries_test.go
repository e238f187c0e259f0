package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/dedupe"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// brokenLinkProcedure breaks links while the clients run. It adds no other fault, because no call may fail.
func brokenLinkProcedure() procedure {
	inject := func(s *systemRun, rng *rand.Rand) {
		for range 3 {
			if s.abortOn(s.awaitCluster(rng, "free of problems", isHealthy)) != nil {
				return
			}
			sleepBetween(rng, 0, 2000)

			nodes, both := rng.Perm(len(s.cluster.nodes)), rng.Intn(2) == 0
			name := fmt.Sprintf("broken link from %s to %s, both directions: %t",
				s.cluster.nodes[nodes[0]].peer, s.cluster.nodes[nodes[1]].peer, both)
			end := s.recordFault(name)
			result := s.cluster.breakLink(nodes[0], nodes[1], both)
			end()

			if err := result.check(rerouteLimit); err != nil {
				s.abort(fmt.Errorf("%s: %w", name, err))
			}
		}
	}
	deleteLikes := func(s *systemRun, rng *rand.Rand) error {
		var users []*pb.Vertex
		for i := range uint64(probeUsers) {
			users = append(users, user(firstProbeUser+i))
		}
		return s.deleteVertices(rng, users)
	}

	return procedure{name: "broken-link", needs: systemConfig{cluster: true}, rounds: func(systemFault) []systemRound {
		return []systemRound{{
			admin: adminOp{name: "calls that must not fail", after: deleteLikes},
			fault: systemFault{name: "broken links", inject: inject},
		}}
	}}
}

// deleteVertices removes the data of a procedure, which the checks after its round do not expect.
func (s *systemRun) deleteVertices(rng *rand.Rand, vertices []*pb.Vertex) error {
	for _, v := range vertices {
		err := s.retry(rng, func(ctx context.Context, d *daemon) error {
			_, err := d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: v})
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// incrementAsWriter adds 1 to a counter that only the given writer changes, so the result must equal the call's
// sequence number. age is the time since the first attempt of the call.
func incrementAsWriter(
	ctx context.Context, d *daemon, counter counterName, writer, sequence uint64, age time.Duration,
) error {
	resp, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: counter.ref(), Delta: 1},
		Writer: &pb.WriterCall{
			IdLow:     writer,
			Sequence:  sequence,
			AgeMillis: uint32(age.Milliseconds()),
		},
	})
	if err != nil {
		return err
	}

	return checkOneOf(counter, resp.GetValue(), int64(sequence))
}

// retryAfterSplitProcedure increments a counter, and moves it to a new shard during other faults. It then retries
// the increment. The new shard has never seen that call, but must recognize it.
func retryAfterSplitProcedure() procedure {
	counter := counterName{key: expiringPrefix + "split"}
	var started time.Time

	increment := func(ctx context.Context, d *daemon) error {
		const writer = 2 // writerExpiryOp uses 1.
		age := time.Since(started)
		err := incrementAsWriter(ctx, d, counter, writer, 1, age)
		if hasReason(err, "OUTCOME_UNKNOWN") && age > dedupe.MaxAge { // The writer may have expired.
			return nil
		}
		return err
	}

	op := adminOp{
		name: "retry after a split",
		before: func(s *systemRun, rng *rand.Rand) error {
			started = time.Now()
			return s.retry(rng, increment)
		},
		run: func(s *systemRun, rng *rand.Rand) error {
			return s.splitAt(rng, uint32(graph.SlotOfKey(counter.key)))
		},
		after: func(s *systemRun, rng *rand.Rand) error {
			return s.retry(rng, increment)
		},
	}

	return procedure{
		name:  "retry-after-split",
		needs: systemConfig{cluster: true},
		rounds: func(faults systemFault) []systemRound {
			return []systemRound{{admin: op, fault: faults}}
		},
	}
}

// delayedJobsProcedure holds back the first attempt of each kind of vertex job. The Go client retries the call,
// and later writes are acknowledged. The first attempts then arrive at every node, during and after other faults.
func delayedJobsProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		jobs := new(delayedJobs)
		op := adminOp{name: "delayed vertex jobs", before: jobs.start, run: jobs.arriveDuringFaults, after: jobs.check}
		return []systemRound{{admin: op, fault: faults}}
	}
	return procedure{name: "delayed-jobs", needs: systemConfig{cluster: true}, rounds: rounds}
}

// delayedJobs is the state of delayedJobsProcedure. No model uses the IDs of its vertices.
type delayedJobs struct {
	started  time.Time
	holdNext bool
	held     []heldAttempt
	outcomes []jobOutcome
}

type heldAttempt struct {
	method string
	req    proto.Message
}

// jobOutcome is the acknowledged state of a vertex. The vertex has one like, unless it is hidden.
type jobOutcome struct {
	what   string
	vertex *pb.Vertex
	state  pb.VertexState
}

// holdFirstAttempt is a client interceptor. It keeps a request instead of sending it, as a slow link would.
func (j *delayedJobs) holdFirstAttempt(
	ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	if _, isJob := reply.(*pb.VertexJob); !isJob || !j.holdNext {
		return invoke(ctx, method, req, reply, conn, opts...)
	}

	j.holdNext = false
	j.held = append(j.held, heldAttempt{method: method, req: proto.Clone(req.(proto.Message))})
	return status.Error(codes.Unavailable, "the attempt is delayed")
}

// startJob is a method of the Go client that starts a vertex job.
type startJob func(*client.Client, context.Context, client.Vertex) (client.Job, error)

func (j *delayedJobs) start(s *systemRun, rng *rand.Rand) error {
	clearLikes := func(c *client.Client, ctx context.Context, v client.Vertex) (client.Job, error) {
		return c.ClearEdges(ctx, client.List{Vertex: v, Type: "like", Incoming: true})
	}
	hide, unhide := (*client.Client).HideVertex, (*client.Client).UnhideVertex
	cases := []struct {
		what  string
		jobs  []startJob // The first one is delayed.
		state pb.VertexState
	}{
		{"clear", []startJob{clearLikes}, pb.VertexState_VERTEX_ACTIVE},
		{"delete", []startJob{(*client.Client).DeleteVertex}, pb.VertexState_VERTEX_ACTIVE},
		{"hide", []startJob{hide, unhide}, pb.VertexState_VERTEX_ACTIVE},
		{"unhide", []startJob{unhide, hide}, pb.VertexState_VERTEX_HIDDEN},
	}

	j.started = time.Now()
	id := uint64(3_000_000)
	// The dictionary does not have the string ID of a post yet when its job starts.
	for _, vertexType := range []string{"note", stringVertexType} {
		for _, tc := range cases {
			id += clientIDRange
			v := vertexName{vertexType, id}.ref()
			if err := j.runJobs(s, client.V(vertexType, v.GetId()), tc.jobs); err != nil {
				return fmt.Errorf("%s %v: %w", tc.what, v, err)
			}
			j.outcomes = append(j.outcomes, jobOutcome{what: tc.what, vertex: v, state: tc.state})
			if tc.state == pb.VertexState_VERTEX_HIDDEN {
				continue
			}

			err := s.retry(rng, func(ctx context.Context, d *daemon) error {
				_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: &pb.Edge{Src: user(id), Type: "like", Dst: v}})
				return err
			})
			if err != nil {
				return fmt.Errorf("liking %v: %w", v, err)
			}
		}
	}
	return checkOneOf("delayed attempts", len(j.held), len(j.outcomes))
}

// runJobs runs jobs one after another, and holds back the first attempt. It uses a new client, because any later
// call of the same writer would also make the shard reject that attempt.
func (j *delayedJobs) runJobs(s *systemRun, v client.Vertex, jobs []startJob) error {
	var addrs []string
	for _, n := range s.cluster.nodes {
		addrs = append(addrs, n.daemon().info["grpc"])
	}
	c, err := client.New(client.Config{
		Addrs:        addrs,
		APIKey:       defaultKey(),
		Dial:         dialNode,
		RetryTimeout: systemTimeout,
		DialOptions:  []grpc.DialOption{grpc.WithChainUnaryInterceptor(j.holdFirstAttempt)},
	})
	if err != nil {
		return err
	}
	defer c.Close()

	j.holdNext = true
	for _, start := range jobs {
		if _, err := start(c, s.ctx, v); err != nil {
			return err
		}
		if _, err := c.WaitForJob(s.ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// arrive sends the first attempts to a node. Their client has gone, so their results do not matter.
func (j *delayedJobs) arrive(s *systemRun, d *daemon) {
	for _, attempt := range j.held {
		if time.Since(j.started) > dedupe.MaxAge { // Writer IDs assume that the network delays nothing for longer.
			return
		}

		ctx, cancel := context.WithTimeout(s.ctx, time.Second)
		err := d.conn.Invoke(ctx, attempt.method, attempt.req, new(pb.VertexJob))
		cancel()
		s.logf("  delayed %s via %s: error %v", attempt.method, d.info["peer"], err)
	}
}

func (j *delayedJobs) arriveDuringFaults(s *systemRun, rng *rand.Rand) error {
	for range 5 {
		sleepBetween(rng, 0, 2000)
		if d := s.drawNode(rng); d != nil {
			j.arrive(s, d)
		}
	}
	return nil
}

func (j *delayedJobs) check(s *systemRun, rng *rand.Rand) error {
	if err := s.awaitRecovery(rng); err != nil {
		return err
	}
	for _, n := range s.cluster.nodes {
		j.arrive(s, n.daemon())
	}
	if err := s.awaitBackgroundWork(rng); err != nil {
		return err
	}

	var vertices []*pb.Vertex
	for _, o := range j.outcomes {
		if err := s.retry(rng, o.check); err != nil {
			return fmt.Errorf("after the first attempt to %s %v has arrived: %w", o.what, o.vertex, err)
		}
		vertices = append(vertices, o.vertex)
	}
	return s.deleteVertices(rng, vertices)
}

func (o jobOutcome) check(ctx context.Context, d *daemon) error {
	job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: o.vertex})
	if err != nil {
		return err
	}

	likes, err := d.graph.CountEdges(ctx, &pb.CountEdgesRequest{
		Vertex:      o.vertex,
		Type:        "like",
		Direction:   pb.Direction_IN,
		Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
	})
	if err != nil {
		return err
	}

	wantLikes := uint64(1)
	if o.state == pb.VertexState_VERTEX_HIDDEN {
		wantLikes = 0
	}
	return errors.Join(checkOneOf("state", job.GetState(), o.state), checkOneOf("likes", likes.GetCount(), wantLikes))
}
