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
	// PendingInverse identifies an edge write that may not have reached the destination vertex's
	// shard yet. A read whose consistency token lists the write must wait for it to arrive.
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

// MergeTokens returns a consistency token that combines the requirements of all the given tokens. It
// returns ErrOldTimeline if they have different cluster history IDs, for example because a backup was
// restored between them. The timeline argument supplies that ID only if all tokens are empty.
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

// ShardHead identifies the current state of a shard. Timeline is an ID that changes when a backup
// is restored, and Pos is the sequence number of the shard's last change. SchemaRevision identifies
// the schema that the shard has applied.
type ShardHead struct{ Timeline, Pos, SchemaRevision uint64 }
