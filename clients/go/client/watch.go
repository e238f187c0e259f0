package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// ChangeKind is the kind of a Change.
type ChangeKind int32

// These are the kinds of changes.
const (
	EdgeAdded      = ChangeKind(pb.ChangeKind_EDGE_ADDED)
	EdgeDeleted    = ChangeKind(pb.ChangeKind_EDGE_DELETED)
	EdgeUpdated    = ChangeKind(pb.ChangeKind_EDGE_UPDATED)
	CounterChanged = ChangeKind(pb.ChangeKind_COUNTER_CHANGED)
)

func (k ChangeKind) String() string { return pb.ChangeKind(k).String() }

// Cause is the reason for a Change. Later servers may report other values.
type Cause int32

// These are the causes of changes. Send notifications only for CauseApplication.
const (
	CauseApplication = Cause(pb.Cause_APPLICATION) // an ordinary write
	CauseImport      = Cause(pb.Cause_IMPORT)      // data from a file or another database; see AsImport
	CauseUndo        = Cause(pb.Cause_UNDO)        // `liana undo` has brought back deleted data
	CauseJob         = Cause(pb.Cause_JOB)         // a hide, an unhide, the deletion of a vertex, or a clear
	CauseExpiry      = Cause(pb.Cause_EXPIRY)      // the edge reached its ExpireAt
	CauseDerived     = Cause(pb.Cause_DERIVED)     // the counter is computed from edges
	CauseRepair      = Cause(pb.Cause_REPAIR)      // a check has restated the current state of the edge
)

func (c Cause) String() string { return pb.Cause(c).String() }

// WatchQuery selects changes. A change must match every filter that is set. The zero value selects
// all changes from now on.
type WatchQuery struct {
	// ResumeToken, if set, resumes the watch after the ChangeBatch that contained this token.
	ResumeToken string
	// FromOldest starts at the oldest retained change if ResumeToken is empty.
	FromOldest bool
	// CompleteAfter, if set, makes a watch with FromOldest fail with ErrChangesTrimmed unless every change that
	// was committed after this time is still retained. It is ignored if ResumeToken is set.
	CompleteAfter time.Time
	// Heartbeat is the interval between the empty batches of an idle watch, from 100 ms to one minute. The default
	// is 5 seconds.
	Heartbeat time.Duration
	// UntilCaughtUp ends the watch without an error once it has returned every change that was
	// acknowledged before it started.
	UntilCaughtUp bool
	Kinds         []ChangeKind
	EdgeTypes     []string
	VertexTypes   []string
	Vertex        Vertex
}

// Change is a committed change of an edge or a counter.
type Change struct {
	Kind  ChangeKind
	Cause Cause
	// CommitTime is the time at which the shard's leader logged the change.
	CommitTime time.Time
	// Edge is the edge after the change. If Kind is EdgeUpdated, OldTime and OldProperties are the
	// edge's previous time and properties.
	Edge          Edge
	OldTime       time.Time
	OldProperties map[string]string
	// OldLabels holds the previous labels of an edge that was updated or deleted.
	OldLabels []string
	// These fields describe the new state of a counter. Delta is Value minus the previous value.
	Counter      Counter
	Value, Delta int64
	Deleted      bool
	// ExpireAt is zero if the counter does not expire. The expiration itself is not reported.
	ExpireAt time.Time
	// Slot is the hash slot of the source vertex or counter. Position is a number that
	// orders the slot's changes.
	Slot     uint32
	Position uint64
}

func fromChange(c *pb.Change) Change {
	return Change{
		Kind:          ChangeKind(c.Kind),
		Cause:         Cause(c.Cause),
		CommitTime:    fromMicros(c.CommitTime),
		Edge:          fromEdge(c.Edge),
		OldTime:       fromMicros(c.OldTime),
		OldProperties: c.OldProperties,
		OldLabels:     c.OldLabels,
		Counter:       fromCounter(c.Counter),
		Value:         c.Value,
		Delta:         c.Delta,
		Deleted:       c.Deleted,
		ExpireAt:      fromMicros(c.ExpireAt),
		Slot:          c.Slot,
		Position:      c.Position,
	}
}

// ChangeBatch is a part of a change stream.
type ChangeBatch struct {
	// Changes is empty in the first batch and in periodic heartbeats.
	Changes []Change
	// ResumeToken is safe to store once Changes has been processed.
	ResumeToken string
	// Token is a consistency token. A session that starts from it, in any process, reads the effects of Changes.
	Token string
}

// Watch iterates over committed changes. Delivery is at least once, and changes with the same source
// vertex arrive in order. Once started, it resumes after node failures without a time limit. It ends
// with an error if ctx is done or resuming is impossible, as for ErrChangesTrimmed and ErrWrongCluster.
// It ends with ErrInvalid if a type in the query is renamed or dropped. The batch that accompanies
// an error holds the latest resume token.
//
// If c is a [Session], its reads include the effects of all changes that the watch has reported. Other reads can
// miss a change at its destination vertex, even if they are linearizable.
func (c *Client) Watch(ctx context.Context, q WatchQuery) iter.Seq2[ChangeBatch, error] {
	req := &pb.WatchRequest{
		ResumeToken:   q.ResumeToken,
		EdgeTypes:     q.EdgeTypes,
		VertexTypes:   q.VertexTypes,
		Vertex:        q.Vertex.proto(),
		Kinds:         convert(q.Kinds, func(k ChangeKind) pb.ChangeKind { return pb.ChangeKind(k) }),
		UntilCaughtUp: q.UntilCaughtUp,
		HeartbeatMs:   toInt32(int(q.Heartbeat.Milliseconds())),
	}
	if q.ResumeToken == "" {
		req.CompleteAfter = toMicros(q.CompleteAfter)
	}
	if q.FromOldest && q.ResumeToken == "" {
		req.Start = pb.WatchStart_WATCH_START_OLDEST
	}

	return func(yield func(ChangeBatch, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		token, readToken := q.ResumeToken, ""
		stream, err := pb.NewChangesClient(c.conn).Watch(ctx, req)
		for err == nil {
			var resp *pb.WatchResponse
			if resp, err = stream.Recv(); err == nil {
				token = cmp.Or(resp.ResumeToken, token)
				readToken = cmp.Or(resp.Token, readToken)

				// A read replaces the token with one that covers only the earlier changes, so each batch adds it again.
				if c.session != nil && len(resp.Changes) > 0 && readToken != "" {
					c.session.tokens.add(readToken)
				}
				if !yield(ChangeBatch{convert(resp.Changes, fromChange), token, readToken}, nil) {
					return
				}
			}
		}

		if !q.UntilCaughtUp || !errors.Is(err, io.EOF) {
			yield(ChangeBatch{ResumeToken: token}, err)
		}
	}
}
