package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/lianadb/liana/kv/epoch"
)

// Errors returned by EpochState.Check. Test for them with errors.Is.
var (
	// ErrSuperseded means that the cluster was recovered without this node.
	ErrSuperseded = errors.New("the cluster was recovered without this node")
	// ErrRecoveryUnfinished means that a recovery has changed only some of the node's replicas.
	ErrRecoveryUnfinished = errors.New("the node has not finished applying a promotion")
)

// EpochState is what a node knows about the recoveries of its cluster.
type EpochState struct {
	// Epoch is the epoch to which the node's data belongs.
	Epoch epoch.Epoch `json:"epoch,omitzero"`
	// Recovering is true until the recovery that started Epoch has changed all replicas of this node.
	Recovering bool `json:"recovering,omitzero"`
	// SupersededBy is a later epoch that the node has met, or zero.
	SupersededBy epoch.Epoch `json:"superseded_by,omitzero"`
	// Reserved is the highest epoch number for which the node has given its report to a promotion, or 0. That
	// promotion may have started the epoch without the node's knowledge.
	Reserved uint32 `json:"reserved,omitzero"`
}

// LastNumber returns the highest epoch number that may be in use, as far as the node knows.
func (s EpochState) LastNumber() uint32 {
	return max(s.Epoch.Number, s.SupersededBy.Number, s.Reserved)
}

// Check returns an error with a remedy if the node must not run.
func (s EpochState) Check() error {
	switch {
	case s.Recovering:
		return fmt.Errorf("%w, and has lost its record of it: move the data directory away, "+
			"and start the node with --join", ErrRecoveryUnfinished)
	case !s.SupersededBy.IsZero():
		return fmt.Errorf("%w: the node is in epoch %v, but the cluster has moved on to epoch %v. "+
			"The node's data is intact. Print the writes that the cluster lacks with `lianad recover changes`, move "+
			"the data directory away, and start the node with --join. If the recovery included this node, "+
			"see docs/recovery.md, \"Nodes that return\"",
			ErrSuperseded, s.Epoch, s.SupersededBy)
	}
	return nil
}

// SaveEpochState replaces the state atomically, and durably unless d has no files.
func (d *Dir) SaveEpochState(s EpochState) error {
	if err := d.updateIdentity(func(id *Identity) { id.EpochState = s }); err != nil {
		return fmt.Errorf("save the epoch: %w", err)
	}
	return nil
}

// SavePromotion replaces the record of the node's last promotion atomically and durably.
func (d *Dir) SavePromotion(encoded []byte) error {
	if err := ReplaceFile(filepath.Join(d.path, promotionFile), encoded); err != nil {
		return fmt.Errorf("save the promotion: %w", err)
	}
	return nil
}

// LoadPromotion returns what SavePromotion has saved, or nil.
func (d *Dir) LoadPromotion() ([]byte, error) {
	encoded, err := os.ReadFile(d.file(promotionFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return encoded, err
}
