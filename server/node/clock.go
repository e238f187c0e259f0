package node

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/clock"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/peer"
)

func (n *instance) openClock() {
	if n.clock != nil {
		return
	}

	voter := ""
	if self := n.discovery.self; self.Storage {
		voter = self.ID
	}
	n.clock = clock.New(n.cfg.Host.clock(), voter)
}

// confirmClock implements shard.NodeConfig.ConfirmClock. The catalog does not wait, because it ignores the
// log time, and because its map lists the nodes that confirm the time.
func (n *instance) confirmClock(shard uint32, voters []string) bool {
	return shard == catalog.CatalogShard || n.clock.ConfirmWith(voters)
}

// checkClock returns an error if this node's wall clock is too far from the time of the seed's cluster. If
// the seed is itself waiting for a cluster, checkClock returns its description.
func (d *discovery) checkClock(ctx context.Context, seed *peer.Client) (*peerv1.WaitingNode, error) {
	_, sent := d.clock()
	resp, err := seed.Join(ctx, &peerv1.JoinRequest{ClockOnly: true})
	if err != nil {
		return nil, err
	}
	if waiting := resp.GetWaiting(); waiting != nil {
		return waiting, nil
	}

	_, received := d.clock()
	reading := cluster.ReadingOf(resp)
	offset := clock.Compare(d.clock, clock.Sample{Reading: reading, Sent: sent, Received: received})
	if offset.Abs() <= clock.MaxOffset {
		return nil, nil
	}

	if !reading.Confirmed {
		return nil, fmt.Errorf("%w: the node has not confirmed the cluster time yet", graph.ErrUnreachable)
	}
	return nil, fmt.Errorf("this node's clock is %s the cluster time, and the limit is %v; correct this clock, "+
		"or correct the clocks of the cluster and run `liana cluster reset-clock`",
		clock.Describe(offset), clock.MaxOffset)
}
