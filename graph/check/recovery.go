package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

const (
	// deliveryTimeout limits each wait of a repair for the outboxes.
	deliveryTimeout = 30 * time.Second
	// maxRepairRounds limits the rounds of RepairFromLogs. It needs three unless a shard is split or recovered.
	maxRepairRounds = 8
	// correctionBatchSize is the number of counters that one command corrects.
	correctionBatchSize = 512
)

// Recoveries describes whether a shard needs a repair, and what it has lost.
type Recoveries = codec.Recoveries

// DecodeRecoveries decodes the result of Recoveries.Encode.
func DecodeRecoveries(encoded []byte) (Recoveries, error) { return codec.DecodeRecoveries(encoded) }

// NeedsCheck reports whether the shard needs a repair that only a check of all data can finish.
func (o *Observation) NeedsCheck() bool { return o.Recoveries.Stage == codec.RepairByCheck }

// LogRepair describes what [Checker.RepairFromLogs] has done.
type LogRepair struct {
	Ran      bool // a shard had a loss that had not been repaired
	Compared int  // edges that the change logs named
	Resent   int  // edges whose forward copy was sent to the inverse one again
	Erased   int  // deletions of jobs that were repeated
	Counters int  // derived counters that were corrected
	// Incomplete says why the shards need a check of all data. It is empty if this call has not decided that.
	Incomplete string
}

// RepairFromLogs repairs what recoveries have lost, as far as the change logs name it. cmp must cover all shards.
// Client writes may continue meanwhile, and the call may be interrupted, repeated, or run on two nodes at once.
//
// After a successful call, a shard needs either no repair or a check. For the latter, see [Checker.FinishRepair].
func (c *Checker) RepairFromLogs(ctx context.Context, cmp *Comparison) (done LogRepair, _ error) {
	for range maxRepairRounds {
		shards, err := c.settle(ctx, cmp)
		if err != nil {
			return done, err
		}

		observations := slices.Collect(maps.Values(shards))
		switch {
		case slices.ContainsFunc(observations, hasUnreadLoss):
			err = c.repairLoss(ctx, cmp, shards, &done)
		case slices.ContainsFunc(observations, isEnding):
			err = c.setStage(ctx, shards, isEnding, codec.NoRepair)
		default:
			return done, nil
		}
		if err != nil {
			return done, err
		}
	}
	return done, errors.New("the shards keep changing during their repair")
}

// FinishRepair ends the repair of the shards that needed a check in the given observations. Those must have preceded a
// check of the whole cluster that found no fault and skipped nothing.
func (c *Checker) FinishRepair(ctx context.Context, cmp *Comparison, shards map[uint32]*Observation) error {
	// An edge that was added again can match its old inverse while the new one is still on its way.
	if _, err := c.settle(ctx, cmp); err != nil {
		return err
	}
	return c.setStage(ctx, shards, (*Observation).NeedsCheck, codec.NoRepair)
}

func hasUnreadLoss(obs *Observation) bool {
	if !obs.NeedsCheck() {
		return isFromLogs(obs)
	}

	loss := &obs.Recoveries.Loss
	return loss.FirstLost != 0 || len(loss.Received) > 0 || len(loss.Skipped) > 0
}

func isFromLogs(obs *Observation) bool { return obs.Recoveries.Stage == codec.RepairFromLogs }

func isEnding(obs *Observation) bool { return obs.Recoveries.Stage == codec.RepairEnding }

// settle is like cmp.WaitForDeliveries, but cannot be misled by a replica that lags. Afterward, every shard has noted
// what it has lost, or has received from a shard that lost it.
func (c *Checker) settle(ctx context.Context, cmp *Comparison) (map[uint32]*Observation, error) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()

	cmp.reached = map[uint32]graph.Position{}
	for _, id := range cmp.Shards {
		pos, err := c.host.Execute(ctx, id, codec.Barrier{}.Encode())
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", id, err)
		}
		cmp.reached[id] = pos
	}
	return cmp.WaitForDeliveries(ctx)
}

// setStage moves the selected shards to another stage, unless they have had another incident since their observation.
func (c *Checker) setStage(
	ctx context.Context, shards map[uint32]*Observation, selects func(*Observation) bool, to codec.RepairStage,
) error {
	for _, id := range slices.Sorted(maps.Keys(shards)) {
		if !selects(shards[id]) {
			continue
		}

		r := &shards[id].Recoveries
		change := codec.StageChange{Incident: r.Incident, From: r.Stage, To: to}
		if _, err := c.host.Execute(ctx, id, change.Encode()); err != nil {
			return fmt.Errorf("shard %d: %w", id, err)
		}
	}
	return nil
}

// repairLoss repairs what the change logs name, and moves the shards to their next stage.
func (c *Checker) repairLoss(
	ctx context.Context, cmp *Comparison, shards map[uint32]*Observation, done *LogRepair,
) error {
	loss, err := readLoss(ctx, cmp, shards)
	if err != nil {
		return err
	}

	// The erasures come first, because a forward edge that remains gets its inverse back. They are applied even if
	// the logs are incomplete, because no check can tell a lost deletion from a lost inverse edge.
	erasures := slices.Concat(slices.Collect(maps.Values(loss.erasures))...)
	edgeOf := func(e codec.Erasure) graph.EdgeName { return e.Edge }
	if err := sendToSources(ctx, c.host, cmp, erasures, edgeOf, codec.EncodeErasures); err != nil {
		return err
	}

	wrong, err := cmp.findWrongEdges(ctx, loss.edges)
	if err != nil {
		return err
	}
	itself := func(e graph.EdgeName) graph.EdgeName { return e }
	if err := sendToSources(ctx, c.host, cmp, wrong, itself, codec.EncodeRepairInverse); err != nil {
		return err
	}

	// An edge that arrives can cause a request, such as to hide it. The next round waits for the result of that.
	if _, err := c.settle(ctx, cmp); err != nil {
		return err
	}

	done.Ran = true
	done.Compared += len(loss.edges)
	done.Resent += len(wrong)
	done.Erased += len(erasures)
	if loss.incomplete != "" {
		done.Incomplete = loss.incomplete
		return c.setStage(ctx, shards, func(*Observation) bool { return true }, codec.RepairByCheck)
	}

	corrections := loss.corrections()
	if err := c.correct(ctx, cmp, shards, corrections); err != nil {
		return err
	}
	done.Counters += len(corrections)
	return c.setStage(ctx, shards, isFromLogs, codec.RepairEnding)
}

// findWrongEdges returns the edges whose copies differ, and those that are marked true. It needs no confirmation,
// because it does no harm to repair an edge whose change is still on its way.
func (c *Comparison) findWrongEdges(ctx context.Context, edges map[graph.EdgeName]bool) ([]graph.EdgeName, error) {
	wrong := map[graph.EdgeName]bool{}
	var names []graph.EdgeName
	for name, isWrong := range edges { // any order: the edges are independent
		if isWrong {
			wrong[name] = true
			continue
		}

		hidden := name
		hidden.Hidden = true
		names = append(names, name, hidden)
	}

	for batch := range slices.Chunk(names, suspectBatchSize) {
		suspects, err := c.observeSuspects(ctx, batch)
		if err != nil {
			return nil, err
		}

		for _, e := range slices.DeleteFunc(suspects, suspect.matches) {
			e.name.Hidden = false // One repair covers both lists.
			wrong[e.name] = true
		}
	}
	return slices.Collect(maps.Keys(wrong)), nil
}

// sendToSources sends each item to the shard of its forward edge, in commands that encode returns.
func sendToSources[T any](
	ctx context.Context, host Host, cmp *Comparison, items []T, edgeOf func(T) graph.EdgeName, encode func([]T) []byte,
) error {
	byShard := map[uint32][]T{}
	for _, item := range items {
		at, err := locate(cmp.Schema, edgeOf(item))
		if err != nil {
			return err
		}
		id := cmp.shardAt(at[forward])
		byShard[id] = append(byShard[id], item)
	}

	for id, items := range byShard { // any order: the shards are independent
		for batch := range slices.Chunk(items, repairBatchSize) {
			if _, err := host.Execute(ctx, id, encode(batch)); err != nil {
				return fmt.Errorf("shard %d: %w", id, err)
			}
		}
	}
	return nil
}

// correct sends sorted corrections to the shards of their counters.
func (c *Checker) correct(
	ctx context.Context, cmp *Comparison, shards map[uint32]*Observation, corrections []codec.Correction,
) error {
	byShard := map[uint32][]codec.Correction{}
	for _, correction := range corrections {
		id := cmp.ShardOf(correction.Counter.Slot())
		byShard[id] = append(byShard[id], correction)
	}

	for id, corrections := range byShard { // any order: the shards are independent
		for batch := range slices.Chunk(corrections, correctionBatchSize) {
			cmd := codec.Corrections{Incident: shards[id].Recoveries.Incident, Deltas: batch}
			if _, err := c.host.Execute(ctx, id, cmd.Encode()); err != nil {
				return fmt.Errorf("shard %d: %w", id, err)
			}
		}
	}
	return nil
}
