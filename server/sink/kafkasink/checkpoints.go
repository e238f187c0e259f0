package kafkasink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"slices"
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
	replicas   int // of the first partition
}

func describeTopic(ctx context.Context, client *kgo.Client, name string) (topicInfo, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(ctx, client)
	switch {
	case err != nil:
		return topicInfo{}, fmt.Errorf("connect to Kafka: %w", explainConnectError(err))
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
	return topicInfo{name, t.TopicID, len(t.Partitions), len(t.Partitions[0].Replicas)}, nil
}

// explainConnectError names the settings that can cause err. A broker often just closes the connection
// if a client uses the wrong protocol.
func explainConnectError(err error) error {
	const security = "check the sink.kafka.tls and sink.kafka.sasl settings"
	switch op, _ := errors.AsType[*net.OpError](err); {
	case errors.Is(err, io.EOF):
		return errors.New("the broker closed the connection; " + security)
	case op != nil && op.Op == "dial", errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w; check that the brokers are running, and that this node can reach "+
			"sink.kafka.brokers and the brokers' advertised.listeners", err)
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return fmt.Errorf("%w; check the sink.kafka.sasl settings and the password", err)
	}
	return fmt.Errorf("%w; %s", err, security)
}

// ensureCheckpointTopic returns the checkpoint topic for a topic of events, and creates it first if it does not
// exist. It copies the replication factor, because Kafka's default of 1 would let one broker stop the sink.
func ensureCheckpointTopic(ctx context.Context, client *kgo.Client, events topicInfo) (topicInfo, error) {
	name := events.name + CheckpointSuffix
	for delay := time.Duration(0); ; delay = 100 * time.Millisecond {
		topic, err := describeTopic(ctx, client, name)
		if !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return topic, err
		}

		err = createCheckpointTopic(ctx, client, name, events.replicas)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return topic, fmt.Errorf("create Kafka topic %s: %w", name, err)
		}

		time.Sleep(delay) // Other brokers learn about a new topic with a delay.
	}
}

// createCheckpointTopic creates a compacted topic. Every new Writer reads the whole topic, and Kafka never compacts
// the active segment, so it asks for small segments. If the broker's policy forbids those, it asks for the smallest
// that Confluent Cloud allows, and then accepts the broker's defaults.
func createCheckpointTopic(ctx context.Context, client *kgo.Client, name string, replicas int) (err error) {
	type settings = []kmsg.CreateTopicsRequestTopicConfig
	for _, segments := range []settings{
		{{Name: "segment.bytes", Value: new("1048576")}},
		{{Name: "segment.bytes", Value: new("52428800")}, {Name: "segment.ms", Value: new("14400000")}},
		nil,
	} {
		err = createTopic(ctx, client, kmsg.CreateTopicsRequestTopic{
			Topic:             name,
			NumPartitions:     1,
			ReplicationFactor: int16(replicas),
			Configs:           append(settings{{Name: "cleanup.policy", Value: new("compact")}}, segments...),
		})
		if !errors.Is(err, kerr.PolicyViolation) && !errors.Is(err, kerr.InvalidConfig) {
			break
		}
	}
	return err
}

// createTopic includes the broker's message in its error, because only that names a violated rule.
func createTopic(ctx context.Context, client *kgo.Client, topic kmsg.CreateTopicsRequestTopic) error {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{topic}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 {
		return fmt.Errorf("the response has %d topics", len(resp.Topics))
	}

	result := resp.Topics[0]
	err = kerr.ErrorForCode(result.ErrorCode)
	if err != nil && result.ErrorMessage != nil {
		return fmt.Errorf("%w The broker says: %s", err, *result.ErrorMessage)
	}
	return err
}

// checkpointLog reads and writes the checkpoints of one event topic.
type checkpointLog struct {
	client              *kgo.Client
	events, checkpoints topicInfo
	keyPrefix           string
	policyTopics        []string // the topics whose settings the broker has not refused to describe

	next           int64                 // the first offset that has not been read
	latest         map[uint32]checkpoint // by shard
	lastGeneration sink.Generation       // of all checkpoints, including those of earlier event topics
}

// checkpoint is a record of the checkpoint topic.
type checkpoint struct {
	sink.Checkpoint
	offsets []int64 // where each partition ended before the shard's first event of the generation
}

const offsetsHeader = "offsets"

func openCheckpointLog(ctx context.Context, client *kgo.Client, topic string) (*checkpointLog, error) {
	events, err := describeTopic(ctx, client, topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, fmt.Errorf("the Kafka topic %s does not exist; create it, or change sink.kafka.topic", topic)
	}
	if err != nil {
		return nil, err
	}

	checkpoints, err := ensureCheckpointTopic(ctx, client, events)
	if err != nil {
		return nil, err
	}

	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{checkpoints.name: {0: kgo.NewOffset().AtStart()}})
	return &checkpointLog{
		client:       client,
		events:       events,
		checkpoints:  checkpoints,
		policyTopics: []string{topic, checkpoints.name},
		keyPrefix:    fmt.Sprintf("%x/%d/", events.id, events.partitions),
		latest:       map[uint32]checkpoint{},
	}, nil
}

// refresh reads all checkpoints that were stored before the call. It returns sink.ErrConflict if a
// topic has been replaced.
//
// Each step has its own timeout. A topic with large segments can take long to read, and the next Writer would
// have to start again.
func (l *checkpointLog) refresh(ctx context.Context) error {
	if err := withTimeout(ctx, l.checkTopics); err != nil {
		return err
	}
	if err := l.readToEnd(ctx); err != nil {
		return fmt.Errorf("read Kafka topic %s: %w", l.checkpoints.name, err)
	}
	return withTimeout(ctx, l.checkPolicies)
}

func withTimeout(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return step(ctx)
}

// checkTopics returns sink.ErrConflict if a topic has been replaced.
func (l *checkpointLog) checkTopics(ctx context.Context) error {
	for _, topic := range []topicInfo{l.events, l.checkpoints} {
		switch now, err := describeTopic(ctx, l.client, topic.name); {
		case err != nil:
			return err
		case now != topic:
			return sink.ErrConflict
		}
	}
	return nil
}

// checkPolicies returns an error if the cleanup.policy of a topic lets Kafka remove records unnoticed.
// The permission to read that setting is optional, so a failed request is not an error.
func (l *checkpointLog) checkPolicies(ctx context.Context) error {
	const setting = "cleanup.policy"
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range l.policyTopics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: name,
			ConfigNames:  []string{setting},
		})
	}
	if len(req.Resources) == 0 {
		return nil
	}

	resp, err := req.RequestWith(ctx, l.client)
	if err != nil {
		return nil
	}

	for _, r := range resp.Resources {
		name := r.ResourceName
		if r.ErrorCode == kerr.TopicAuthorizationFailed.Code { // The broker logs each denial, so do not ask again.
			l.policyTopics = slices.DeleteFunc(l.policyTopics, func(topic string) bool { return topic == name })
		}

		for _, c := range r.Configs {
			switch {
			case c.Name != setting || c.Value == nil:
			case name == l.events.name && strings.Contains(*c.Value, "compact"):
				return fmt.Errorf("the Kafka topic %s is compacted, so it keeps only the last event of each vertex; "+
					"set cleanup.policy=delete, and then run `liana sink resume --all`", name)
			case name == l.checkpoints.name && strings.Contains(*c.Value, "delete"):
				return fmt.Errorf("the Kafka topic %s has cleanup.policy=%s, so it loses the checkpoints of idle "+
					"shards; set cleanup.policy=compact", name, *c.Value)
			}
		}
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
		err = withTimeout(ctx, l.readMore)
	}
	return err
}

// readMore waits for records and applies them.
func (l *checkpointLog) readMore(ctx context.Context) error {
	fetches := l.client.PollFetches(ctx)
	for r := range fetches.RecordsAll() {
		l.next = r.Offset + 1
		if err := l.apply(r); err != nil {
			return fmt.Errorf("offset %d: %w", r.Offset, err)
		}
	}
	return fetches.Err()
}

// offset returns the start or end offset of the checkpoints.
func (l *checkpointLog) offset(ctx context.Context, timestamp int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	offsets, err := l.offsets(ctx, topicInfo{name: l.checkpoints.name, partitions: 1}, timestamp)
	if err != nil {
		return 0, err
	}
	return offsets[0], nil
}

// offsets returns the start or end offset of each partition of a topic.
func (l *checkpointLog) offsets(ctx context.Context, topic topicInfo, timestamp int64) ([]int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic.name}}
	for p := range int32(topic.partitions) {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition = p
		partition.Timestamp = timestamp
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, partition)
	}

	resp, err := req.RequestWith(ctx, l.client)
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != topic.partitions) {
		err = errors.New("the response has the wrong number of partitions")
	}

	offsets := make([]int64, topic.partitions)
	for i := 0; err == nil && i < len(offsets); i++ {
		p := resp.Topics[0].Partitions[i]
		err = kerr.ErrorForCode(p.ErrorCode)
		if p.Partition >= 0 && int(p.Partition) < len(offsets) {
			offsets[p.Partition] = p.Offset
		}
	}
	if err != nil {
		return nil, fmt.Errorf("list the offsets of Kafka topic %s: %w", topic.name, err)
	}

	return offsets, nil
}

func (l *checkpointLog) apply(r *kgo.Record) error {
	if generation, err := strconv.ParseUint(path.Base(string(r.Key)), 10, 64); err == nil {
		l.lastGeneration = max(l.lastGeneration, sink.Generation(generation))
	}

	key, ok := strings.CutPrefix(string(r.Key), l.keyPrefix)
	if !ok || r.Value == nil {
		return nil
	}
	shardText, _, _ := strings.Cut(key, "/")
	shard, err := strconv.ParseUint(shardText, 10, 32)
	if err != nil {
		return err
	}

	var c checkpoint
	c.Checkpoint, err = sink.DecodeCheckpoint(r.Value)
	for _, h := range r.Headers {
		if err == nil && h.Key == offsetsHeader {
			err = json.Unmarshal(h.Value, &c.offsets)
		}
	}

	if err == nil && c.After(l.latest[uint32(shard)].Checkpoint) {
		l.latest[uint32(shard)] = c
	}
	return err
}

// save writes c to the checkpoint topic if c is ahead of the shard's checkpoint as of the last
// refresh. It returns sink.ErrConflict if another leader has started a newer generation, or is in a later epoch.
func (l *checkpointLog) save(ctx context.Context, shard uint32, c sink.Checkpoint) error {
	previous, exists := l.latest[shard]
	if previous.Generation > c.Generation || previous.Supersedes(c) {
		return sink.ErrConflict
	}
	if !c.After(previous.Checkpoint) {
		return nil
	}

	offsets := previous.offsets
	err := error(nil)
	if previous.Generation != c.Generation { // The first checkpoint of a generation precedes its events.
		if offsets, err = l.offsets(ctx, l.events, endOffset); err != nil {
			return err
		}
	}

	header, _ := json.Marshal(offsets) // Encoding integers cannot fail.
	record := func(generation sink.Generation, value []byte) *kgo.Record {
		return &kgo.Record{
			Topic:   l.checkpoints.name,
			Key:     fmt.Appendf(nil, "%s%d/%d", l.keyPrefix, shard, generation),
			Value:   value,
			Headers: []kgo.RecordHeader{{Key: offsetsHeader, Value: header}},
		}
	}

	if err := produce(ctx, l.client, []*kgo.Record{record(c.Generation, c.Encode())}); err != nil {
		return err
	}
	l.latest[shard] = checkpoint{c, offsets}

	if !exists || previous.Generation == c.Generation {
		return nil
	}
	// Delete the key of the previous generation. The tombstone must not be the last record, because
	// readToEnd would wait for it after compaction has removed it.
	return produce(ctx, l.client, []*kgo.Record{record(previous.Generation, nil), record(c.Generation, c.Encode())})
}
