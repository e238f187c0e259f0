package sink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
)

// A Destination is an external system that stores events and checkpoints.
type Destination interface {
	// Open returns a Writer for the events of one shard.
	Open(ctx context.Context, shard uint32) (Writer, error)
	// String names the destination for operators. It contains no credentials.
	String() string
}

// A Writer publishes the events of one shard. It is not safe for concurrent use, and it must be
// closed after any error.
type Writer interface {
	// Checkpoint returns the stored checkpoint of any shard, or nil if there is none. The caller
	// must read the Writer's own checkpoint before it calls Publish.
	Checkpoint(ctx context.Context, shard uint32) (*Checkpoint, error)
	// MarkStarted records that the Writer's shard, which was split off the given parent, has stored a
	// checkpoint of the cluster. The record must exist as long as the parent's checkpoint does. A
	// destination that cannot lose the events and checkpoint of only one shard need not store it.
	MarkStarted(ctx context.Context, parent uint32, clusterID string) error
	// Started reports whether the destination has the record of MarkStarted.
	Started(ctx context.Context, parent uint32, clusterID string) (bool, error)
	// LastGeneration returns the highest generation number of any shard, including the shards of
	// earlier clusters, or 0 if there is none.
	LastGeneration(ctx context.Context) (Generation, error)
	// Trimmed reports whether events of the given generation have been removed, for example by a
	// retention limit. It must be the generation of the last call to Publish.
	Trimmed(ctx context.Context, generation Generation) (bool, error)
	// Publish stores the events in order, and then the checkpoint. It may postpone storing a
	// checkpoint in which only Position and Timeline have changed. Even without events, it eventually detects that
	// the destination has lost data or that another Writer has taken over, and returns ErrConflict.
	//
	// The pending checkpoint of a new generation does not conflict with another Writer's progress in an
	// older one. A busy node of an earlier epoch could otherwise keep the recovered shard from ever starting.
	Publish(ctx context.Context, events []Event, next Checkpoint) error
	// Saved returns the position of the last checkpoint that Publish has stored. A new Writer continues there.
	Saved() graph.Position
	Close()
}

// ErrConflict means that the destination no longer has the state that a Writer expects. The worker
// reads the checkpoint again.
var ErrConflict = errors.New("the destination was changed by another writer or has lost data")

// A Generation numbers a run of events without gaps. See the package comment.
type Generation uint64

// Start says how a generation begins.
type Start string

// The ways to start a generation.
const (
	StartOldest   Start = "oldest"   // from the creation of the shard, whose change log must be complete
	StartSnapshot Start = "snapshot" // with all existing edges and counters
	StartNow      Start = "now"      // with a gap, followed by new changes
	// StartCatchUp starts with a gap, followed by the changes that no generation has published. A snapshot replaces
	// the generation as soon as the shard needs no repair.
	StartCatchUp Start = "catch-up"
)

// Checkpoint records how far a shard has been published.
type Checkpoint struct {
	// ClusterID and Epoch are those of the node that stored the checkpoint.
	ClusterID  string      `json:"cluster_id"`
	Epoch      epoch.Epoch `json:"epoch,omitzero"`
	Generation Generation  `json:"generation"`
	Start      Start       `json:"start"`
	// Pending is true until the events that start the generation have been published.
	Pending bool `json:"pending"`
	// Continuous is true if the generation must not skip changes that the change log has. If its start is
	// interrupted, the next one first publishes the changes after Position.
	Continuous bool `json:"continuous,omitempty"`
	// Since is the position at which the generation started.
	Since graph.Position `json:"since"`
	// All events up to Position have been published. If Pending is true, the generation will start there.
	Position graph.Position `json:"position"`
	// Timeline is that of Position. It may be unknown if Pending is true.
	Timeline timeline.ID `json:"timeline,omitempty"`
	// Schema is the graph.Schema.Version at the start of the generation.
	Schema uint64 `json:"schema"`
	// Deleted is true if the shard has been published, but its events were deleted together with
	// their container. All other fields are then zero.
	Deleted bool `json:"-"`
}

// cursor returns a cursor at c. It has no slots, because a worker publishes its shard's whole log.
func (c Checkpoint) cursor() *changelog.Cursor {
	return &changelog.Cursor{After: c.Position, Timeline: c.Timeline}
}

// Supersedes reports whether c is from a later epoch of the same cluster as other. The writer of other must
// then not replace c.
func (c Checkpoint) Supersedes(other Checkpoint) bool {
	return c.ClusterID == other.ClusterID && c.Epoch.After(other.Epoch)
}

// After reports whether c records more progress than other.
func (c Checkpoint) After(other Checkpoint) bool {
	switch {
	case c.Supersedes(other):
		return true
	case other.Supersedes(c):
		return false
	case c.Generation != other.Generation:
		return c.Generation > other.Generation
	case c.Pending != other.Pending:
		return other.Pending
	}
	return c.Position > other.Position
}

const checkpointVersion = 3

type storedCheckpoint struct {
	Version int `json:"version"`
	Checkpoint
}

// Encode returns the stored form of c, which is a JSON object with a version field.
func (c Checkpoint) Encode() []byte {
	text, _ := json.Marshal(storedCheckpoint{checkpointVersion, c}) // These field types cannot fail.
	return text
}

// DecodeCheckpoint is the inverse of Checkpoint.Encode.
func DecodeCheckpoint(text []byte) (Checkpoint, error) {
	var stored storedCheckpoint
	if err := json.Unmarshal(text, &stored); err != nil {
		return Checkpoint{}, fmt.Errorf("invalid checkpoint: %w", err)
	}
	if stored.Version != checkpointVersion {
		return Checkpoint{}, fmt.Errorf("the checkpoint has version %d, but this build supports only version %d; "+
			"use a new topic or stream prefix", stored.Version, checkpointVersion)
	}
	return stored.Checkpoint, nil
}
