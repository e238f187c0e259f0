package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

// SwitchRegion implements backend.Cluster.
func (a *admin) SwitchRegion(ctx context.Context, region string) error {
	mp, status := a.clusterStatus(ctx)
	if err := a.checkAllRun(mp); err != nil {
		return err
	}
	if err := checkSwitch(mp, status, region); err != nil {
		return rejectOperation(err)
	}

	// The edit is proposed even if this node's map has the region already, because that map may be out of date.
	return a.catalog.editForOperator(ctx, catalog.AnyVersion, &catalogv1.SetPrimaryRegion{Region: region})
}

// checkSwitch returns an error unless all voters can move to a region now. A switch that stalls halfway leaves
// quorums that need both regions.
func checkSwitch(mp *catalog.Map, status catalog.ClusterStatus, region string) error {
	standbys := mp.StandbyRegions()
	switch {
	case region == mp.PrimaryRegion:
		return nil
	case len(standbys) == 0:
		return errors.New("the cluster has no standby region; add nodes with another --region first")
	case !slices.Contains(standbys, region):
		return fmt.Errorf("region %.64q is not a standby region; choose %s", region, strings.Join(standbys, " or "))
	}

	for _, s := range mp.Groups() {
		if status.Leaders[s.ID] == "" {
			return fmt.Errorf("%s has no leader, and a switch needs both regions; "+
				"if region %s is lost, run `liana cluster promote`", catalog.ShardName(s.ID), mp.PrimaryRegion)
		}
	}

	nodes := mp.ActiveStorageNodes(region)
	if len(nodes) < mp.Replication {
		return fmt.Errorf("region %s has %d active storage nodes, but each shard needs %d; add nodes there first",
			region, len(nodes), mp.Replication)
	}
	for _, n := range nodes {
		if status.Unreachable[n.ID] {
			return fmt.Errorf("node %s in region %s is unreachable; restart or remove it first", n.ID, region)
		}
		if status.LowDisk[n.ID] {
			return fmt.Errorf("node %s in region %s is low on disk space; enlarge its disk first", n.ID, region)
		}
		if status.WrongClock[n.ID] {
			return fmt.Errorf("node %s in region %s has a wrong clock; correct it first", n.ID, region)
		}
	}

	for _, s := range mp.Groups() {
		current := 0
		for _, n := range nodes {
			if s.HasVoter(n.ID) || slices.Contains(status.Promotable[s.ID], n.ID) {
				current++
			}
		}
		if current < mp.Replication {
			return fmt.Errorf("region %s has %d current copies of %s, but a switch needs %d; "+
				"`liana cluster status` shows whether they are catching up or lack disk space",
				region, current, catalog.ShardName(s.ID), mp.Replication)
		}
	}
	return nil
}
