package kafkasink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/server/sink"
)

// topicInfo identifies a topic and its partitioning.
type topicInfo struct {
	name       string
	id         [16]byte // zero before Kafka 2.8
	partitions int
}

func describeTopic(ctx context.Context, client *kgo.Client, name string) (topicInfo, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(ctx, client)
	switch {
	case errors.Is(err, io.EOF):
		return topicInfo{}, errors.New("connect to Kafka: the broker closed the connection; check the sink.kafka.tls and sink.kafka.sasl settings")
	case err != nil:
		return topicInfo{}, fmt.Errorf("connect to Kafka: %w", err)
	case len(resp.Topics) != 1:
		return topicInfo{}, fmt.Errorf("describe Kafka topic %s: the response has %d topics", name, len(resp.Topics))
	}
	t := resp.Topics[0]
	if err = kerr.ErrorForCode(t.ErrorCode); err == nil && len(t.Partitions) == 0 {
		err = kerr.LeaderNotAvailable
	}
	if err != nil {
		return topicInfo{}, fmt.Errorf("describe Kafka topic %s: %w", name, err)
	}
	return topicInfo{name, t.TopicID, len(t.Partitions)}, nil
}

// ensureCheckpointTopic returns the named topic, and creates it first if it does not exist.
func ensureCheckpointTopic(ctx context.Context, client *kgo.Client, name string) (topicInfo, error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: name, NumPartitions: 1, ReplicationFactor: -1, // -1 selects the broker's default.
		// Every new Writer reads the whole topic, and Kafka never compacts the active segment.
		Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "cleanup.policy", Value: new("compact")}, {Name: "segment.bytes", Value: new("1048576")},
		},
	}}
	for delay := time.Duration(0); ; delay = 100 * time.Millisecond {
		topic, err := describeTopic(ctx, client, name)
		if !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return topic, err
		}
		resp, err := req.RequestWith(ctx, client)
		if err == nil && len(resp.Topics) == 1 {
			err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
		}
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return topic, fmt.Errorf("create Kafka topic %s with cleanup.policy=compact: %w", name, err)
		}
		time.Sleep(delay) // Other brokers learn about a new topic with a delay.
	}
}

// checkpointLog reads and writes the checkpoints of one event topic.
type checkpointLog struct {
	client              *kgo.Client
	events, checkpoints topicInfo
	keyPrefix           string

	next   int64                      // the first offset that has not been read
	latest map[uint32]sink.Checkpoint // by shard
}

func openCheckpointLog(ctx context.Context, client *kgo.Client, topic string) (*checkpointLog, error) {
	events, err := describeTopic(ctx, client, topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, fmt.Errorf("the Kafka topic %s does not exist; create it, or change sink.kafka.topic", topic)
	}
	if err != nil {
		return nil, err
	}
	checkpoints, err := ensureCheckpointTopic(ctx, client, topic+CheckpointSuffix)
	if err != nil {
		return nil, err
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{checkpoints.name: {0: kgo.NewOffset().AtStart()}})
	return &checkpointLog{
		client: client, events: events, checkpoints: checkpoints,
		keyPrefix: fmt.Sprintf("%x/%d/", events.id, events.partitions), latest: map[uint32]sink.Checkpoint{},
	}, nil
}

// refresh reads all checkpoints that were stored before the call. It returns sink.ErrConflict if a
// topic has been replaced.
func (l *checkpointLog) refresh(ctx context.Context) error {
	for _, topic := range []topicInfo{l.events, l.checkpoints} {
		switch now, err := describeTopic(ctx, l.client, topic.name); {
		case err != nil:
			return err
		case now != topic:
			return sink.ErrConflict
		}
	}
	if err := l.readToEnd(ctx); err != nil {
		return fmt.Errorf("read Kafka topic %s: %w", l.checkpoints.name, err)
	}
	return nil
}

// These timestamps have special meanings in a ListOffsets request.
const (
	endOffset   = -1
	startOffset = -2
)

func (l *checkpointLog) readToEnd(ctx context.Context) error {
	end, err := l.offset(ctx, endOffset)
	if err == nil && l.next == 0 { // All records may have been deleted, so that none would arrive.
		l.next, err = l.offset(ctx, startOffset)
	}
	for err == nil && l.next < end {
		fetches := l.client.PollFetches(ctx)
		err = fetches.Err()
		for r := range fetches.RecordsAll() {
			l.next = r.Offset + 1
			if err := l.apply(r); err != nil {
				return fmt.Errorf("offset %d: %w", r.Offset, err)
			}
		}
	}
	return err
}

func (l *checkpointLog) offset(ctx context.Context, timestamp int64) (int64, error) {
	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.Timestamp = timestamp
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: l.checkpoints.name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}}}
	resp, err := req.RequestWith(ctx, l.client)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, errors.New("the ListOffsets response does not have exactly one partition")
	}
	p := resp.Topics[0].Partitions[0]
	return p.Offset, kerr.ErrorForCode(p.ErrorCode)
}

func (l *checkpointLog) apply(r *kgo.Record) error {
	key, ok := strings.CutPrefix(string(r.Key), l.keyPrefix)
	if !ok || r.Value == nil {
		return nil
	}
	shardText, _, _ := strings.Cut(key, "/")
	shard, err := strconv.ParseUint(shardText, 10, 32)
	if err != nil {
		return err
	}
	c, err := sink.DecodeCheckpoint(r.Value)
	if err == nil && c.After(l.latest[uint32(shard)]) {
		l.latest[uint32(shard)] = c
	}
	return err
}

// save writes c to the checkpoint topic if c is ahead of the shard's checkpoint as of the last
// refresh. It returns sink.ErrConflict if another leader has started a newer generation.
func (l *checkpointLog) save(ctx context.Context, shard uint32, c sink.Checkpoint) error {
	previous, exists := l.latest[shard]
	if previous.Generation > c.Generation {
		return sink.ErrConflict
	}
	if !c.After(previous) {
		return nil
	}
	record := func(generation uint64, value []byte) *kgo.Record {
		return &kgo.Record{Topic: l.checkpoints.name, Key: fmt.Appendf(nil, "%s%d/%d", l.keyPrefix, shard, generation), Value: value}
	}
	err := produce(ctx, l.client, []*kgo.Record{record(c.Generation, c.Encode())})
	if err != nil || !exists || previous.Generation == c.Generation {
		return err
	}
	// Delete the key of the previous generation. The tombstone must not be the last record, because
	// readToEnd would wait for it after compaction has removed it.
	return produce(ctx, l.client, []*kgo.Record{record(previous.Generation, nil), record(c.Generation, c.Encode())})
}
