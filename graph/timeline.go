package graph

// NextTimeline returns the timeline that follows t after a restore. Timelines form a hash chain, so
// any node can order two of them without knowing the cluster's history.
func NextTimeline(t uint64) uint64 { return max(Mix64(t+0x9E3779B97F4A7C15), 1) }

// maxRestores limits how far TimelineAfter follows the chain.
const maxRestores = 1 << 16

// TimelineAfter reports whether one or more restores lead from earlier to t.
func TimelineAfter(t, earlier uint64) bool {
	for range maxRestores {
		if earlier = NextTimeline(earlier); earlier == t {
			return true
		}
	}
	return false
}
