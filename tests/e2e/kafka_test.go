package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

const kafkaSchema = `
vertices:
  - {name: user, ids: string}
  - {name: note, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: note}
`

// kafkaRun writes to a cluster through its gateway and predicts what the Kafka topic describes.
type kafkaRun struct {
	t       *testing.T
	gateway *daemon
	cli     string
	rng     *rand.Rand
	want    sinktest.Data
	writes  int
}

// write makes random changes. Every request can be retried safely.
func (r *kafkaRun) write() {
	for range 10 {
		var ms []*pb.Mutation
		for _, user := range r.rng.Perm(30)[:10] {
			m := &pb.Mutation{
				Op: pb.MutationOp_DELETE, Type: "like", SrcId: fmt.Sprint("did:", user),
				DstId: strconv.Itoa(1 + r.rng.Intn(5)),
			}
			key := sinktest.EdgeKey{Src: "user:" + m.SrcId, Type: "like", Dst: "note:" + m.DstId}
			delete(r.want.Edges, key)
			if r.rng.Intn(3) > 0 {
				m.Op = pb.MutationOp_UPSERT
				m.Time = 1 + r.rng.Int63n(1000)
				m.Properties = map[string]string{"p": strconv.Itoa(r.rng.Int())}
				r.want.Edges[key] = sinktest.Edge{Time: m.Time, Properties: m.Properties}
			}
			ms = append(ms, m)
		}
		r.retry(func(ctx context.Context) error {
			resp, err := r.gateway.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: ms, Allow1970: true})
			if err == nil && len(resp.GetErrors()) > 0 {
				err = fmt.Errorf("%v", resp.GetErrors()[0])
			}
			return err
		})
		id := uint64(1 + r.rng.Intn(5))
		r.increment(fmt.Sprintf("note:%d views", id),
			&pb.Increment{Counter: &pb.CounterRef{Vertex: note(id), Metric: "views"}, Delta: 2})
	}
	r.increment("expiring", &pb.Increment{
		Counter: &pb.CounterRef{Key: "expiring"}, Delta: 1, ExpireAt: time.Now().Add(24 * time.Hour).UnixMicro(),
	})
}

func (r *kafkaRun) increment(name string, in *pb.Increment) {
	r.writes++
	r.want.Counters[name] += in.Delta
	r.retry(func(ctx context.Context) error {
		_, err := r.gateway.counters.IncrBy(ctx,
			&pb.IncrByRequest{Increment: in, RequestId: fmt.Sprint("write-", r.writes)})
		return err
	})
}

func (r *kafkaRun) retry(call func(context.Context) error) {
	r.t.Helper()
	for ctx := testCtx(r.t); ; time.Sleep(20 * time.Millisecond) {
		err := call(ctx)
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			r.t.Fatal(err)
		}
	}
}

// waitForOutput runs the liana command against the gateway until accept returns true.
func (r *kafkaRun) waitForOutput(accept func(out string, err error) bool, args ...string) {
	r.t.Helper()
	r.retry(func(context.Context) error {
		out, err := exec.Command(r.cli, append([]string{"--addr", r.gateway.info["grpc"]}, args...)...).CombinedOutput()
		if !accept(string(out), err) {
			time.Sleep(100 * time.Millisecond)
			return fmt.Errorf("liana %v: error %v and output %s", args, err, out)
		}
		return nil
	})
}

func (r *kafkaRun) mustRun(args ...string) {
	r.t.Helper()
	r.waitForOutput(func(_ string, err error) bool { return err == nil }, args...)
}

// waitForStates waits until all shards have the given state. There can be more than minShards,
// because a split is repeated if its response was lost.
func (r *kafkaRun) waitForStates(state string, minShards int) {
	r.t.Helper()
	r.waitForOutput(func(out string, _ error) bool {
		n := strings.Count(out, `"state": "`+state+`"`)
		return n >= minShards && n == strings.Count(out, `"state": `)
	}, "sink", "status", "-o", "json")
}

func (r *kafkaRun) matches(c *sinktest.Copy) error { return c.Equal(r.want) }

// Replaying the topic rebuilds all data across a crash, a split, a crash of the broker and a restore.
func TestKafkaSinkInCluster(t *testing.T) {
	testenv.Integration(t)
	cli := buildProgram(t, "liana")
	broker := sinktest.StartReal(t)
	tc := startCluster(t, 3, "--config", testenv.WriteFile(t, "sink.yaml", broker.Config()), "--schema",
		testenv.WriteFile(t, "schema.yaml", kafkaSchema))
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	r := &kafkaRun{
		t: t, gateway: gateway.daemon(), cli: cli, rng: rand.New(rand.NewSource(1)), want: sinktest.NewData(),
	}
	r.waitForStates("publishing", 4)
	r.write()

	victim := tc.leaderOfShard(tc.await("all shards have leaders", allHaveLeaders), 0)
	tc.nodes[victim].kill()
	r.write()
	tc.restart(victim)

	broker.Server.Kill()
	r.write()
	tc.split(0, 0)
	r.write()
	broker.Server.Restart(t)

	r.mustRun("vertex", "delete", "note:1", "--yes")
	for key := range r.want.Edges {
		if key.Dst == "note:1" {
			delete(r.want.Edges, key)
		}
	}
	delete(r.want.Counters, "note:1 views")
	if c := broker.Replay(t, r.matches); c.Kinds["SNAPSHOT_END"]+c.Kinds["GAP"] > 0 {
		t.Errorf("got events %v, want no snapshot or gap", c.Kinds)
	}

	backups := filepath.Join(t.TempDir(), "backups")
	r.mustRun("backup", "create", backups)
	r.mustRun("edge", "add", "user:lost", "like", "note:2")
	broker.Replay(t, func(c *sinktest.Copy) error {
		if _, ok := c.Edges[sinktest.EdgeKey{Src: "user:lost", Type: "like", Dst: "note:2"}]; !ok {
			return errors.New("the like that is not in the backup is missing")
		}
		return nil
	})

	// The new cluster has fewer shards than the topic describes.
	gateway.destroy()
	tc.forget(gateway)
	tc.loseAllData(3)
	r.gateway = tc.node(0)
	r.mustRun("restore", backups)
	r.waitForStates("wrong_cluster", 3)
	r.waitForOutput(func(out string, _ error) bool {
		return strings.Contains(out, "sink_resume_required") && strings.Contains(out, "liana sink resume")
	}, "status", "-o", "json")
	r.mustRun("sink", "resume")
	r.increment("after", &pb.Increment{Counter: &pb.CounterRef{Key: "after"}, Delta: 1})
	broker.Replay(t, r.matches)
	r.waitForStates("publishing", 3)
}

// kcat uses librdkafka, so it checks the records and the partitioner independently of franz-go.
func TestKafkaSinkIsReadableByKcat(t *testing.T) {
	kcat := testenv.Program(t, "kcat")
	broker := sinktest.StartBroker(t)
	d := startDaemon(t, t.TempDir(), "--config", testenv.WriteFile(t, "sink.yaml", broker.Config()))
	for id := range uint64(20) {
		d.addLike(id+1, 7)
	}
	want := broker.Replay(t, func(c *sinktest.Copy) error { return wantLikes(c, 20) }).Data
	run := func(stdin string, args ...string) string {
		cmd := exec.CommandContext(testCtx(t), kcat,
			append([]string{"-q", "-b", strings.Join(broker.Addrs, ","), "-t", broker.Topic}, args...)...)
		cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("kcat %v: %v", args, err)
		}
		return string(out)
	}
	var probes strings.Builder
	for key := range want.Edges {
		fmt.Fprintf(&probes, "%s=probe\n", key.Src)
	}
	run(probes.String(), "-P", "-K=", "-X", "partitioner=murmur2")
	got, partitions := sinktest.NewCopy(), map[string]int{}
	for line := range strings.Lines(run("", "-C", "-e", "-X", "fetch.wait.max.ms=10", "-f", `%p\t%k\t%s\n`)) {
		fields := strings.Split(strings.TrimSpace(line), "\t")
		partition, _ := strconv.Atoi(fields[0])
		if fields[2] != "probe" {
			partitions[fields[1]] = partition
			if err := got.Apply(partition, []byte(fields[2])); err != nil {
				t.Fatal(err)
			}
		} else if other, ok := partitions[fields[1]]; !ok || other != partition {
			t.Errorf("the Java partitioner assigns %s to partition %d, but Liana did not", fields[1], partition)
		}
	}
	if err := got.Equal(want); err != nil {
		t.Error(err)
	}
}

func wantLikes(c *sinktest.Copy, n int) error {
	if got := c.Count("like", "note:7"); got != n {
		return fmt.Errorf("note:7 has %d likes, want %d", got, n)
	}
	return nil
}

func TestKafkaSinkWithTLSAndSASL(t *testing.T) {
	testenv.Integration(t)
	const password, wrong = kafkatest.Password, "s3cret-but-wrong"
	start := func(t *testing.T, mechanism, secret string) (*sinktest.Broker, *daemon) {
		broker := sinktest.StartReal(t)
		broker.GrantSink(t)
		server := broker.Server
		config := fmt.Sprintf(`
sink:
  kafka:
    brokers: %s
    topic: %s
    tls: {enabled: true, ca: %q, cert: %q, key: %q}
    sasl: {mechanism: %s, username: %s}
`, server.SecureAddr, broker.Topic, server.CAFile, server.CertFile, server.KeyFile, mechanism, kafkatest.User)
		args := testenv.StartArgs(t.TempDir(), "--shards", "1", "--config", testenv.WriteFile(t, "sink.yaml", config))
		d := launchWith(t, []string{"LIANA_KAFKA_PASSWORD=" + secret}, args...).daemon()
		d.addLike(1, 7)
		return broker, d
	}
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"} {
		t.Run(mechanism, func(t *testing.T) {
			t.Parallel()
			broker, _ := start(t, mechanism, password)
			broker.Replay(t, func(c *sinktest.Copy) error { return wantLikes(c, 1) })
		})
	}
	t.Run("wrong password", func(t *testing.T) {
		t.Parallel()
		_, d := start(t, "PLAIN", wrong)
		var status *pb.GetSinkStatusResponse
		poll.Until(t, "the sink reports the failure", func() bool {
			status, _ = pb.NewSinkClient(d.conn).GetSinkStatus(testCtx(t), &pb.GetSinkStatusRequest{})
			return slices.ContainsFunc(status.GetShards(),
				func(s *pb.SinkShardStatus) bool { return s.GetState() == "retrying" })
		})
		if !strings.Contains(status.String(), "SASL_AUTHENTICATION_FAILED") {
			t.Errorf("the status does not give the reason: %v", status)
		}
		if text := status.String() + d.stderr.String(); strings.Contains(text, wrong) {
			t.Errorf("the password is visible: %s", text)
		}
	})
}

func TestSinkCallsFailWithoutSink(t *testing.T) { simulate(t, testSinkCallsFailWithoutSink) }

func testSinkCallsFailWithoutSink(t *testing.T) {
	d := startDaemon(t, t.TempDir())
	_, err := pb.NewSinkClient(d.conn).ResumeSink(testCtx(t), &pb.ResumeSinkRequest{})
	if reason(err) != "SINK_DISABLED" {
		t.Errorf("got %v, want SINK_DISABLED", err)
	}
}
