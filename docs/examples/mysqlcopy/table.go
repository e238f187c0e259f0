package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The table holds the edges of these types.
const (
	srcType  = "user"
	edgeType = "like"
	dstType  = "note"
)

// table is the application's table. It needs a unique key on (user_id, note_id). Three more tables hold the
// state that "Build an exact copy" in docs/sinks.md describes, and change in the same transactions.
type table struct {
	db            *sql.DB
	name          string
	shard, shards uint64
}

// The names start with a prefix, so that a pattern such as likes_* does not match them.
var stateTables = []string{
	`liana_offsets_{table} (part INT PRIMARY KEY, next_offset BIGINT NOT NULL)`,
	`liana_slots_{table} (part INT, slot INT, last_id VARBINARY(64) NOT NULL, reset_id VARBINARY(64) NOT NULL,
		PRIMARY KEY (part, slot))`,
	`liana_rows_{table} (user_id BIGINT, note_id BIGINT, part INT NOT NULL, slot INT NOT NULL,
		event_id VARBINARY(64) NOT NULL, PRIMARY KEY (user_id, note_id))`,
}

func (t *table) expand(statement string) string {
	return strings.ReplaceAll(statement, "{table}", t.name)
}

// open creates the state tables, and returns the next offset of each partition that has been read.
func (t *table) open(ctx context.Context) (map[int32]int64, error) {
	for _, definition := range stateTables {
		if _, err := t.db.ExecContext(ctx, t.expand("CREATE TABLE IF NOT EXISTS "+definition)); err != nil {
			return nil, err
		}
	}

	rows, err := t.db.QueryContext(ctx, t.expand("SELECT part, next_offset FROM liana_offsets_{table}"))
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	offsets := map[int32]int64{}
	for rows.Next() {
		var partition int32
		var offset int64
		if err := rows.Scan(&partition, &offset); err != nil {
			return nil, err
		}
		offsets[partition] = offset
	}
	return offsets, rows.Err()
}

type event struct {
	ID, Kind       string
	Slot           int
	LastSlot       int `json:"last_slot"`
	Src, Type, Dst string
	Time           int64
}

type like struct{ user, note uint64 }

type slotState struct {
	lastID  string
	resetID string // of the last RESET; empty if there was none, or if a GAP has followed it
	changed bool
}

// batch is a transaction that applies events of one partition.
type batch struct {
	*table
	tx        *sql.Tx
	partition int32
	slots     [4096]slotState
	pending   map[like]event // the last event of each like that has not been written
	missed    bool           // whether earlier events of some slot are missing
}

// apply applies consecutive records of one partition, either all or none.
func (t *table) apply(ctx context.Context, records []*kgo.Record) error {
	tx, err := t.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	last := records[len(records)-1]
	b := &batch{table: t, tx: tx, partition: last.Partition, pending: map[like]event{}}
	// This write comes first, because its lock makes a second process wait.
	err = b.write("REPLACE INTO liana_offsets_{table} VALUES %s", [][]any{{b.partition, last.Offset + 1}})
	if err != nil {
		return err
	}

	if err := b.readSlots(); err != nil {
		return err
	}
	for _, r := range records {
		if err := b.add(r.Value); err != nil {
			return fmt.Errorf("partition %d, offset %d: %w", r.Partition, r.Offset, err)
		}
	}
	if err := b.flush(); err != nil {
		return err
	}

	if b.missed {
		log.Printf("warning: partition %d lacks earlier events; run `liana sink resume --all`", b.partition)
	}
	return tx.Commit()
}

func (b *batch) readSlots() error {
	const query = "SELECT slot, last_id, reset_id FROM liana_slots_{table} WHERE part = ?"
	rows, err := b.tx.Query(b.expand(query), b.partition)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var slot int
		var state slotState
		if err := rows.Scan(&slot, &state.lastID, &state.resetID); err != nil {
			return err
		}
		b.slots[slot] = state
	}
	return rows.Err()
}

func (b *batch) add(value []byte) error {
	var e event
	if err := json.Unmarshal(value, &e); err != nil {
		return err
	}

	switch e.Kind {
	case "EDGE_ADDED", "EDGE_UPDATED", "EDGE_DELETED":
		return b.addEdge(e)
	case "RESET":
		b.startGeneration(e, e.ID)
	case "GAP":
		b.startGeneration(e, "")
		b.missed = true
	case "SNAPSHOT_END":
		return b.endSnapshot(e)
	case "COUNTER_CHANGED":
	default:
		return fmt.Errorf("unknown kind of event %q; check -topic", e.Kind)
	}
	return nil
}

func (b *batch) addEdge(e event) error {
	state := &b.slots[e.Slot]
	if e.ID <= state.lastID || e.Type != edgeType || !strings.HasPrefix(e.Dst, dstType+":") {
		return nil
	}
	var key like
	if _, err := fmt.Sscanf(e.Src+" "+e.Dst+"\n", srcType+":%d "+dstType+":%d\n", &key.user, &key.note); err != nil {
		return fmt.Errorf("the edge from %s to %s does not fit the table: %w", e.Src, e.Dst, err)
	}
	if key.user%b.shards != b.shard {
		return nil
	}
	state.lastID = e.ID
	state.changed = true
	b.pending[key] = e
	b.missed = b.missed || state.resetID == ""
	return nil
}

func (b *batch) startGeneration(e event, resetID string) {
	for slot := e.Slot; slot <= e.LastSlot; slot++ {
		if e.ID > b.slots[slot].lastID {
			b.slots[slot] = slotState{lastID: e.ID, resetID: resetID, changed: true}
		}
	}
}

// endSnapshot deletes the rows that a snapshot did not contain. Deleting all rows at the RESET instead would
// lose their other columns, and would leave no way back if Liana failed during the snapshot.
func (b *batch) endSnapshot(e event) error {
	if err := b.flush(); err != nil {
		return err
	}
	_, err := b.tx.Exec(b.expand(`DELETE r, t FROM liana_rows_{table} r
		JOIN liana_slots_{table} s USING (part, slot)
		LEFT JOIN {table} t USING (user_id, note_id)
		WHERE s.part = ? AND s.slot BETWEEN ? AND ? AND s.reset_id < ? AND r.event_id < s.reset_id`),
		b.partition, e.Slot, e.LastSlot, e.ID)
	return err
}

// flush writes the pending events and the changed slots.
func (b *batch) flush() error {
	var deleted, likes, origins, slots [][]any
	for key, e := range b.pending {
		if e.Kind == "EDGE_DELETED" {
			deleted = append(deleted, []any{key.user, key.note})
			continue
		}
		likes = append(likes, []any{key.user, key.note, time.UnixMicro(e.Time)})
		origins = append(origins, []any{key.user, key.note, b.partition, e.Slot, e.ID})
	}
	clear(b.pending)

	for slot, state := range &b.slots {
		if state.changed {
			slots = append(slots, []any{b.partition, slot, state.lastID, state.resetID})
		}
	}

	for _, w := range []struct {
		statement string
		rows      [][]any
	}{
		{"DELETE FROM {table} WHERE (user_id, note_id) IN (%s)", deleted},
		{"DELETE FROM liana_rows_{table} WHERE (user_id, note_id) IN (%s)", deleted},
		{`INSERT INTO {table} (user_id, note_id, created_at) VALUES %s
			ON DUPLICATE KEY UPDATE created_at = VALUES(created_at)`, likes},
		{"REPLACE INTO liana_rows_{table} VALUES %s", origins},
		{"REPLACE INTO liana_slots_{table} VALUES %s", slots},
	} {
		if err := b.write(w.statement, w.rows); err != nil {
			return err
		}
	}
	return nil
}

// write runs a statement in which %s stands for a list of rows.
func (b *batch) write(statement string, rows [][]any) error {
	if len(rows) == 0 {
		return nil
	}
	var tuples []string
	var args []any
	for _, row := range rows {
		tuples = append(tuples, "(?"+strings.Repeat(",?", len(row)-1)+")")
		args = append(args, row...)
	}
	_, err := b.tx.Exec(fmt.Sprintf(b.expand(statement), strings.Join(tuples, ",")), args...)
	return err
}
