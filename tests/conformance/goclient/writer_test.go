package client_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

// This test follows the rules in clients/README.md, as a client in another language does.
func TestWriterProtocol(t *testing.T) {
	t.Parallel()
	c := newClient(t, client.Config{Addrs: []string{lianatest.Start(t).Addr}, DisableRetries: true})
	edge := &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: "like", Dst: &pb.Vertex{Type: "note", Id: "1"}}
	increment := &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1}
	const tooOld = 301_000
	for _, step := range []struct {
		id, sequence uint64
		age          uint32
		requestID    string
		want         string
	}{
		{1, 1, 0, "", "true 1 OK"}, {1, 1, 50, "", "true 1 OK"}, {1, 1, tooOld, "", "true 1 OK"},
		{1, 3, 299_000, "", "false 2 OK"}, {1, 2, 0, "", "false 0 OUTCOME_UNKNOWN"},
		{1, 4, tooOld, "", "false 0 OUTCOME_UNKNOWN"}, {2, 1, 1<<32 - 1, "", "false 0 OUTCOME_UNKNOWN"},
		{0, 1, 0, "", "false 0 INVALID_FIELD"}, {0, 0, 0, "", "false 0 INVALID_FIELD"},
		{1, 0, 0, "", "false 0 INVALID_FIELD"}, {1, 4, 0, "id", "false 0 INVALID_FIELD"},
		{1, 4, 0, "", "true 3 OK"},
	} {
		toggled, err := pb.NewGraphClient(c.Conn()).ToggleEdge(t.Context(), &pb.ToggleEdgeRequest{
			Edge: edge, RequestId: step.requestID,
			Writer: &pb.WriterCall{IdHigh: step.id, Sequence: step.sequence, AgeMillis: step.age},
		})
		sum, incrErr := pb.NewCountersClient(c.Conn()).IncrBy(t.Context(), &pb.IncrByRequest{
			Increment: increment, RequestId: step.requestID,
			Writer: &pb.WriterCall{IdLow: step.id, Sequence: step.sequence, AgeMillis: step.age},
		})
		want(t, fmt.Sprint(step, " ", step.want), step, toggled.GetExists(), sum.GetValue(), reasonOf(err))
		want(t, reasonOf(err), reasonOf(incrErr))
		if reasonOf(err) == "OUTCOME_UNKNOWN" {
			want(t, "call_expired", err.(*client.Error).Metadata["cause"])
		}
	}
}

func TestExpiredCallIsNotRetried(t *testing.T) {
	retries := 0
	conn := must(client.Dial(client.Config{
		Addrs: []string{lianatest.Start(t).Addr}, RetryTimeout: time.Second,
		OnRetry: func(err error) {
			if errors.Is(err, client.ErrOutcomeUnknown) {
				retries++
			}
		},
	}))
	defer conn.Close()
	_, err := pb.NewCountersClient(conn).IncrBy(t.Context(), &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1},
		Writer:    &pb.WriterCall{IdLow: 1, Sequence: 1, AgeMillis: 400_000},
	})
	want(t, "true 0", errors.Is(err, client.ErrOutcomeUnknown), retries)
}
