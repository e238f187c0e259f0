package commands

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (f *fakeServer) GetSinkStatus(
	context.Context, *lianav1.GetSinkStatusRequest,
) (*lianav1.GetSinkStatusResponse, error) {
	return &lianav1.GetSinkStatusResponse{Destination: "Kafka topic t", Shards: []*lianav1.SinkShardStatus{
		{Shard: 0, Node: "n1", State: "trimmed", LagSeconds: 61.23, Position: 9, Message: "cause"},
		{Shard: 1, State: "unknown", Message: "no leader"},
	}}, nil
}

func (f *fakeServer) ResumeSink(
	_ context.Context, req *lianav1.ResumeSinkRequest,
) (*lianav1.ResumeSinkResponse, error) {
	second := &lianav1.SinkResumeResult{Shard: 1, Resumed: req.GetAll()}
	if req.GetSkipSnapshot() {
		second.Error = "no leader"
	}
	return &lianav1.ResumeSinkResponse{Shards: []*lianav1.SinkResumeResult{{Resumed: true}, second}}, nil
}

func TestSinkCommands(t *testing.T) {
	_, addr := startFake(t)
	for args, want := range map[string]string{
		"sink status":       "0 n1 trimmed 1m1.2s 9 cause 1 - unknown - - no leader run 'liana sink resume'",
		"sink resume":       "0 resumed from snapshot 1 unchanged",
		"sink resume --all": "0 resumed from snapshot 1 resumed from snapshot",
	} {
		r := liana(append(strings.Fields(args), "--addr", addr)...)
		if !strings.Contains(strings.Join(strings.Fields(r.stdout), " "), want) {
			t.Errorf("%s: got %q, want %q", args, r.stdout, want)
		}
		r.expect(t, map[string]int{"sink status": exitFailed}[args])
	}
	r := liana("sink", "status", "-o", "json", "--addr", addr)
	r.expect(t, exitFailed)
	if err := protojson.Unmarshal([]byte(r.stdout), new(lianav1.GetSinkStatusResponse)); err != nil {
		t.Errorf("invalid JSON output %q: %v", r.stdout, err)
	}
	liana("sink", "resume", "--start", "now", "--addr", addr).expect(t, exitFailed, "not all shards could be resumed")
	liana("sink", "resume", "--start", "oldest").expect(t, exitUsage, "want snapshot or now")
}
