package tiers

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// parseTokens parses and merges consistency tokens. It returns false if one is malformed or they
// come from different cluster histories (timelines). The caller then passes the request to the
// router, which reports the error.
func parseTokens(texts ...string) (merged graph.Token, ok bool) {
	for _, text := range texts {
		t, err := graph.ParseToken(text)
		switch {
		case err != nil:
			return merged, false
		case t == nil:
		case merged.Timeline == 0:
			merged = *t
		case merged.Timeline != t.Timeline:
			return merged, false
		default:
			merged.Merge(t)
		}
	}
	return merged, true
}

// mergeResponseToken merges a consistency token returned by storage into dst. It removes the
// entries of dst.Pending for the slots that were read, because storage has already waited for those
// writes to be applied.
func mergeResponseToken(dst, response *graph.Token) {
	for _, s := range response.Seen {
		dst.Pending = slices.DeleteFunc(dst.Pending, func(p graph.PendingInverse) bool { return p.Dst == s.Slot })
	}
	dst.Merge(response)
}

// encodeToken encodes t, or returns "" for the zero token.
func encodeToken(t *graph.Token) string {
	if t.Timeline == 0 {
		return ""
	}
	return t.Encode()
}
