package sinktest

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/server/testenv/kafkatest"
)

const checkpointSuffix = "-checkpoints"

// retry calls f with a new client until f returns nil. A broker applies changes of its metadata with
// a delay, so a request can fail although the change that it depends on has been acknowledged.
func (b *Broker) retry(t testing.TB, what string, f func(context.Context, *kgo.Client) error) {
	t.Helper()
	client := b.client(t)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute) // Cleanups also call retry.
	defer cancel()
	for last := error(nil); ; time.Sleep(50 * time.Millisecond) {
		err := f(ctx, client)
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("%s: %v", what, errors.Join(last, err))
		}
		last = err
	}
}

// errorOf returns the error for a code, or nil if that error is the expected one.
func errorOf(code int16, expected *kerr.Error) error {
	if code == expected.Code {
		return nil
	}
	return kerr.ErrorForCode(code)
}

func describe(ctx context.Context, client *kgo.Client, topic string) (kmsg.MetadataResponseTopic, error) {
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}).RequestWith(ctx, client)
	if err != nil {
		return kmsg.MetadataResponseTopic{}, err
	}
	return resp.Topics[0], kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

// CreateTopic creates a topic with the default settings and waits until the broker reports it.
func (b *Broker) CreateTopic(t testing.TB, name string, partitions int32) {
	t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{
		{Topic: name, NumPartitions: partitions, ReplicationFactor: cmp.Or(b.replicas, -1)},
	}
	b.retry(t, "create topic "+name, func(ctx context.Context, client *kgo.Client) error {
		resp, err := req.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		if err := errorOf(resp.Topics[0].ErrorCode, kerr.TopicAlreadyExists); err != nil {
			return err
		}
		_, err = describe(ctx, client, name)
		return err
	})
}

// WaitUntilInSync waits until all replicas of the topic and of its checkpoints are in sync.
func (b *Broker) WaitUntilInSync(t testing.TB) {
	t.Helper()
	for _, name := range []string{b.Topic, b.Topic + checkpointSuffix} {
		b.retry(t, "wait for the replicas of "+name, func(ctx context.Context, client *kgo.Client) error {
			topic, err := describe(ctx, client, name)
			for _, p := range topic.Partitions {
				if len(p.ISR) < len(p.Replicas) {
					return errors.New("a replica is behind")
				}
			}
			return err
		})
	}
}

// DeleteTopic deletes a topic if it exists, and waits until the broker no longer reports it. A topic
// that has been created again in the meantime stays.
func (b *Broker) DeleteTopic(t testing.TB, name string) {
	t.Helper()
	var id [16]byte
	b.retry(t, "delete topic "+name, func(ctx context.Context, client *kgo.Client) error {
		topic, err := describe(ctx, client, name)
		id = cmp.Or(id, topic.TopicID)
		recreated := err == nil && topic.TopicID != id
		if errors.Is(err, kerr.UnknownTopicOrPartition) || recreated {
			return nil
		}
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.TopicNames = []string{name}
		req.Topics = []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}
		_, err = req.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		return errors.New("the topic still exists")
	})
}

// TopicID returns the ID that Kafka has assigned to the topic.
func (b *Broker) TopicID(t testing.TB) (id [16]byte) {
	t.Helper()
	b.retry(t, "describe the topic", func(ctx context.Context, client *kgo.Client) error {
		topic, err := describe(ctx, client, b.Topic)
		id = topic.TopicID
		return err
	})
	return id
}

// SetConfig changes a setting of a topic, or of the broker of kafkatest if topic is empty. It waits
// until the broker reports the new value.
func (b *Broker) SetConfig(t testing.TB, topic, name, value string) {
	t.Helper()
	kind := kmsg.ConfigResourceTypeTopic
	resource := topic
	if topic == "" {
		kind = kmsg.ConfigResourceTypeBroker
		resource = "1"
	}

	alter := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kind,
		ResourceName: resource,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}
	read := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kind,
		ResourceName: resource,
		ConfigNames:  []string{name},
	}}}

	b.retry(t, "set "+name, func(ctx context.Context, client *kgo.Client) error {
		altered, alterErr := alter.RequestWith(ctx, client)
		resp, err := read.RequestWith(ctx, client)
		if err = errors.Join(alterErr, err); err != nil {
			return err
		}
		if c := resp.Resources[0].Configs; len(c) == 1 && c[0].Value != nil && *c[0].Value == value {
			return nil
		}
		if err := kerr.ErrorForCode(altered.Resources[0].ErrorCode); err != nil {
			return err
		}
		return errors.New("the broker reports another value")
	})
}

// GrantSink gives kafkatest.User only the permissions that docs/changes.md requires.
func (b *Broker) GrantSink(t testing.TB) {
	t.Helper()
	b.Grant(t, b.Topic, kmsg.ACLOperationWrite)
	b.Grant(t, b.Topic+checkpointSuffix, kmsg.ACLOperationWrite, kmsg.ACLOperationRead, kmsg.ACLOperationCreate)
}

// Grant allows kafkatest.User to perform operations on a topic, and waits until the broker reports that.
func (b *Broker) Grant(t testing.TB, topic string, operations ...kmsg.ACLOperation) {
	t.Helper()
	for _, operation := range operations {
		acl := kmsg.CreateACLsRequestCreation{
			ResourceType:        kmsg.ACLResourceTypeTopic,
			ResourceName:        topic,
			Operation:           operation,
			ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			PermissionType:      kmsg.ACLPermissionTypeAllow,
			Principal:           "User:" + kafkatest.User,
			Host:                "*",
		}
		create := kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{acl}}
		read := kmsg.DescribeACLsRequest{
			ResourceType:        acl.ResourceType,
			ResourceName:        &topic,
			Operation:           operation,
			ResourcePatternType: acl.ResourcePatternType,
			PermissionType:      acl.PermissionType,
		}

		b.retry(t, "create an ACL", func(ctx context.Context, client *kgo.Client) error {
			_, createErr := create.RequestWith(ctx, client)
			resp, err := read.RequestWith(ctx, client)
			if err == nil && len(resp.Resources) == 0 {
				err = errors.New("the broker does not report the ACL")
			}
			return errors.Join(createErr, err)
		})
	}
}

// Trim deletes all records of the topic, as Kafka's retention limits eventually do.
func (b *Broker) Trim(t testing.TB) {
	t.Helper()
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: b.Topic}}
	for p := range int32(Partitions) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.DeleteRecordsRequestTopicPartition{Partition: p, Offset: -1})
	}
	b.retry(t, "delete the records", func(ctx context.Context, client *kgo.Client) error {
		resp, err := req.RequestWith(ctx, client)
		for i := 0; err == nil && i < Partitions; i++ {
			err = kerr.ErrorForCode(resp.Topics[0].Partitions[i].ErrorCode)
		}
		return err
	})
}

// CompactCheckpoints waits until the broker has compacted the current records of the checkpoint topic.
func (b *Broker) CompactCheckpoints(t testing.TB) {
	t.Helper()
	if b.Fake != nil {
		b.Fake.Compact()
		return
	}

	topic := b.Topic + checkpointSuffix
	b.SetConfig(t, topic, "segment.ms", "1")
	b.SetConfig(t, topic, "min.cleanable.dirty.ratio", "0.0")

	// Each filler starts a new segment. The first filler disappears when compaction has passed it.
	first := int64(-1)
	b.retry(t, "compact the checkpoints", func(ctx context.Context, client *kgo.Client) error {
		filler := &kgo.Record{Topic: topic, Key: []byte("filler"), Value: []byte("filler")}
		if err := client.ProduceSync(ctx, filler).FirstErr(); err != nil {
			return err
		}
		if first < 0 {
			first = filler.Offset
		}

		reader := b.client(t, kgo.ConsumePartitions(
			map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(first)}}))
		defer reader.Close()
		if r := reader.PollRecords(ctx, 1).Records(); len(r) == 0 || r[0].Offset == first {
			return errors.New("the first filler still exists")
		}
		return nil
	})
}

// ForgetProducers waits until the broker of kafkatest has discarded the sequence numbers of the topic's
// producers, as it does for a producer that has been idle for a day. The test must not be parallel.
func (b *Broker) ForgetProducers(t testing.TB) {
	t.Helper()
	b.SetConfig(t, "", "producer.id.expiration.ms", "1")
	defer b.SetConfig(t, "", "producer.id.expiration.ms", "86400000")

	req := kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: b.Topic}}}
	for p := range int32(Partitions) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}

	b.retry(t, "expire the producers", func(ctx context.Context, client *kgo.Client) error {
		resp, err := req.RequestWith(ctx, client)
		for i := 0; err == nil && i < Partitions; i++ {
			p := resp.Topics[0].Partitions[i]
			err = kerr.ErrorForCode(p.ErrorCode)
			if len(p.ActiveProducers) > 0 {
				err = errors.New("a producer is still active")
			}
		}
		return err
	})
}
