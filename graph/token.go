package graph

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
)

// These types are defined in package consistency, so that clients can use them without this package.
type (
	// Token is a decoded consistency token. Tokens are text only on the network. A function must not
	// modify a token that it is given, and its caller owns the token that it returns.
	Token = consistency.Token
	// Position numbers the changes of a shard.
	Position = consistency.Position
	// Timeline identifies the history that a Position belongs to.
	Timeline = consistency.Timeline
	// SlotPosition pairs a slot with a position in its shard's change log.
	SlotPosition = consistency.SlotPosition
	// PendingInverse identifies an edge write that may not have reached the destination vertex's
	// shard yet. A read whose consistency token lists the write must wait for it to arrive.
	PendingInverse = consistency.PendingInverse
	// Requirement is what a token demands of the data in a range of slots.
	Requirement = consistency.Requirement
)

// ParseToken decodes a token. It returns nil for "" and an *InvalidError for malformed text.
func ParseToken(text string) (*Token, error) {
	t, err := consistency.Parse(text)
	if err != nil {
		return nil, Invalidf("token", "an unmodified token from an earlier response", "%v", err)
	}
	return t, nil
}

// MergeTokens returns a consistency token that combines the requirements of all the given tokens, which
// may be nil. It returns ErrOldTimeline if they have different timelines, for example because a backup was
// restored between them. The result has the given timeline only if all tokens are empty.
func MergeTokens(timeline Timeline, tokens ...*Token) (*Token, error) {
	if len(tokens) == 1 {
		return tokens[0], nil
	}
	out := &Token{Timeline: timeline}
	for _, t := range tokens {
		if t.IsEmpty() {
			continue
		}
		if !out.IsEmpty() && t.Timeline != out.Timeline {
			return nil, ErrOldTimeline
		}
		out.Merge(t)
	}
	return out, nil
}

// StampToken makes t require s or a later schema. The first schema of a cluster is left out, because
// no node has an older one.
func (s *Schema) StampToken(t *Token) {
	if s.Revision() > 1 {
		t.SchemaRevision = max(t.SchemaRevision, s.Revision())
	}
}

// AdmitToken returns an error if a client's token may cover writes that a node of the given timeline and
// epoch will never have. t may be nil. A token from an earlier epoch passes, although the recovery may have lost
// its writes, because every session would otherwise fail. AdmitToken then calls Token.DropLost.
//
// For a later epoch, the error matches the retryable ErrNotFresh, because the client may also know a node of the
// recovered cluster. For the epoch of a separate recovery, it matches ErrOldTimeline.
func AdmitToken(t *Token, timeline Timeline, current epoch.Epoch) error {
	if t == nil || t.Epoch == current {
		return nil
	}
	if current.After(t.Epoch) {
		t.DropLost(timeline, current)
		return nil
	}
	if t.Timeline != timeline && !consistency.TimelineAfter(t.Timeline, timeline) {
		return nil // The token is from another cluster or predates a restore, which a read reports.
	}

	if t.Epoch.Conflicts(current) {
		return fmt.Errorf("the token is from epoch %v, but a separate recovery has put this node in epoch %v: %w",
			t.Epoch, current, ErrOldTimeline)
	}
	return fmt.Errorf("the token is from epoch %v, so the cluster was recovered without this node: %w",
		t.Epoch, ErrNotFresh)
}

// SchemaSource is a node that can bring its schema up to date.
type SchemaSource interface {
	Schema() *Schema
	Timeline() Timeline
	// SyncSchema fetches the cluster's current schema, which takes a round trip.
	SyncSchema(ctx context.Context) error
}

// These bound the pauses in which RequireTokenSchema waits for a schema. Together they last about a second.
const (
	minSchemaDelay = 20 * time.Millisecond
	maxSchemaDelay = 640 * time.Millisecond
)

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

	// The token may come from a node that got a schema change a moment before the shard that SyncSchema asks.
	var err error
	for delay := minSchemaDelay; ; delay *= 2 {
		err = node.SyncSchema(ctx)
		if t.SchemaRevision <= node.Schema().Revision() {
			return nil
		}
		if err != nil || delay > maxSchemaDelay || wait.Sleep(ctx, delay) != nil {
			break
		}
	}

	return fmt.Errorf("this node does not have the schema that the consistency token requires yet: %w",
		cmp.Or(err, ErrNotFresh))
}
