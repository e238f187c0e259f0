package consistency

// NextTimeline returns the timeline that replaces t when a backup is restored.
// Each timeline is a hash of the previous one, so any node can tell which of two is later by
// hashing repeatedly.
func NextTimeline(t Timeline) Timeline {
	// This is one step of the SplitMix64 generator.
	t += 0x9E3779B97F4A7C15
	t = (t ^ t>>30) * 0xbf58476d1ce4e5b9
	t = (t ^ t>>27) * 0x94d049bb133111eb
	return max(t^t>>31, 1)
}

// maxRestores is the maximum number of times that TimelineAfter applies NextTimeline.
const maxRestores = 1 << 16

// TimelineAfter reports whether the first timeline descends from the second through one
// or more backup restores (see NextTimeline).
func TimelineAfter(t, earlier Timeline) bool {
	for range maxRestores {
		if earlier = NextTimeline(earlier); earlier == t {
			return true
		}
	}
	return false
}
