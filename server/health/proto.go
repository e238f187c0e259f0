package health

import (
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// MaxProblems is the maximum number of problems in a response to a client.
const MaxProblems = 1000

// Proto converts the report to the protobuf message that the API returns.
func (r Report) Proto() *pb.Health {
	return &pb.Health{
		State:       r.State().String(),
		Problems:    Encode(r.Problems[:min(len(r.Problems), MaxProblems)]),
		Recoverable: r.backups.proto(),
		Check:       r.checks.proto(),
		Standbys:    encodeStandbys(r.Standbys),
	}
}

// Encode converts problems to protobuf messages.
func Encode(problems []Problem) []*pb.HealthProblem {
	var out []*pb.HealthProblem
	for _, p := range problems {
		out = append(out, &pb.HealthProblem{
			Condition: string(p.Condition),
			Node:      p.Node,
			Shard:     p.Shard,
			Message:   p.Message,
		})
	}
	return out
}

// Decode converts another node's protobuf messages to problems. These never affect this node's readiness.
func Decode(problems []*pb.HealthProblem) []Problem {
	var out []Problem
	for _, p := range problems {
		out = append(out, Problem{
			Condition: Condition(p.GetCondition()),
			Node:      p.GetNode(),
			Shard:     p.Shard,
			Message:   p.GetMessage(),
		})
	}
	return out
}

// HasCondition reports whether h lists a problem with the condition c.
func HasCondition(h *pb.Health, c Condition) bool {
	return slices.ContainsFunc(h.GetProblems(), func(p *pb.HealthProblem) bool { return p.GetCondition() == string(c) })
}
