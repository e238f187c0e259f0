package catalog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// RegionSyntax describes the names that IsValidRegion accepts.
const RegionSyntax = "at most 64 letters, digits, '.', '_' and '-'"

// IsValidRegion reports whether name is empty or can name a region.
func IsValidRegion(name string) bool {
	return len(name) <= MaxRegion && strings.Trim(name, nameCharacters) == ""
}

// RegionOf returns the region of a node. A node that has none, or that is not in the map, belongs to the
// primary region. The result is always empty in a cluster without regions.
func (m *Map) RegionOf(node string) string {
	n := m.Node(node)
	if n == nil || m.PrimaryRegion == "" {
		return m.PrimaryRegion
	}

	return cmp.Or(n.Region, m.PrimaryRegion)
}

// IsStandby reports whether a node is outside the primary region. Such a node has voters only during a switch
// of the primary region.
func (m *Map) IsStandby(node string) bool { return m.isStandbyRegion(m.RegionOf(node)) }

// IsNonVotingStandby reports whether a node is outside the primary region, and neither has nor is getting a voter.
// Nothing in the primary region may depend on such a node.
func (m *Map) IsNonVotingStandby(node string) bool { return m.IsStandby(node) && !m.HasVoter(node) }

func (m *Map) isStandbyRegion(region string) bool {
	return m.PrimaryRegion != "" && region != "" && region != m.PrimaryRegion
}

// StandbyRegions returns the regions other than the primary one that have an active storage node, in
// ascending order.
func (m *Map) StandbyRegions() (regions []string) {
	for _, n := range m.Nodes {
		if n.Storage && n.State == Active && m.isStandbyRegion(n.Region) {
			regions = append(regions, n.Region)
		}
	}

	slices.Sort(regions)
	return slices.Compact(regions)
}

// ActiveStorageNodes returns the active storage nodes of a region, as defined by RegionOf. The results point
// into the map.
func (m *Map) ActiveStorageNodes(region string) (nodes []*Node) {
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Storage && n.State == Active && m.RegionOf(n.ID) == region {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// CheckRegion returns an error with a remedy unless n may register with its region.
//
// A cluster without regions gets them in a rolling restart, and its first node names the primary region. A
// standby can join only afterward, so that it is never mistaken for the primary. A storage node cannot change
// its region, because its voters would move with it.
func (m *Map) CheckRegion(n Node) error {
	if !n.Storage || m.namesPrimaryRegion(n) {
		return nil
	}

	if old := m.Node(n.ID); old != nil && old.Storage {
		if region := m.RegionOf(n.ID); n.Region != old.Region && n.Region != region {
			return fmt.Errorf("cluster.region is %q, but this node is in region %q and cannot change it; "+
				"start it with --region %s, or drain it and join with an empty data directory",
				n.Region, region, region)
		}
		return nil
	}

	lacksRegion := func(other Node) bool { return other.IsStorageMember() && other.Region == "" }
	switch {
	case n.Region == m.PrimaryRegion:
		return nil
	case n.Region == "":
		return fmt.Errorf("cluster.region is empty, but the cluster has regions; start this node with --region, "+
			"such as --region %s", m.PrimaryRegion)
	case slices.ContainsFunc(m.Nodes, lacksRegion):
		return fmt.Errorf("cluster.region is %q, but some storage nodes of the cluster have no region; "+
			"restart each of them with its --region first", n.Region)
	}
	return nil
}

// namesPrimaryRegion reports whether n is a storage node of the cluster, and no other one has a region. The
// region of such a node is the primary one, so a misspelled name can be corrected before the second restart.
func (m *Map) namesPrimaryRegion(n Node) bool {
	old := m.Node(n.ID)
	if old == nil || !old.Storage || !n.Storage {
		return false
	}

	return !slices.ContainsFunc(m.Nodes, func(other Node) bool {
		return other.ID != n.ID && other.IsStorageMember() && other.Region != ""
	})
}

// inRegion returns " in region NAME" for use in a message, or "" if the name is empty.
func inRegion(name string) string {
	if name == "" {
		return ""
	}
	return " in region " + name
}
