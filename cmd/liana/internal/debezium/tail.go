package debezium

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

// Offsets maps each partition of a topic to the offset of its next record.
type Offsets map[int32]int64

// Tail reads the end of a topic for a cutover. It does not join the followers' group, and commits nothing. It is
// not safe for concurrent use.
//
// A lag of 0 does not prove that a connector has published every change. A Tail therefore writes marker rows to
// each database, and reads until their events arrive. Kafka orders only the events of one partition, so it writes
// enough markers to reach every partition.
type Tail struct {
	opts    Options
	table   *migrate.Follower
	console cli.Console
	client  *kgo.Client
	next    Offsets
	// pending holds the events that may lack their final comparison.
	pending []event
	// conflicts is the result of Conflicts.
	conflicts int
}

// OpenTail returns a Tail that starts at the given offsets. If from is nil, it starts at the offsets that the
// followers have committed.
func OpenTail(
	ctx context.Context, table *migrate.Follower, opts Options, from Offsets, console cli.Console,
) (_ *Tail, err error) {
	client, err := kgo.NewClient(append(opts.Kafka.ConnectOptions(),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxPartitionBytes(fetchBytes))...)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			client.Close()
		}
	}()

	t := &Tail{
		opts:    opts,
		table:   table,
		console: console,
		client:  client,
		next:    Offsets{},
	}

	starts, err := kadm.NewClient(client).ListStartOffsets(ctx, opts.Kafka.Topic)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return nil, fmt.Errorf("reading %s: %w", &opts.Kafka, err)
	}
	if from == nil {
		if from, err = t.committed(ctx); err != nil {
			return nil, err
		}
	}

	partitions := map[int32]kgo.Offset{}
	for p, start := range starts[opts.Kafka.Topic] {
		offset, ok := from[p]
		if !ok {
			offset = start.Offset
		}
		t.next[p] = offset
		partitions[p] = kgo.NoResetOffset().At(offset)
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{opts.Kafka.Topic: partitions})
	return t, nil
}

// Close releases the connections to Kafka.
func (t *Tail) Close() { t.client.Close() }

// Offsets returns the position after the last record that was read.
func (t *Tail) Offsets() Offsets { return maps.Clone(t.next) }

// committed returns the offsets before which every event has had its final comparison.
func (t *Tail) committed(ctx context.Context) (Offsets, error) {
	var stored kadm.OffsetResponses
	retry := cli.RetryPolicy{Timeout: retryTimeout, Retryable: kerr.IsRetriable}
	err := retry.Do(ctx, func() (err error) {
		stored, err = kadm.NewClient(t.client).FetchOffsets(ctx, t.opts.Group)
		return cmp.Or(err, stored.Error())
	})
	if err != nil {
		return nil, fmt.Errorf("reading the offsets of group %s: %w", t.opts.Group, err)
	}

	if err := checkCheckpoints(ctx, t.table, stored[t.opts.Kafka.Topic]); err != nil {
		return nil, fmt.Errorf("the follower of group %s: %w", t.opts.Group, err)
	}

	offsets := Offsets{}
	for p, at := range stored[t.opts.Kafka.Topic] {
		offsets[p] = at.At
	}
	return offsets, nil
}

// skipFinished drops the events that the followers have finished, and moves past those that are still unread. The
// work of a pause therefore does not depend on how long the application or its operator took to begin it.
func (t *Tail) skipFinished(ctx context.Context) error {
	finished, err := t.committed(ctx)
	if err != nil {
		return err
	}
	t.pending = slices.DeleteFunc(t.pending, func(e event) bool {
		return e.record.Offset < finished[e.record.Partition]
	})

	ahead := map[int32]kgo.EpochOffset{}
	for p, next := range t.next {
		if finished[p] > next {
			t.next[p] = finished[p]
			ahead[p] = kgo.EpochOffset{Epoch: -1, Offset: finished[p]}
		}
	}
	t.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{t.opts.Kafka.Topic: ahead})
	return nil
}

// Collect keeps for Drain the events that the followers have not finished, up to the last change before the call.
// It fails if a marker does not arrive within timeout.
func (t *Tail) Collect(ctx context.Context, timeout time.Duration) error {
	if err := t.skipFinished(ctx); err != nil {
		return err
	}

	return t.readToMarker(ctx, timeout, func(events []event) error {
		t.pending = append(t.pending, events...)
		if len(t.pending) > maxQueue {
			return fmt.Errorf("group %s is more than %d events behind; check --group, and wait until its follower "+
				"has caught up", t.opts.Group, maxQueue)
		}
		return nil
	})
}

// Drain makes the final comparison for the collected events, and returns their number. The followers must be
// refused already. Drain changes no edge that has changed in Liana since the position, which comes from a
// migrate.ChangeTracker.
func (t *Tail) Drain(ctx context.Context, position string) (int, error) {
	events := t.pending
	t.pending = nil

	// One call compares each edge only once, however many events it has.
	problems, err := t.table.Drain(ctx, changesOf(events), position)
	if err != nil {
		return 0, err
	}

	for _, e := range events {
		e.setProblem(problems, len(t.table.Names))
		if e.reason == "" {
			continue
		}
		if t.opts.Policy == "stop" {
			return 0, e.stopError()
		}
		t.console.Logf("%s: %s", e.place(), e.reason)
	}
	return len(events), nil
}

// ErrLateWrite means that a table has changed although the application should no longer write to it.
var ErrLateWrite = errors.New("the old database is still being changed")

// CheckFrozen reads the events of all changes that were committed before the call. It returns an error that wraps
// ErrLateWrite if one of them makes an edge differ, unless that is a conflict. See Conflicts.
//
// It compares edges instead of counting events, because a connector may repeat events, and a table may also hold
// rows that are not part of this migration.
func (t *Tail) CheckFrozen(ctx context.Context, timeout time.Duration, changed *migrate.ChangeTracker) error {
	return t.readToMarker(ctx, timeout, func(events []event) error {
		for _, e := range events {
			if e.truncates {
				return fmt.Errorf("%w: %s: a table was truncated", ErrLateWrite, e.place())
			}
			if e.reason != "" && t.opts.Policy == "stop" {
				return fmt.Errorf("%w: %s: %s", ErrLateWrite, e.place(), e.reason)
			}
		}

		late, err := t.compareLate(ctx, events, changed)
		if err != nil {
			return err
		}
		if len(late) > 0 {
			return fmt.Errorf("%w: a new event makes %s differ (%s)", ErrLateWrite, late[0].Item, late[0].Kind)
		}
		return nil
	})
}

// AcceptLateWrites reads the events of all changes that were committed before the call, and lets the audit copy
// these changes, except for the conflicts.
func (t *Tail) AcceptLateWrites(ctx context.Context, timeout time.Duration, changed *migrate.ChangeTracker) error {
	return t.readToMarker(ctx, timeout, func(events []event) error {
		t.table.AcceptLateWrites(changesOf(events))
		_, err := t.compareLate(ctx, events, changed)
		return err
	})
}

// maxListedConflicts is the number of conflicts for which a Tail prints a warning.
const maxListedConflicts = 20

// compareLate returns the differences in the edges of events, except for the conflicts, which it reports.
func (t *Tail) compareLate(
	ctx context.Context, events []event, changed *migrate.ChangeTracker,
) ([]migrate.Difference, error) {
	late, conflicts, err := t.table.CompareLate(ctx, changesOf(events), changed)
	if err != nil {
		return nil, err
	}

	for _, d := range conflicts {
		t.conflicts++
		if t.conflicts <= maxListedConflicts {
			t.console.Logf("warning: %s has a new event, but has also changed in Liana, whose version is kept (%s)",
				d.Item, d.Kind)
		}
	}
	return late, nil
}

// Conflicts returns how often a new event has named an edge that differs and has also changed in Liana. Such an
// event may be a repetition, and the order of the two writes is unknown, so Liana's version is kept.
func (t *Tail) Conflicts() int { return t.conflicts }

// readToMarker writes markers, and passes the other events to each until every partition has a marker from every
// database. The time for reading older events does not count toward timeout.
func (t *Tail) readToMarker(ctx context.Context, timeout time.Duration, each func([]event) error) error {
	topic := t.opts.Kafka.Topic
	ends, err := kadm.NewClient(t.client).ListEndOffsets(ctx, topic)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return fmt.Errorf("reading %s: %w", &t.opts.Kafka, err)
	}
	if len(ends[topic]) != len(t.next) {
		return fmt.Errorf("the partitions of topic %s have changed; run the command again", topic)
	}

	markers := newMarkerRound(t.table.Databases(), slices.Collect(maps.Keys(t.next)))
	if err := t.table.WriteMarkers(ctx, t.opts.MarkerTable, markers.valuesFor); err != nil {
		return err
	}

	for deadline := time.Now().Add(timeout); len(markers.missing) > 0; {
		records, err := t.poll(ctx, deadline)
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("%s; check that its connector runs, captures the table %s, and routes it to topic %s",
				markers.describeMissing(), t.opts.MarkerTable, topic)
		}
		if err != nil {
			return err
		}
		events, err := decodeRecords(ctx, records, t.table)
		if err != nil {
			return err
		}

		hasOld := false
		for i, r := range records {
			t.next[r.Partition] = r.Offset + 1
			hasOld = hasOld || r.Offset < ends[topic][r.Partition].Offset
			markers.observe(events[i].marker, r.Partition)
		}

		events = slices.DeleteFunc(events, func(e event) bool { return e.keys == nil && e.reason == "" })
		if err := each(events); err != nil {
			return err
		}

		if hasOld {
			deadline = time.Now().Add(timeout)
		}
	}
	return nil
}

func (t *Tail) poll(ctx context.Context, deadline time.Time) ([]*kgo.Record, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	fetches := t.client.PollRecords(ctx, batchEvents)
	if err := cmp.Or(ctx.Err(), fetches.Err()); err != nil {
		return nil, fmt.Errorf("reading %s: %w", &t.opts.Kafka, err)
	}
	return fetches.Records(), nil
}

// markerRound tracks the markers of one call of readToMarker.
type markerRound struct {
	partitions int
	// databaseOf maps the value of each marker to the address of its database.
	databaseOf map[string]string
	// missing maps the address of a database to the partitions that lack its markers. No set is empty.
	missing map[string]map[int32]bool
}

func newMarkerRound(databases []string, partitions []int32) *markerRound {
	m := &markerRound{
		partitions: len(partitions),
		databaseOf: map[string]string{},
		missing:    map[string]map[int32]bool{},
	}

	// The connector hashes each value to a partition. With this many values, the chance that a partition gets none
	// is below one in a million. The cutover would then time out.
	n := float64(len(partitions))
	perDatabase := int(n * (math.Log(n) + 14))

	for _, address := range databases {
		for range perDatabase {
			m.databaseOf[rand.Text()] = address
		}

		m.missing[address] = map[int32]bool{}
		for _, p := range partitions {
			m.missing[address][p] = true
		}
	}
	return m
}

func (m *markerRound) valuesFor(address string) (values []string) {
	for value, database := range m.databaseOf {
		if database == address {
			values = append(values, value)
		}
	}
	return values
}

// observe records that a partition has a marker. It ignores the markers of other rounds.
func (m *markerRound) observe(value string, partition int32) {
	address := m.databaseOf[value]
	delete(m.missing[address], partition)
	if len(m.missing[address]) == 0 {
		delete(m.missing, address)
	}
}

func (m *markerRound) describeMissing() string {
	address := slices.Min(slices.Collect(maps.Keys(m.missing)))
	return fmt.Sprintf("no marker from %s arrived in time in %d of %s",
		address, len(m.missing[address]), cli.Plural(m.partitions, "partition"))
}
