package e2e

import (
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
)

// A gateway accepts writes before a cutover, but they reach the shard only after it.
func TestCutoverRefusesDelayedWrites(t *testing.T) {
	simtest.Run(t, func(t *testing.T, c *simtest.Cluster) {
		machines := c.Start(2, func(i int, cfg *node.Config) {
			if i == 1 {
				cfg.Cluster.Roles = node.RoleGateway
			}
		})
		storage, gateway := machines[0], machines[1]
		graph := pb.NewGraphClient(c.Client(gateway).Conn())
		write := func(edgeType string, migration, wantRefusal bool) {
			resp, err := graph.MutateEdges(t.Context(), &pb.MutateEdgesRequest{
				Mutations: []*pb.Mutation{{Op: pb.MutationOp_ADD, Type: edgeType, SrcId: "1", DstId: "1"}},
				Migration: migration,
			})
			ok := err == nil && len(resp.GetErrors()) == 0
			if wantRefusal {
				ok = err != nil && strings.Contains(err.Error(), "refused by a cutover")
			}
			if !ok {
				t.Errorf("write of %s (migration: %t): got %v, %v", edgeType, migration, resp, err)
			}
		}
		write("like", true, false)

		c.Network.SetLink(gateway.Name, storage.Name, simtest.Link{Blocked: true})
		var delayed sync.WaitGroup
		delayed.Go(func() { write("like", true, true) })
		delayed.Go(func() { write("like", false, false) })
		delayed.Go(func() { write("favorite", true, false) })
		time.Sleep(10 * time.Millisecond)
		begin := &pb.SetCutoverRequest{
			Targets: []*pb.CutoverTarget{{Type: "like"}},
			Step:    pb.CutoverStep_CUTOVER_BEGIN,
			Attempt: 1,
		}
		if _, err := pb.NewAdminClient(c.Client(storage).Conn()).SetCutover(t.Context(), begin); err != nil {
			t.Error(err)
		}
		c.Network.Heal()
		delayed.Wait()

		for _, m := range machines {
			m.Process().CutPower(0)
		}
		for _, m := range machines {
			_ = m.Process().Wait() // It reports the power cut.
			m.Start()
		}
		write("like", false, false)
		write("like", true, true)
	})
}

// The drain and the audit of a cutover may be delayed until after a step that ends their attempt.
func TestCutoverRefusesDelayedWritesOfEndedAttempt(t *testing.T) {
	simtest.Run(t, func(t *testing.T, c *simtest.Cluster) {
		machines := c.Start(2, func(i int, cfg *node.Config) {
			if i == 1 {
				cfg.Cluster.Roles = node.RoleGateway
			}
		})
		storage, gateway := machines[0], machines[1]
		step := func(via *simtest.Machine, step pb.CutoverStep, attempt uint64) {
			req := &pb.SetCutoverRequest{Targets: []*pb.CutoverTarget{{Type: "like"}}, Step: step, Attempt: attempt}
			if _, err := pb.NewAdminClient(c.Client(via).Conn()).SetCutover(t.Context(), req); err != nil {
				t.Error(err)
			}
		}
		graph := pb.NewGraphClient(c.Client(gateway).Conn())
		write := func(attempt uint64, wantRefusal bool) {
			resp, err := graph.MutateEdges(t.Context(), &pb.MutateEdgesRequest{
				Mutations:      []*pb.Mutation{{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "1"}},
				CutoverAttempt: attempt,
			})
			ok := err == nil && len(resp.GetErrors()) == 0
			if wantRefusal {
				ok = hasReason(err, "CUT_OVER")
			}
			if !ok {
				t.Errorf("write of attempt %d: got %v, %v; want a refusal: %t", attempt, resp, err, wantRefusal)
			}
		}

		for i, end := range []pb.CutoverStep{
			pb.CutoverStep_CUTOVER_ABORT, pb.CutoverStep_CUTOVER_REVERT, pb.CutoverStep_CUTOVER_COMPLETE,
		} {
			attempt := uint64(i + 1)
			step(gateway, pb.CutoverStep_CUTOVER_BEGIN, attempt)
			write(attempt, false)
			write(attempt+10, true)

			c.Network.SetLink(gateway.Name, storage.Name, simtest.Link{Blocked: true})
			var delayed sync.WaitGroup
			delayed.Go(func() { write(attempt, true) })
			time.Sleep(10 * time.Millisecond)
			step(storage, end, attempt)
			c.Network.Heal()
			delayed.Wait()
		}
	})
}
