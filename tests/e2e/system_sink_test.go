package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strings"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// systemSink is the destination of the cluster's sink. At most one of broker and redis is set.
type systemSink struct {
	broker *sinktest.Broker
	redis  *redistest.Server
	first  sinkConsumer // has followed the destination since the start of the run
}

type sinkConsumer struct {
	*sinktest.Copy
	poll  func(context.Context) error
	close func()
}

// startSink starts a destination and returns the configuration of the nodes. Each group of seeds uses
// Kafka and Redis with one node and with three, and the next group swaps them. A simulation can use only
// a fake Kafka broker.
func (s *systemRun) startSink(seed int64, deployment systemConfig) (config string) {
	switch {
	case simulation != nil && !deployment.sink:
		return ""
	case simulation != nil:
		s.sink.broker = sinktest.StartSimulated(s.t, simulation.Network)
		config = s.sink.broker.Config()
	case (seed+seed/2+seed/4)%2 == 0:
		s.sink.redis = redistest.Start(s.t)
		config = "sink: {redis: {addrs: '" + s.sink.redis.Addr + "'}}\n"
	default:
		s.sink.broker = sinktest.StartBroker(s.t)
		config = s.sink.broker.Config()
	}
	s.sink.first = s.newSinkConsumer()
	s.t.Cleanup(s.sink.first.close)
	return config
}

func (s *systemRun) newSinkConsumer() sinkConsumer {
	if s.sink.broker != nil {
		c := s.sink.broker.NewConsumer(s.t)
		return sinkConsumer{c.Copy, c.Poll, c.Close}
	}
	client := s.sink.redis.NewClient()
	c := sinktest.NewStreamConsumer(client, "liana:changes")
	return sinkConsumer{c.Copy, c.Poll, func() { _ = client.Close() }}
}

// checkSink requires that an old and a new consumer both get an exact copy. It resumes shards only if
// their status asks for that. In some rounds it first deletes a stream.
func (s *systemRun) checkSink(rng *rand.Rand) error {
	if s.sink.first.Copy == nil {
		return nil
	}
	if s.sink.redis != nil && rng.Intn(3) == 0 {
		client := s.sink.redis.NewClient()
		defer client.Close()
		if keys := client.Keys(s.ctx, "liana:changes:[0-9]*").Val(); len(keys) > 0 {
			key := drawFrom(rng, keys...)
			s.logf("  deleting the stream %s: %v", key, client.Del(s.ctx, key).Err())
			s.count("deleted stream")
		}
	}
	second := s.newSinkConsumer()
	defer second.close()
	return s.eventually(rng, func(ctx context.Context, d *daemon) error {
		if err := s.resumeSink(ctx, d); err != nil {
			return err
		}
		for i, c := range []sinkConsumer{s.sink.first, second} {
			if err := s.abortOn(c.poll(s.ctx)); err != nil {
				return err
			}
			if err := s.checkSinkCopy(c.Copy); err != nil {
				return fmt.Errorf("all shards are publishing, but the copy of consumer %d differs: %w", i, err)
			}
		}
		return nil
	})
}

// resumeSink returns nil if all shards are publishing. It resumes those that have stopped.
func (s *systemRun) resumeSink(ctx context.Context, d *daemon) error {
	client := pb.NewSinkClient(d.conn)
	status, err := client.GetSinkStatus(ctx, &pb.GetSinkStatusRequest{})
	for _, shard := range status.GetShards() {
		state := health.SinkState(shard.GetState())
		if state != health.SinkPublishing {
			err = fmt.Errorf("the sink is not publishing: %v", status)
		}
		if state.NeedsResume() {
			resp, resumeErr := client.ResumeSink(ctx, &pb.ResumeSinkRequest{})
			s.logf("  resuming the sink after %v: error %v: %v", shard, resumeErr, resp)
			s.count("sink " + shard.GetState())
			break
		}
	}
	return err
}

// checkSinkCopy compares a consumer's copy with the model, including the derived counters.
func (s *systemRun) checkSinkCopy(c *sinktest.Copy) (err error) {
	vertex := func(text string) vertexName {
		kind, id, _ := strings.Cut(text, ":")
		return vertexOf(&pb.Vertex{Type: kind, Id: id})
	}
	got := dataCopy{}
	for key, edge := range c.Edges {
		got[copiedName{vertex(key.Src), vertex(key.Dst), key.Type}] = edgeValue{
			edge.Time, edge.Properties["tag"], labelSetOf(edge.Labels...), edge.ExpireAt,
		}
	}
	for name, value := range c.Counters {
		if i := strings.LastIndex(name, " "); i >= 0 { // The model's keys have no spaces.
			got[copiedName{src: vertex(name[:i]), name: name[i+1:]}] = value
		} else {
			got[copiedName{name: name}] = value
		}
	}
	for _, client := range s.clients {
		for name, want := range client.model.derivedCounters() {
			value, _ := got[name.copiedName()].(int64)
			err = errors.Join(err, checkOneOf(name, value, want))
		}
	}
	return cmp.Or(c.Err(), s.checkCopy(got), err)
}
