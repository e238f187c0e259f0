package target

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	sinkTopic      = "liana.changes"
	sinkPartitions = 3
)

func (d *Deployment) createTopic(ctx context.Context) error {
	kafka, err := kgo.NewClient(kgo.SeedBrokers(d.kafka.Addr), kgo.DisableClientMetrics())
	if err != nil {
		return err
	}
	defer kafka.Close()
	_, err = kadm.NewClient(kafka).CreateTopic(ctx, sinkPartitions, 1, nil, sinkTopic)
	return err
}

// ResumeSink resumes the shards that a bulk load has stopped, without publishing the loaded data. It
// waits until all shards publish.
func (d *Deployment) ResumeSink(ctx context.Context) error {
	loaded := time.Now()
	sink := lianav1.NewSinkClient(d.Client().Conn())
	return Poll(ctx, time.Second, startTimeout, func(ctx context.Context) error {
		shards, err := d.SinkStatus(ctx)
		if err != nil {
			return err
		}
		// A request also interrupts the shards that are publishing, so it is sent only when needed.
		stopped := func(s *lianav1.SinkShardStatus) bool { return s.GetState() == "trimmed" }
		if slices.ContainsFunc(shards, stopped) {
			if _, err := sink.ResumeSink(ctx, &lianav1.ResumeSinkRequest{SkipSnapshot: true}); err != nil {
				return err
			}
		}
		return d.CheckPublished(ctx, loaded)
	})
}

// SinkStatus returns the state of each shard's sink.
func (d *Deployment) SinkStatus(ctx context.Context) ([]*lianav1.SinkShardStatus, error) {
	status, err := lianav1.NewSinkClient(d.Client().Conn()).GetSinkStatus(ctx, &lianav1.GetSinkStatusRequest{})
	return status.GetShards(), err
}

// CheckPublished returns an error unless every shard reports that it has published its changes up to t.
func (d *Deployment) CheckPublished(ctx context.Context, t time.Time) error {
	maxLag := time.Since(t).Seconds()
	shards, err := d.SinkStatus(ctx)
	if err != nil {
		return err
	}
	for _, s := range shards {
		publishing := s.GetState() == "publishing" || s.GetState() == "partial"
		if !publishing || s.GetLagSeconds() > maxLag {
			return fmt.Errorf("the sink has not caught up: %v", s)
		}
	}
	return nil
}

// ReadSink calls visit for each record that the sink's topic holds now, in order within each partition.
func (d *Deployment) ReadSink(ctx context.Context, visit func(partition int32, value []byte) error) error {
	kafka, err := kgo.NewClient(kgo.SeedBrokers(d.kafka.Addr), kgo.DisableClientMetrics(), kgo.ConsumeTopics(sinkTopic))
	if err != nil {
		return err
	}
	defer kafka.Close()

	offsets, err := kadm.NewClient(kafka).ListEndOffsets(ctx, sinkTopic)
	if err != nil {
		return err
	}
	if err := offsets.Error(); err != nil {
		return err
	}

	ends := map[int32]int64{} // of the partitions that have unread records
	offsets.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			ends[o.Partition] = o.Offset
		}
	})

	for len(ends) > 0 {
		fetches := kafka.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}

		for _, r := range fetches.Records() {
			if err := visit(r.Partition, r.Value); err != nil {
				return err
			}
			if r.Offset+1 >= ends[r.Partition] {
				delete(ends, r.Partition)
			}
		}
	}
	return nil
}
