// Package debezium keeps edges equal to an SQL table by following the table's change events in Kafka.
//
// An event only says which edges may have changed: those of its row before and after the change. The
// consumer reads the current rows of these edges from the database, and repairs the edges in Liana.
// The result therefore does not depend on the order or repetition of events. Applying the values in
// the events would be wrong in two common cases. Kafka does not order the delete of one row and the
// insert of another row for the same edge, and the delete of a duplicate row must keep the edge.
// The database also evaluates the row filter and converts times, exactly as it does for "liana verify".
//
// A database writes a commit to its log before queries can see it, and synchronous replication can
// widen that gap to seconds. The consumer therefore compares each edge when its event arrives, and
// again once the event is Options.RecheckAfter old. Only the second comparison is final.
//
// The invariant is that every event before a committed offset has been compared finally, and that
// Liana has acknowledged the writes or the event has been reported as rejected. This holds no matter
// which member of the group commits, so a rebalance or a crash only repeats work. The metadata of an
// offset is a [migrate.Follower] checkpoint, which reveals a later restore or a change of the mapping.
package debezium

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/promserver"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/sink/kafkasink"
)

const (
	// batchEvents is large so that a backlog has many events for each table, which then share a lookup.
	// fetchBytes lets one partition fill such a batch.
	batchEvents = 5000
	fetchBytes  = 16 << 20
	// burstEvents is the number of recent events in one poll from which reading takes precedence.
	burstEvents = 500
	pollTimeout = 100 * time.Millisecond
	// sessionTimeout is how long the partitions of a killed process remain unassigned.
	sessionTimeout = 10 * time.Second
	retryTimeout   = time.Minute
	// maxQueue is the number of events in memory at which reading pauses.
	maxQueue = 1 << 20
	// MaxRecheckAfter is the upper limit of Options.RecheckAfter.
	MaxRecheckAfter = 2 * time.Minute
)

// Options configure Run and OpenTail. The fields correspond to the flags of "liana import debezium".
type Options struct {
	Kafka                        kafkasink.Destination
	Group, Policy, RejectsFile   string
	RecheckAfter, StatusInterval time.Duration
	UntilCaughtUp                bool
	MetricsAddr                  string
	// MarkerTable is used only by a Tail.
	MarkerTable string
}

// Status describes the progress of one process.
type Status struct {
	// Events counts the records that were read, and Changed the writes that changed an edge.
	Events   uint64 `json:"events"`
	Changed  uint64 `json:"changed"`
	Rejected uint64 `json:"rejected"`
	// Lag is the number of unread records. If there are any, LagSeconds is the age of the last that was read.
	Lag        int64   `json:"lag"`
	LagSeconds float64 `json:"lag_seconds"`
	// LastEvent is the time of the last record that was read. It reveals a stopped connector, unlike Lag.
	LastEvent time.Time `json:"last_event,omitzero"`
}

type consumer struct {
	Options
	env     *cli.Env
	table   *migrate.Follower
	client  *kgo.Client
	rejects *os.File // nil if rejected events go to standard error
	status  Status
	metrics metrics

	queue    []event // ordered by due
	lastDue  time.Time
	lastRead time.Time
	inBurst  bool      // whether the last poll returned many recent events
	retryAt  time.Time // when to finish events again; zero unless they wait for the job of a vertex
	// read holds the next offset of each partition, and done its last finished record since the last commit.
	read map[int32]int64
	done map[int32]*kgo.Record
}

// Run follows the topic and prints its status until it fails or ctx is canceled, which is not an error.
func Run(ctx context.Context, env *cli.Env, table *migrate.Follower, opts Options) (_ Status, err error) {
	c := &consumer{Options: opts, env: env, table: table, read: map[int32]int64{}, done: map[int32]*kgo.Record{}}
	if c.RejectsFile != "" {
		if c.rejects, err = os.OpenFile(c.RejectsFile, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644); err != nil {
			return c.status, err
		}
		defer c.rejects.Close()
	}

	if c.MetricsAddr != "" {
		server, err := promserver.Start(c.MetricsAddr, &c.metrics)
		if err != nil {
			return c.status, err
		}
		defer server.Close()
	}

	c.client, err = kgo.NewClient(append(c.Kafka.ConnectOptions(), kgo.ConsumerGroup(c.Group),
		kgo.ConsumeTopics(c.Kafka.Topic), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()),
		kgo.DisableAutoCommit(), kgo.KeepControlRecords(), kgo.SessionTimeout(sessionTimeout),
		kgo.HeartbeatInterval(time.Second), kgo.FetchMaxPartitionBytes(fetchBytes))...)
	if err != nil {
		return c.status, err
	}
	defer c.client.Close()
	defer c.commit()

	var next time.Time // of the next report
	// At the start, most errors mean that a flag is wrong. However, Kafka has no coordinator for a moment
	// when its first group appears.
	retry := cli.RetryPolicy{
		Timeout: retryTimeout,
		Retryable: func(err error) bool {
			if errors.Is(err, graph.ErrCutOver) || errors.Is(err, migrate.ErrMissingTables) {
				return false
			}
			_, outdated := errors.AsType[migrate.OutdatedError](err)
			if started := !next.IsZero(); started && !outdated {
				return true
			}
			return kerr.IsRetriable(err) && !errors.Is(err, kerr.UnknownTopicOrPartition)
		},
		OnFirstRetry: func(err error) { env.Logf("%v; retrying for up to %s", err, retryTimeout) },
	}

	for err == nil {
		if time.Now().Before(next) {
			err = c.step(ctx)
			continue
		}
		if !next.IsZero() { // The follower has checked the source at its start.
			if err = table.Refresh(ctx); err != nil {
				break
			}
		}
		err = retry.Do(ctx, func() error { return c.report(ctx, next.IsZero()) })
		next = time.Now().Add(c.StatusInterval)
		c.commit()
		if c.UntilCaughtUp && c.status.Lag == 0 && len(c.queue) == 0 {
			break
		}
	}

	if ctx.Err() != nil && !c.UntilCaughtUp {
		err = nil
	}
	if err == nil && c.UntilCaughtUp && c.status.Rejected == 0 { // Rejected events have their own exit code.
		err = table.CheckCaughtUp(ctx)
	}
	return c.status, err
}

// step finishes a batch of the events that are due. Unless more are due, it then reads a new batch. During a
// burst it only reads, because a first comparison makes Liana current and a second one rarely changes it.
func (c *consumer) step(ctx context.Context) error {
	full := len(c.queue) >= maxQueue
	if !c.inBurst || full {
		more, err := c.finishDue(ctx)
		if err != nil {
			return err
		}
		if more {
			return nil
		}
	}

	if full {
		return wait.Sleep(ctx, pollTimeout)
	}
	return c.poll(ctx)
}

// finishDue finishes up to one batch of the events that are due, and reports whether there may be more.
func (c *consumer) finishDue(ctx context.Context) (more bool, _ error) {
	due := 0
	for due < min(len(c.queue), batchEvents) && time.Until(c.queue[due].due) <= 0 && time.Until(c.retryAt) <= 0 {
		due++
	}
	switch err := c.finish(ctx, c.queue[:due]); {
	case errors.Is(err, migrate.ErrVertexBusy): // New events still get their first comparison.
		if c.retryAt.IsZero() {
			c.env.Logf("%v; its rows will be applied when that has finished", err)
		}
		due, c.retryAt = 0, time.Now().Add(time.Second)
	case err != nil:
		return false, err
	case due > 0:
		c.retryAt = time.Time{}
	}
	c.queue = c.queue[due:]
	return due == batchEvents, nil
}

// poll reads a batch of events, and makes the first comparison for those that cannot be finished yet.
func (c *consumer) poll(ctx context.Context) error {
	pollCtx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	fetches := c.client.PollRecords(pollCtx, batchEvents)
	for _, e := range fetches.Errors() {
		_, isSession := errors.AsType[*kgo.ErrGroupSession](e.Err)
		switch {
		case errors.Is(e.Err, kerr.OffsetOutOfRange):
			return migrate.OutdatedError(fmt.Sprint("Kafka has deleted unread events of partition ", e.Partition))
		case isSession && !errors.Is(e.Err, kerr.GroupAuthorizationFailed):
			c.env.Logf("rejoining group %s: %v", c.Group, e.Err)
		case !errors.Is(e.Err, context.DeadlineExceeded):
			return fmt.Errorf("reading %s: %w", &c.Kafka, e.Err)
		}
	}

	records := fetches.Records()
	events, err := decodeRecords(ctx, records, c.table)
	if err != nil {
		return err
	}

	var recent []migrate.Change
	for i, r := range records {
		if e := c.enqueue(r, events[i]); time.Until(e.due) > 0 || !c.retryAt.IsZero() {
			recent = append(recent, e.keys...)
		}
	}
	c.inBurst = len(recent) >= burstEvents
	_, err = c.table.Sync(ctx, recent, false)
	return err
}

// enqueue schedules the final comparison for the event of a record, and returns the event with its due time.
func (c *consumer) enqueue(r *kgo.Record, e event) event {
	if due := time.Now().Add(c.RecheckAfter - max(0, time.Since(r.Timestamp))); due.After(c.lastDue) {
		c.lastDue = due
	}
	e.due = c.lastDue

	c.queue = append(c.queue, e)
	c.read[r.Partition] = r.Offset + 1
	c.lastRead = r.Timestamp
	c.status.Events++
	return e
}

// finish makes the final comparison for events, and allows their offsets to be committed.
func (c *consumer) finish(ctx context.Context, events []event) error {
	problems, err := c.table.Sync(ctx, changesOf(events), true)
	if err != nil {
		return err
	}

	for _, e := range events {
		e.setProblem(problems, len(c.table.Names))
		if e.reason != "" {
			if err := c.reject(e); err != nil {
				return err
			}
		}
		c.done[e.record.Partition] = e.record
	}
	return nil
}

// reject stops at a bad event, or records it durably.
func (c *consumer) reject(e event) error {
	if c.Policy == "stop" {
		return e.stopError()
	}
	c.status.Rejected++
	if c.rejects == nil {
		c.env.Logf("%s: %s", e.place(), e.reason)
		return nil
	}
	row := []string{fmt.Sprint(e.record.Partition), fmt.Sprint(e.record.Offset), e.reason, e.text}
	return cmp.Or(csv.NewWriter(c.rejects).WriteAll([][]string{row}), c.rejects.Sync())
}

// commit commits the offsets of the finished events. A failure, which is normal during a rebalance,
// only means that they may be read again.
func (c *consumer) commit() {
	ctx, cancel := context.WithTimeout(context.Background(), sessionTimeout)
	defer cancel()
	ctx = kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		for _, topic := range req.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].Metadata = &c.table.Checkpoint
			}
		}
		return nil
	})
	if err := c.client.CommitRecords(ctx, slices.Collect(maps.Values(c.done))...); err != nil {
		c.env.Logf("the offsets were not committed: %v", err)
		return
	}
	clear(c.done)
}

// report checks that the group's offsets are still valid, and prints the status.
func (c *consumer) report(ctx context.Context, first bool) error {
	if err := c.table.CheckNotCutOver(ctx); err != nil {
		return err
	}

	if err := c.table.CheckAllTables(ctx); err != nil {
		return err
	}

	admin := kadm.NewClient(c.client)
	topic := c.Kafka.Topic
	starts, err := admin.ListStartOffsets(ctx, topic)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return fmt.Errorf("reading %s: %w", &c.Kafka, err)
	}

	ends, endsErr := admin.ListEndOffsets(ctx, topic)
	committed, err := admin.FetchOffsets(ctx, c.Group)
	if err = cmp.Or(endsErr, ends.Error(), committed.Error(), err); err != nil {
		return fmt.Errorf("reading the offsets of group %s: %w", c.Group, err)
	}
	if first && len(committed[topic]) == 0 && c.table.Doubt != nil {
		return c.table.Doubt
	}
	if err := checkCheckpoints(ctx, c.table, committed[topic]); err != nil {
		return err
	}

	s := &c.status
	s.Changed = c.table.Changed
	s.Lag = 0
	s.LagSeconds = 0

	for p, end := range ends[topic] {
		at, resumed := committed.Lookup(topic, p)
		if !resumed {
			at.At = starts[topic][p].Offset
		}
		if first && !resumed && at.At > 0 {
			c.env.Logf("warning: Kafka has deleted the first events of partition %d; "+
				`run "liana verify" with --full --repair`, p)
		}
		s.Lag += max(end.Offset-max(at.At, c.read[p]), 0)
	}

	if s.Lag > 0 && s.Events > 0 {
		s.LagSeconds = time.Since(c.lastRead).Round(time.Millisecond).Seconds()
	}
	s.LastEvent = c.lastRead
	c.metrics.set(*s)

	return c.env.Out.Value(s, func(w io.Writer) {
		fmt.Fprintf(w, "events %d, changed %d, rejected %d, lag %d (%.1fs)\n",
			s.Events, s.Changed, s.Rejected, s.Lag, s.LagSeconds)
	})
}

// checkCheckpoints returns an error unless the writes of table, and those before the offsets, are still valid.
func checkCheckpoints(ctx context.Context, table *migrate.Follower, offsets map[int32]kadm.OffsetResponse) error {
	checkpoints := map[string]bool{table.Checkpoint: true}
	for _, at := range offsets {
		if at.Metadata != "" { // An offset has no metadata if an operator has reset it.
			checkpoints[at.Metadata] = true
		}
	}

	for checkpoint := range checkpoints {
		if err := table.CheckCheckpoint(ctx, checkpoint); err != nil {
			return err
		}
	}
	return nil
}
