package graph

import (
	"fmt"

	"github.com/lianadb/liana/graph/consistency"
)

// These types are defined in package consistency, so that clients can use them without this package.
type (
	// Token is a decoded consistency token.
	Token = consistency.Token
	// SlotPosition pairs a slot with a sequence number in its shard's change log.
	SlotPosition = consistency.SlotPosition
	// PendingInverse is an inverse edge that a read must wait for.
	PendingInverse = consistency.PendingInverse
)

// ParseToken decodes a token. It returns nil for "" and an *InvalidError for malformed text.
func ParseToken(text string) (*Token, error) {
	t, err := consistency.Parse(text)
	if err != nil {
		return nil, Invalidf("token", "an unmodified token from an earlier response", "%v", err)
	}
	return t, nil
}

// MergeTokens returns a token that combines the requirements of all the given tokens. If they are
// all empty, the result has timeline as its cluster history ID. MergeTokens returns ErrOldTimeline
// if the tokens have different history IDs.
func MergeTokens(timeline uint64, texts []string) (string, error) {
	if len(texts) == 1 {
		return texts[0], nil
	}
	out, first := Token{Timeline: timeline}, true
	for _, text := range texts {
		t, err := ParseToken(text)
		if err != nil {
			return "", fmt.Errorf("merging tokens: %w", err)
		}
		if t.IsEmpty() {
			continue
		}
		if first {
			out.Timeline, first = t.Timeline, false
		}
		if t.Timeline != out.Timeline {
			return "", ErrOldTimeline
		}
		out.Merge(t)
	}
	return out.Encode(), nil
}

// ShardHead identifies the state of a shard: its timeline and the position of its last change.
type ShardHead struct{ Timeline, Pos uint64 }
