package graph

// NextTimeline is the timeline that a restore begins.
func NextTimeline(t uint64) uint64 { return max(Mix64(t+0x9E3779B97F4A7C15), 1) }

// maxRestores bounds the restores of a cluster: looking for a timeline takes so many steps.
const maxRestores = 1 << 16

// TimelineAfter reports whether a timeline came after another by restores.
func TimelineAfter(t, earlier uint64) bool {
	for range maxRestores {
		if earlier = NextTimeline(earlier); earlier == t {
			return true
		}
	}
	return false
}
