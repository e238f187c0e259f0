package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

const (
	// maxRunningJobs limits the vertices of a shard that have a running job. It lets one caller start two lists of
	// graph.MaxBatch vertices, even if they are all in the same shard.
	maxRunningJobs = 25_000
	// A caller must leave room for one job of others per jobShareDivisor jobs of its own. This is the rule by
	// which a node divides its limits among API keys.
	jobShareDivisor = 8
)

// JobFits reports whether a caller that has held of a shard's total running jobs may start another one.
func JobFits(total, held int) bool { return total+held/jobShareDivisor < maxRunningJobs }

// JobShares holds the number of a shard's running jobs by caller.
type JobShares map[string]int

// largest returns the caller that has the most jobs. The result does not depend on the order of the map.
func (s JobShares) largest() string {
	callers := slices.Sorted(maps.Keys(s))
	return slices.MaxFunc(callers, func(a, b string) int { return cmp.Compare(s[a], s[b]) })
}

// Describe names the limit and the caller that has the most jobs. s must not be empty.
func (s JobShares) Describe() string {
	total := 0
	for _, n := range s { // any order: the result is a sum
		total += n
	}

	caller := s.largest()
	return fmt.Sprintf("%d of at most %d vertex jobs are running, %d by %s", total, maxRunningJobs, s[caller], caller)
}

// ExhaustedJobShare describes the running jobs if some caller may not start another one. Otherwise it returns "".
func (v *View) ExhaustedJobShare() string {
	total := len(v.Jobs)
	if JobFits(total, total) {
		return ""
	}

	shares := JobShares{}
	for i := range v.Jobs {
		shares[v.Jobs[i].Mark.Caller]++
	}
	if JobFits(total, shares[shares.largest()]) {
		return ""
	}
	return shares.Describe()
}
