package health

import (
	"slices"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestNotices(t *testing.T) {
	for _, c := range []struct {
		health *pb.Health
		want   Notice
	}{
		{nil, Notice{"backups", "unknown", false}},
		{&pb.Health{Problems: []*pb.HealthProblem{{Condition: "unconfirmed"}}}, Notice{"backups", "unknown", false}},
		{&pb.Health{}, Notice{"backups", `not configured (see "liana backup run")`, true}},
		{&pb.Health{Recoverable: &pb.RecoverableRange{}}, Notice{"backups", "no recoverable range is confirmed", true}},
		{
			&pb.Health{Recoverable: &pb.RecoverableRange{StartTime: 60, EndTime: 3600}},
			Notice{"backups", "recoverable from 1970-01-01T00:01:00Z to 1970-01-01T01:00:00Z", false},
		},
		{&pb.Health{}, Notice{"check", "unknown", false}},
		{&pb.Health{Check: &pb.CheckStatus{}}, Notice{"check", "none has succeeded yet", true}},
		{
			&pb.Health{Check: &pb.CheckStatus{SuccessTime: 1, SuccessAgeSeconds: 7200}},
			Notice{"check", "last succeeded 2h0m0s ago", false},
		},
		{
			&pb.Health{Check: &pb.CheckStatus{SuccessTime: 1, SuccessAgeSeconds: 5, Faults: 2}},
			Notice{"check", `last succeeded 5s ago; 2 faults remain (see "liana check --cluster")`, true},
		},
	} {
		if got := Notices(c.health); !slices.Contains(got, c.want) {
			t.Errorf("Notices(%v) = %v, want it to contain %v", c.health, got, c.want)
		}
	}
}
