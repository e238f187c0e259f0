package kafkasink

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/sink"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startBroker starts a fake broker on a network in memory.
func startBroker(t *testing.T) (*kfake.Cluster, *Destination) {
	t.Helper()
	var network kfake.VirtualNetwork
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "changes"), kfake.ListenFn(network.Listen))
	must(t, err)
	t.Cleanup(broker.Close)
	return broker, &Destination{Brokers: broker.ListenAddrs(), Topic: "changes", Dial: network.DialContext}
}

// enforcePolicy makes the broker refuse a new topic if forbids is true for one of its settings. The function that it
// returns describes the settings of the accepted topic.
func enforcePolicy(broker *kfake.Cluster, code *kerr.Error, forbids func(name, value string) bool) func() string {
	accepted := make(chan string, 100)
	broker.ControlKey(kmsg.CreateTopics.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		broker.KeepControl()
		topic := req.(*kmsg.CreateTopicsRequest).Topics[0]

		var settings []string
		for _, c := range topic.Configs {
			if forbids(c.Name, *c.Value) {
				resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
				resp.Topics = []kmsg.CreateTopicsResponseTopic{
					{Topic: topic.Topic, ErrorCode: code.Code, ErrorMessage: new("rule 7 forbids this " + c.Name)},
				}
				return resp, nil, true
			}
			settings = append(settings, c.Name+"="+*c.Value)
		}

		accepted <- strings.Join(settings, " ")
		return nil, nil, false
	})
	return func() string { return <-accepted }
}

func TestCheckpointTopicFollowsBrokerPolicy(t *testing.T) {
	isSegmentSetting := func(name, _ string) bool { return strings.HasPrefix(name, "segment.") }
	isBelowConfluentMinimum := func(name, value string) bool {
		n, _ := strconv.Atoi(value)
		return name == "segment.bytes" && n < 50<<20
	}

	for _, test := range []struct {
		name    string
		code    *kerr.Error
		forbids func(name, value string) bool
		want    string
	}{
		{"none", nil, func(_, _ string) bool { return false }, "cleanup.policy=compact segment.bytes=1048576"},
		{
			"minimum", kerr.PolicyViolation, isBelowConfluentMinimum,
			"cleanup.policy=compact segment.bytes=52428800 segment.ms=14400000",
		},
		{"fixed segments", kerr.InvalidConfig, isSegmentSetting, "cleanup.policy=compact"},
	} {
		t.Run(test.name, func(t *testing.T) {
			broker, destination := startBroker(t)
			accepted := enforcePolicy(broker, test.code, test.forbids)

			w, err := destination.Open(t.Context(), 0)
			must(t, err)
			defer w.Close()
			must(t, w.Publish(t.Context(), nil, sink.Checkpoint{Generation: 1}))

			if got := accepted(); got != test.want {
				t.Errorf("the topic has %s, want %s", got, test.want)
			}
		})
	}
}

func TestRefusedTopicShowsBrokerMessage(t *testing.T) {
	broker, destination := startBroker(t)
	enforcePolicy(broker, kerr.PolicyViolation, func(name, _ string) bool { return name == "cleanup.policy" })

	_, err := destination.Open(t.Context(), 0)
	if want := "rule 7 forbids this cleanup.policy"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

func TestLargeCheckpointTopicIsReadToItsEnd(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		broker, destination := startBroker(t)
		defer time.Sleep(time.Minute) // The broker cannot close while it delays a fetch.

		first, err := destination.Open(t.Context(), 0)
		must(t, err)
		defer first.Close()

		// The records cannot be compressed, and belong to no shard.
		for range 64 {
			record := &kgo.Record{Topic: "changes" + CheckpointSuffix, Key: []byte("x"), Value: make([]byte, 200<<10)}
			rand.Read(record.Value)
			must(t, produce(t.Context(), first.(*writer).client, []*kgo.Record{record}))
		}
		want := sink.Checkpoint{Generation: 1, Position: 9}
		must(t, first.Publish(t.Context(), nil, want))

		broker.ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			broker.KeepControl()
			broker.SleepControl(func() { time.Sleep(5 * time.Second) })
			return nil, nil, false
		})
		second, err := destination.Open(t.Context(), 0)
		must(t, err)
		defer second.Close()

		start := time.Now()
		got, err := second.Checkpoint(t.Context(), 0)
		if err != nil || got == nil || *got != want {
			t.Fatalf("got the checkpoint %v and the error %v, want %v", got, err, want)
		}
		if elapsed := time.Since(start); elapsed <= callTimeout {
			t.Errorf("the read took only %v on the fake clock, so it has not tested the timeout", elapsed)
		}
	})
}
