package node

// regions implements router.Regions. It follows the cluster map, so a switch of the primary region needs no restart.
type regions struct{ *discovery }

func (r regions) IsStandby() bool { return r.maps.Map().IsStandby(r.self.ID) }

func (r regions) IsRemote(node string) bool {
	m := r.maps.Map()
	return m.PrimaryRegion != "" && m.RegionOf(node) != m.RegionOf(r.self.ID)
}

func (r regions) IsUnreachable(node string) bool {
	return r.maps.Map().PrimaryRegion != "" && !r.pool.IsReachable(node)
}
