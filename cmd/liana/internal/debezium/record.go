package debezium

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

// event is a record that awaits its final comparison.
type event struct {
	record *kgo.Record // without its key and value
	due    time.Time
	keys   []migrate.Change
	// reason says why the record is invalid. text is then the start of its value.
	reason, text string
	// truncates is true if the reason is that the table was truncated.
	truncates bool
	// marker is the value of a marker row that a Tail has written. Such an event has no keys.
	marker string
}

// decodeRecords returns the event of each record, without its due time.
func decodeRecords(ctx context.Context, records []*kgo.Record, table *migrate.Follower) ([]event, error) {
	events := make([]event, len(records))
	refreshed := false
	for i, r := range records {
		events[i] = decodeRecord(r, table)
		if events[i].reason == "" || refreshed {
			continue
		}

		// The event may come from a new primary or a new table.
		if err := table.Refresh(ctx); err != nil {
			return nil, err
		}
		refreshed = true
		events[i] = decodeRecord(r, table)
	}
	return events, nil
}

func decodeRecord(r *kgo.Record, table *migrate.Follower) event {
	e := event{
		record: &kgo.Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, LeaderEpoch: r.LeaderEpoch},
	}
	if r.Value == nil || r.Attrs.IsControl() { // A tombstone only repeats the delete before it.
		return e
	}

	if err := e.decode(r.Value, table); err != nil {
		e.reason = err.Error()
		e.text = fmt.Sprintf("%.8000s", r.Value)
		e.truncates = errors.Is(err, errTruncated)
	}
	return e
}

// decode sets either the marker or the keys of e from the value of its record.
func (e *event) decode(value []byte, table *migrate.Follower) error {
	change, err := decodeEnvelope(value)
	if err != nil {
		return err
	}
	if marker, ok := change.marker(); ok {
		e.marker = marker
		return nil
	}

	e.keys, err = change.keys(table.Names, table.Locate)
	return err
}

func changesOf(events []event) (changes []migrate.Change) {
	for _, e := range events {
		changes = append(changes, e.keys...)
	}
	return changes
}

// setProblem makes the event invalid if one of its keys has a problem. A key has the given number of columns.
func (e *event) setProblem(problems map[migrate.RowKey]string, columns int) {
	for _, change := range e.keys {
		if problem := problems[change.Key]; problem != "" {
			e.reason = problem
			e.text = fmt.Sprintf("%q", change.Key[:columns])
		}
	}
}

func (e *event) place() string {
	return fmt.Sprintf("partition %d, offset %d", e.record.Partition, e.record.Offset)
}

func (e *event) stopError() error {
	return fmt.Errorf("stopped at a bad event (%s): %s; correct the cause, or use --policy skip", e.place(), e.reason)
}
