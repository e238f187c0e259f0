package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// linearizableCount returns a request for the number of user 1's edges of a type.
func linearizableCount(edgeType string) *pb.CountEdgesRequest {
	return &pb.CountEdgesRequest{
		Vertex: user(1), Type: edgeType, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
	}
}

// changeLimits alternately tightens and loosens the limits. The nodes' --schema file keeps the old ones.
// The clients expect the new limits as soon as the call has returned. It also adds and removes periods.
func (s *systemRun) changeLimits(rng *rand.Rand) error {
	defer s.pauseClients()()
	if err := s.addViewPeriods(rng); err != nil {
		return err
	}

	s.schema.viewPeriods = ""
	if s.schema.slack < 0 {
		s.schema.slack = 5
	} else {
		s.schema.slack = -1 // The values that setCounter writes remain within the bounds.
	}
	for _, c := range s.clients {
		c.model.schema.slack = s.schema.slack
	}
	return s.putSchema(rng, true)
}

func (s *systemRun) checkSettings(rng *rand.Rand) error {
	return s.onEveryNode(rng, s.checkSchemaOf)
}

// checkSchemaOf compares a node's schema with the model, including all settings.
func (s *systemRun) checkSchemaOf(ctx context.Context, d *daemon) error {
	resp, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: s.schema.yaml(), DryRun: true})
	return cmp.Or(err,
		checkOneOf(fmt.Sprint("the schema lacks the changes ", resp.GetChanges()), resp.GetChanged(), false))
}
