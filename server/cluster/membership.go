package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"

	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/catalog"
)

// keepRegistered updates this node's entry in the cluster map whenever the entry differs from the self
// argument. One comparison at startup is not enough, because the map loaded from disk may be out of date.
// A gateway also registers again here if the cluster deleted its entry during a network partition.
func keepRegistered(ctx context.Context, client *catalogClient, self catalog.Node, log *slog.Logger) {
	outdated := func(mp *catalog.Map) bool { return mp.Version > 0 && !isRegistered(mp, self) }
	for ctx.Err() == nil {
		if _, err := client.waitFor(ctx, outdated); err != nil {
			return
		}
		if err := client.edit(ctx, catalog.AnyVersion, catalog.NewRegisterNode(self)); err != nil && ctx.Err() == nil {
			log.Info("failed to register this node in the cluster map; will retry", "error", err)
		}
		_ = wait.Sleep(ctx, registerRetryDelay)
	}
}

func isRegistered(mp *catalog.Map, s catalog.Node) bool {
	n := mp.Node(s.ID)
	if n == nil {
		return false
	}
	s.State = n.State
	s.Changed = n.Changed
	return *n == s
}

// HasHostName reports whether addr has the form name:port, as opposed to IP:port.
func HasHostName(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	_, err := netip.ParseAddr(host)
	return host != "" && err != nil
}

// replacedNodes returns the storage nodes that a new, empty storage node replaces. These are the
// nodes with the same host name and port. An IP address does not identify a node, because it can be
// assigned to another machine while the node is restarting.
func replacedNodes(mp *catalog.Map, joining catalog.Node) (ids []string) {
	if !joining.Storage || !HasHostName(joining.PeerAddr) {
		return nil
	}
	for _, n := range mp.Nodes {
		if n.ID != joining.ID && n.Storage && n.PeerAddr == joining.PeerAddr && n.State != catalog.Removed &&
			n.State != catalog.Leaving {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// watchForExpulsion calls onExpelled once if the cluster map shows that this node was removed or
// that its binary is incompatible with the cluster.
func watchForExpulsion(ctx context.Context, client *catalogClient, self catalog.Node, onExpelled func(error)) {
	_, _ = client.waitFor(ctx, func(mp *catalog.Map) bool {
		err := CheckMembership(mp, self.ID, self.Level)
		if err != nil {
			onExpelled(err)
		}
		return err != nil
	})
}

// CheckMembership returns an error if the node was removed from the cluster, or if its feature
// level (the version of the protocols and formats that its binary supports) is incompatible with
// the cluster's.
func CheckMembership(mp *catalog.Map, node string, level uint32) error {
	if n := mp.Node(node); n != nil && n.State == catalog.Removed {
		return fmt.Errorf("%w from cluster %s: node ID %s cannot be reused; "+
			"start with an empty data directory and --join "+
			"to add a new node", catalog.ErrRemoved, mp.ClusterID, node)
	}
	if level < mp.Level {
		return fmt.Errorf("this binary has feature level %d, but cluster %s requires level %d: upgrade the node",
			level, mp.ClusterID, mp.Level)
	}
	return nil
}
