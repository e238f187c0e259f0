package node

import (
	"errors"
	"sync"

	"github.com/lianadb/liana/kv/epoch"
)

// enterEpoch limits the node's connections to the nodes of its epoch. It returns an error if the data
// directory does not allow the node to run.
func (n *Node) enterEpoch() error {
	id := n.dir.Identity()
	if err := id.EpochState.Check(); err != nil {
		return err
	}
	if !id.Epoch.IsZero() {
		n.log.Info("the cluster has been recovered from a lost quorum", "epoch", id.Epoch.String())
	}

	var once sync.Once
	n.discovery.fence.Enter(id.ClusterID, id.Epoch, func(later epoch.Epoch) {
		once.Do(func() { n.supersede(later) })
	})
	return nil
}

// supersede fails the node because the cluster has moved on to a later epoch. It saves that epoch, because
// the node would otherwise serve again if it restarted during another partition.
func (n *Node) supersede(later epoch.Epoch) {
	state := n.dir.Identity().EpochState
	state.SupersededBy = later

	saveErr := n.dir.SaveEpochState(state)
	n.cancel(errors.Join(state.Check(), saveErr))
}

// epochConflict describes an independent recovery of this cluster that the node has recently met, if any.
func (n *Node) epochConflict() string {
	other := n.discovery.fence.Conflict()
	if other.IsZero() {
		return ""
	}
	return "this node is in epoch " + n.dir.Identity().Epoch.String() + ", but a separate recovery has put other " +
		"nodes in epoch " + other.String() + "; both sides accept writes, so stop the nodes of one side"
}
