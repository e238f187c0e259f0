package graph

import (
	"cmp"
	"context"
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

// StampToken makes t require s or a later schema. The first schema of a cluster is left out, because
// no node has an older one.
func (s *Schema) StampToken(t *Token) {
	if s.Revision() > 1 {
		t.SchemaRevision = max(t.SchemaRevision, s.Revision())
	}
}

// StampTokenText is StampToken for an encoded token. It returns empty or malformed text unchanged.
func (s *Schema) StampTokenText(text string) string {
	if s.Revision() <= 1 {
		return text
	}
	t, _ := consistency.Parse(text)
	if t == nil {
		return text
	}
	s.StampToken(t)
	return t.Encode()
}

// SchemaSource is a node that can bring its schema up to date.
type SchemaSource interface {
	Schema() *Schema
	Timeline() uint64
	// SyncSchema fetches the cluster's current schema, which takes a round trip.
	SyncSchema(ctx context.Context) error
}

// RequireTokenSchema ensures that node has the schema that t requires. t may be nil. A read must call
// it before it resolves names: a cache or a local replica can satisfy the positions in t without asking
// another node, so nothing else would reveal that a name now means another type.
func RequireTokenSchema(ctx context.Context, node SchemaSource, t *Token) error {
	if t == nil || t.SchemaRevision <= node.Schema().Revision() {
		return nil
	}
	if current := node.Timeline(); t.Timeline != current && !consistency.TimelineAfter(t.Timeline, current) {
		return nil // The token is from another cluster or predates a restore, which the read reports.
	}
	err := node.SyncSchema(ctx)
	if t.SchemaRevision <= node.Schema().Revision() {
		return nil
	}
	return fmt.Errorf("this node does not have the schema that the consistency token requires yet: %w", cmp.Or(err, ErrNotFresh))
}

// ShardHead identifies the current state of a shard. Timeline is an ID that changes when a backup
// is restored, and Pos is the sequence number of the shard's last change. SchemaRevision identifies
// the schema that the shard has applied.
type ShardHead struct{ Timeline, Pos, SchemaRevision uint64 }
