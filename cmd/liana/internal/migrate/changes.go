package migrate

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// maxTrackedChanges limits the memory of a ChangeTracker to about 2 GB.
	maxTrackedChanges = 100_000_000
	// trackInterval is much shorter than the time for which a shard keeps its changes.
	trackInterval = time.Second
)

// ChangeTracker remembers which edges have changed in Liana since a position. After a switch, Liana has the only
// current version of such an edge. It is safe for concurrent use.
type ChangeTracker struct {
	client    lianav1.ChangesClient
	edgeTypes []string
	seed      maphash.Seed

	mu       sync.Mutex
	position string
	// edges holds the hash of each changed edge. A collision exempts one more edge from the audit.
	edges map[uint64]struct{}
}

// trackedEdge identifies an edge among all types.
type trackedEdge struct {
	edgeType string
	src, dst vertexID
}

// TrackChanges returns a tracker that has read the changes of some edge types from a position up to now. The empty
// position means now. The reason of the error is CHANGES_TRIMMED or OLD_TIMELINE if those changes are no longer known.
func TrackChanges(ctx context.Context, target Target, edgeTypes []string, position string) (*ChangeTracker, error) {
	c := &ChangeTracker{
		client:    target.Changes,
		edgeTypes: edgeTypes,
		seed:      maphash.MakeSeed(),
		position:  position,
		edges:     map[uint64]struct{}{},
	}
	if _, err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// Position returns the position up to which the changes have been read. It is a resume token of a watch.
func (c *ChangeTracker) Position() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.position
}

// Run keeps reading changes until ctx is canceled, so that none is trimmed during a long comparison.
func (c *ChangeTracker) Run(ctx context.Context) {
	for wait.Sleep(ctx, trackInterval) == nil {
		_, _ = c.catchUp(ctx) // A lasting failure also fails the next decision, which reports it.
	}
}

// catchUp reads all acknowledged changes, and returns the new position.
func (c *ChangeTracker) catchUp(ctx context.Context) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	req := &lianav1.WatchRequest{
		ResumeToken:   c.position,
		UntilCaughtUp: true,
		EdgeTypes:     c.edgeTypes,
		Kinds: []lianav1.ChangeKind{
			lianav1.ChangeKind_EDGE_ADDED, lianav1.ChangeKind_EDGE_DELETED, lianav1.ChangeKind_EDGE_UPDATED,
		},
	}
	if err := cli.Receive(ctx, time.Minute, c.client.Watch, req, c.record); err != nil {
		return "", fmt.Errorf("reading which edges have changed in Liana: %w", err)
	}
	return c.position, nil
}

func (c *ChangeTracker) record(resp *lianav1.WatchResponse) error {
	for _, change := range resp.GetChanges() {
		e := change.GetEdge()
		name := trackedEdge{
			edgeType: e.GetType(),
			src:      vertexID{e.GetSrc().GetType(), e.GetSrc().GetId()},
			dst:      vertexID{e.GetDst().GetType(), e.GetDst().GetId()},
		}
		c.edges[maphash.Comparable(c.seed, name)] = struct{}{}
	}

	if len(c.edges) > maxTrackedChanges {
		return fmt.Errorf("more than %d edges have changed", maxTrackedChanges)
	}
	c.position = cmp.Or(resp.GetResumeToken(), c.position)
	return nil
}

// has reports whether an edge has changed.
func (c *ChangeTracker) has(t *comparedType, id edgeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	src := vertexID{t.from.name, id.src}
	dst := vertexID{t.to.name, id.dst}
	if _, ok := c.edges[maphash.Comparable(c.seed, trackedEdge{t.name, src, dst})]; ok {
		return true
	}
	_, reversed := c.edges[maphash.Comparable(c.seed, trackedEdge{t.name, dst, src})]
	return reversed && t.def.Symmetric
}
