package console

import (
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestRecoveryTile(t *testing.T) {
	old := &pb.RecoverableRange{StartTime: 60, EndTime: time.Now().Add(-210 * time.Minute).Unix()}
	for want, h := range map[string]*pb.Health{
		"unknown": {Problems: []*pb.HealthProblem{{Condition: "unconfirmed"}}},
		"nothing": {Recoverable: &pb.RecoverableRange{}},
		"3 h ago": {Recoverable: old},
	} {
		if got := recoveryTiles(h); len(got) != 1 || got[0].Value != want {
			t.Errorf("%v: got %+v, want %q", h, got, want)
		}
	}
}
