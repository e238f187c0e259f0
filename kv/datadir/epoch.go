package datadir

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv/epoch"
)

// Errors returned by EpochState.Check. Test for them with errors.Is.
var (
	// ErrSuperseded means that the cluster was recovered without this node.
	ErrSuperseded = errors.New("the cluster was recovered without this node")
	// ErrRecoveryUnfinished means that a recovery has changed only some of the node's replicas.
	ErrRecoveryUnfinished = errors.New("`lianad recover apply` did not finish")
)

// EpochState is what a node knows about the recoveries of its cluster.
type EpochState struct {
	// Epoch is the epoch to which the node's data belongs.
	Epoch epoch.Epoch `json:"epoch,omitzero"`
	// Recovering is true until the recovery that started Epoch has changed all replicas of this node.
	Recovering bool `json:"recovering,omitzero"`
	// SupersededBy is a later epoch that the node has met, or zero.
	SupersededBy epoch.Epoch `json:"superseded_by,omitzero"`
}

// Check returns an error with a remedy if the node must not run.
func (s EpochState) Check() error {
	switch {
	case s.Recovering:
		return fmt.Errorf("%w: run it again with the same reports", ErrRecoveryUnfinished)
	case !s.SupersededBy.IsZero():
		return fmt.Errorf("%w: the node is in epoch %v, but the cluster has moved on to epoch %v. "+
			"The node's data is intact and may have writes that the cluster lacks. If the recovery included "+
			"this node's report, run `lianad recover apply` here. Otherwise move the data directory away, and "+
			"start the node with --join (docs/recovery.md, \"Nodes that return\")",
			ErrSuperseded, s.Epoch, s.SupersededBy)
	}
	return nil
}

// SaveEpochState replaces the stored state atomically and durably. Identity keeps returning the state with
// which the directory was opened. SaveEpochState does nothing if d has no files. Calls must not overlap.
func (d *Dir) SaveEpochState(s EpochState) error {
	if d.IsInMemory() {
		return nil
	}

	id := d.id
	id.EpochState = s
	if err := writeIdentity(d.path, id); err != nil {
		return fmt.Errorf("save the epoch: %w", err)
	}
	return nil
}
