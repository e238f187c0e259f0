package graph

import (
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
	// ClusterTag identifies the cluster that a Position belongs to.
	ClusterTag = consistency.ClusterTag
	// SlotPosition pairs a slot with a position in its shard's change log.
	SlotPosition = consistency.SlotPosition
	// PendingInverse identifies an edge write that may not have reached the destination vertex's
	// shard yet. A read whose consistency token lists the write must wait for it to arrive.
	PendingInverse = consistency.PendingInverse
	// Requirement is what a token demands of the data in a range of slots.
	Requirement = consistency.Requirement
)

// ParseToken decodes a token that a node of this cluster has sent or signed. It returns nil for "" and
// an *InvalidError for malformed text. The token of a client needs Issuer.Parse.
func ParseToken(text string) (*Token, error) {
	t, err := consistency.Parse(text)
	if err != nil {
		return nil, invalidToken(err)
	}
	return t, nil
}

func invalidToken(err error) error {
	return Invalidf("token", "an unmodified token from an earlier response", "%v", err)
}

// MergeTokens returns a consistency token that combines the requirements of all the given tokens, which
// may be nil.
func MergeTokens(tokens ...*Token) *Token {
	if len(tokens) == 1 {
		return tokens[0]
	}
	out := new(Token)
	for _, t := range tokens {
		out.Merge(t)
	}
	return out
}

// An Issuer is the cluster and the epoch of a node that exchanges consistency tokens with clients.
type Issuer struct {
	Cluster ClusterTag
	Epoch   epoch.Epoch
}

// Stamp prepares t for a client, and makes it require s or a later schema. The first schema of a cluster is left
// out, because no node has an older one.
func (is Issuer) Stamp(t *Token, s *Schema) {
	t.Cluster = is.Cluster
	t.Epoch = is.Epoch
	if s.Version > 1 {
		t.SchemaVersion = max(t.SchemaVersion, s.Version)
	}
}

// Parse decodes the token of a client. It returns nil if there is none, and an *InvalidError for malformed text.
//
// A restore or a recovery may have lost a token's writes, but must not make every session fail. Parse therefore
// ignores a token from another cluster, and accepts one from an earlier epoch.
//
// For a later epoch, the error matches the retryable ErrNotFresh, because the client may also know a node of the
// recovered cluster. For the epoch of a separate recovery, it matches ErrWrongCluster.
func (is Issuer) Parse(text string) (*Token, error) {
	switch t, err := consistency.ParseFor(is.Cluster, text); {
	case err != nil:
		return nil, invalidToken(err)
	case t == nil || t.Epoch == is.Epoch:
		return t, nil
	case is.Epoch.After(t.Epoch):
		t.SchemaVersion = 0 // Unless the recovery has lost that schema, every node has started with it.
		return t, nil
	case t.Epoch.Conflicts(is.Epoch):
		return nil, fmt.Errorf("the token is from epoch %v, but a separate recovery has put this node in epoch %v: %w",
			t.Epoch, is.Epoch, ErrWrongCluster)
	default:
		return nil, fmt.Errorf("the token is from epoch %v, so the cluster was recovered without this node: %w",
			t.Epoch, ErrNotFresh)
	}
}

// SchemaSource is a node that can bring its schema up to date.
type SchemaSource interface {
	Schema() *Schema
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
	if t == nil || t.SchemaVersion <= node.Schema().Version {
		return nil
	}

	// The token may come from a node that got a schema change a moment before the shard that SyncSchema asks.
	var err error
	for delay := minSchemaDelay; ; delay *= 2 {
		err = node.SyncSchema(ctx)
		if t.SchemaVersion <= node.Schema().Version {
			return nil
		}
		if err != nil || delay > maxSchemaDelay || wait.Sleep(ctx, delay) != nil {
			break
		}
	}

	if err == nil {
		err = ErrNotFresh
	}
	return fmt.Errorf("this node does not have the schema that the consistency token requires yet: %w", err)
}
