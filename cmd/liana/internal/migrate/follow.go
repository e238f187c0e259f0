package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxRepeats is how often the same difference is repaired before the write counts as ineffective. A
// difference can also recur because the application keeps toggling the row.
const maxRepeats = 10

// writeBatch keeps the writes of a Follower below gRPC's limit of 4 MiB.
const writeBatch = 1000

// ErrVertexBusy means that some edges cannot be written until the job of a vertex has finished.
var ErrVertexBusy = errors.New("a vertex that has rows in the table is being deleted or unhidden")

// RowKey holds the text of the src, dst and dst_type columns of a row. Several rows may have the same key.
type RowKey [3]string

// Change names a row before or after a change event.
type Change struct {
	Key RowKey
	// Present is true if the row has this key after the change. Such a change does not delete an edge whose row
	// is absent: either the row's deletion has an event of its own, or the lookup cannot see the row.
	Present bool
	// Tables is the result of Follower.Locate for the event. If it is empty, the row is looked up in every table.
	Tables []int
}

// Follower makes single edges equal to their current rows in a table. It compares and repairs them as
// Verify does, so the two always agree. It is not safe for concurrent use.
type Follower struct {
	// Names lists the columns of a RowKey. It has two elements if there is no dst_type.
	Names []string
	// Checkpoint identifies the mapping and the cluster's timeline. See CheckCheckpoint.
	Checkpoint string
	// Changed counts the writes that changed an edge.
	Changed uint64
	// Doubt is non-nil if the table had no selected row at the start. The flags or the database may
	// then be wrong, unless there is a checkpoint from an earlier run.
	Doubt error

	v       *verifier
	writer  load.Writer
	source  *tableSource
	mapping *Mapping
	columns []int // the index in a row of each element of Names
	// unconfirmed holds the edges that were written from a row and await their final comparison. Such a write
	// may have overtaken another process's deletion, so even an insert must be able to undo it.
	unconfirmed map[edgeID]bool
	// accepted holds the edges from AcceptLateWrites.
	accepted map[edgeID]bool
}

// NewFollower checks a source from OpenTable as Import does, except for Doubt. duplicates is as in
// VerifyOptions.
func NewFollower(
	ctx context.Context, source LiveSource, target Target, duplicates string, console cli.Console,
) (*Follower, error) {
	target, err := target.forMigration(ctx, source)
	if err != nil {
		return nil, err
	}
	return NewCutoverFollower(ctx, source, target, duplicates, console)
}

// NewCutoverFollower is like NewFollower, but for a target from ForAttempt. The application may already write to
// Liana, so the follower must write only through Drain and Audit.
func NewCutoverFollower(
	ctx context.Context, source LiveSource, target Target, duplicates string, console cli.Console,
) (*Follower, error) {
	table, ok := source.(*tableSource)
	if !ok {
		return nil, cli.Usagef("--columns: only a table of edges can be followed")
	}

	opts := table.opts
	f := &Follower{source: table, mapping: &opts.Mapping, unconfirmed: make(map[edgeID]bool)}
	if err := f.Refresh(ctx); err != nil {
		return nil, err
	}

	for _, i := range []int{f.mapping.vertices.src, f.mapping.vertices.dst, f.mapping.vertices.dstType} {
		if i < 0 {
			continue
		}
		name := opts.sqlColumns[i].Name
		for _, t := range table.Tables {
			if err := t.CheckReplicaIdentity(ctx, name); err != nil {
				return nil, err
			}
		}
		f.columns = append(f.columns, i)
		f.Names = append(f.Names, name)
	}

	resp, err := target.Counters.Get(ctx, tokenRequest(""))
	if err != nil {
		return nil, err
	}
	settings, _ := json.Marshal([]any{source.info().settings, cmp.Or(duplicates, "first")}) // They are all strings.
	f.Checkpoint = fmt.Sprintf("%.8x %s", sha256.Sum256(settings), resp.GetToken())

	first, err := table.Page(ctx, sqltable.Position{}, 1)
	if err != nil {
		return nil, err
	}
	if len(first) == 0 {
		f.Doubt = doubtError(ctx, source, sample{}.doubts(table.part())...)
		table.mayBeEmpty = true
	}

	if table.rowsMayMove() {
		console.Logf("each deletion is looked up in all %d tables; if the src or dst column alone selects the "+
			"table of a row, name it in --sharded-by", len(table.Tables))
	}

	console.HideProgress = true
	f.v, err = newVerifier(ctx, source, target, VerifyOptions{Duplicates: duplicates}, console)
	if err != nil {
		return nil, err
	}
	if f.Doubt != nil { // These may be the wrong tables.
		return f, nil
	}
	return f, target.recordAllTables(ctx, source, console)
}

// Refresh returns an error if a server has become a replica, or if other tables now match the pattern. It asks
// every server and lists every table, so it should not be called for each batch.
func (f *Follower) Refresh(ctx context.Context) error { return f.source.requirePrimary(ctx) }

// Location describes the table of an event.
type Location struct {
	// KeyTypes has the SQL type of each of Follower.Names.
	KeyTypes []string
	// Tables is the value for Change.Tables.
	Tables []int
}

// Locate finds the table of an event. It fails if that table is not part of the source, which then cannot tell
// whether the event's row exists. A failure is conclusive only if Refresh was called after the event was read,
// because a failover changes the identity of a server.
func (f *Follower) Locate(origin sqltable.Origin) (Location, error) {
	tables, err := f.source.TablesOf(origin)
	if err != nil {
		return Location{}, err
	}

	var l Location
	for _, column := range f.columns {
		l.KeyTypes = append(l.KeyTypes, f.source.Tables[tables[0]].Type(column))
	}
	if len(tables) < len(f.source.Tables) {
		l.Tables = tables
	}
	return l, nil
}

// CheckCheckpoint returns an error unless the edges that were written under a checkpoint are still
// valid, which requires the same mapping and a cluster that has not been restored since.
func (f *Follower) CheckCheckpoint(ctx context.Context, checkpoint string) error {
	settings, token, _ := strings.Cut(checkpoint, " ")
	if !strings.HasPrefix(f.Checkpoint, settings+" ") {
		return OutdatedError("the earlier events were applied with other flags")
	}
	restored, err := f.v.target.restoredSince(ctx, token)
	if restored {
		return OutdatedError("the cluster has been restored from a backup or replaced")
	}
	return err
}

// OutdatedError gives the reason that further change events cannot make Liana equal to the table.
type OutdatedError string

func (e OutdatedError) Error() string {
	return string(e) + `; start again with a new --group, and then run "liana verify" with --full --repair`
}

// identify returns the edge of a key. ok is false if the key is invalid, or if its rows cannot be
// found by the IDs of the edge.
func (f *Follower) identify(key RowKey) (id edgeID, ok bool) {
	fields := make([][]byte, len(f.mapping.columns))
	for i, column := range f.columns {
		fields[column] = []byte(key[i])
	}
	var m lianav1.Mutation
	ids := f.mapping.ids
	if f.mapping.vertices.apply(&m, fields) != nil || !ids.spells(m.SrcId, key[0]) || !ids.spells(m.DstId, key[1]) {
		return id, false
	}
	if f.mapping.def.Symmetric && m.SrcId == m.DstId {
		return id, false
	}
	return f.v.canonicalID(f.v.typeIndex(f.mapping.Type, m.DstType), m.SrcId, m.DstId), true
}

// Sync makes the edges of the changes equal to their rows, and returns the reason for each key for which
// it could not. Unless final is set, it makes one attempt and does not check the result.
//
// If final is set, it compares an edge again after each write. The last action for an edge is then
// a comparison, so a write that raced with that of another process cannot be the one that remains. The
// caller must repeat the call after ErrVertexBusy.
func (f *Follower) Sync(ctx context.Context, changes []Change, final bool) (map[RowKey]string, error) {
	edges := make(map[edgeID]RowKey)
	problems := make(map[RowKey]string)
	deletable := make(map[edgeID]bool)
	f.v.beginBatch(nil)
	for _, change := range changes {
		if id, ok := f.identify(change.Key); ok {
			edges[id] = change.Key
			deletable[id] = deletable[id] || !change.Present
			f.v.tables[id] = unite(f.v.tables[id], change.Tables)
		}
	}
	if err := f.markExcluded(ctx, changes, deletable); err != nil {
		return nil, err
	}

	f.v.deleteHidden = final

	repeats := make(map[Difference]int)
	for pending := slices.Collect(maps.Keys(edges)); len(pending) > 0; f.v.deleteHidden = false {
		mismatches, err := f.compare(ctx, pending, deletable, final)
		if err != nil {
			return nil, err
		}

		var repairs []*lianav1.Mutation
		var numbers []uint64
		for i, d := range mismatches {
			if d.Kind == "missing" && repeats[d.Difference] == 1 {
				if err := f.checkNotUnhiding(ctx, d.id); err != nil {
					return nil, err
				}
			}
			repeats[d.Difference]++
			stuck := d.isVisible() && repeats[d.Difference] > maxRepeats
			if d.repair != nil && !stuck {
				repairs = append(repairs, d.repair)
				numbers = append(numbers, uint64(i))
			} else {
				problems[edges[d.id]] = d.Item + " cannot be changed, because Liana has a write or delete that is " +
					"at least as new (conflicts.by_time), the edge is hidden, or another row with its IDs is invalid"
			}
		}

		result, err := f.write(ctx, repairs, numbers)
		if err != nil {
			return nil, err
		}
		if !final {
			return nil, nil
		}
		if result.Deleting {
			return nil, ErrVertexBusy
		}

		for _, row := range result.Rejected {
			problems[edges[mismatches[row.Number].id]] = row.Reason
		}

		pending = nil
		for _, d := range mismatches {
			mayHaveChanged := d.isVisible() || result.Created > 0
			if mayHaveChanged && problems[edges[d.id]] == "" {
				pending = append(pending, d.id)
			}
		}
	}

	for id := range edges {
		delete(f.unconfirmed, id)
	}
	return problems, f.findInvalidRows(ctx, changes, problems)
}

func unite(a, b []int) []int {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// write sends mutations in batches. A rejected row of the result has the number of its mutation.
func (f *Follower) write(
	ctx context.Context, mutations []*lianav1.Mutation, numbers []uint64,
) (total load.Result, _ error) {
	for start := 0; start < len(mutations); start += writeBatch {
		end := min(start+writeBatch, len(mutations))
		result, err := f.writer.Write(ctx, f.v.target.Graph, &load.Batch{
			Mutations:  mutations[start:end],
			RowNumbers: numbers[start:end],
			RowTexts:   make([][]byte, end-start),
		})
		f.Changed += result.Created
		if err != nil {
			return total, err
		}

		total.Created += result.Created
		total.Deleting = total.Deleting || result.Deleting
		total.Rejected = append(total.Rejected, result.Rejected...)
	}
	return total, nil
}

// markExcluded marks the edges as deletable that have a row that --where excludes, as after a soft delete. It
// fails if such a row may cancel an earlier one, because the edge would remain and every comparison would agree.
func (f *Follower) markExcluded(ctx context.Context, changes []Change, deletable map[edgeID]bool) error {
	if f.source.opts.Where == "" {
		return nil
	}

	var lookups []sqltable.Lookup
	for _, change := range changes {
		if change.Present {
			lookups = append(lookups, f.lookupOf(change))
		}
	}

	rows, err := f.source.FindAll(ctx, lookups)
	if err != nil {
		return err
	}
	if f.v.opts.Duplicates == "" {
		if doubt := f.source.historyDoubt(rows); doubt != "" {
			return errors.New("stopped, because " + doubt)
		}
	}

	for _, row := range rows {
		if id, ok := f.identify(f.keyOf(row.Values)); ok && row.Excluded {
			deletable[id] = true
		}
	}
	return nil
}

func (f *Follower) lookupOf(change Change) sqltable.Lookup {
	filter := make(sqltable.Filter)
	for i, column := range f.columns {
		filter[column] = change.Key[i]
	}
	return sqltable.Lookup{Filter: filter, Tables: change.Tables}
}

func (f *Follower) keyOf(row [][]byte) (key RowKey) {
	for i, column := range f.columns {
		key[i] = string(row[column])
	}
	return key
}

// checkNotUnhiding returns ErrVertexBusy if a vertex of the edge is being unhidden. Until the job reaches
// the edge, Liana neither shows it nor lets an add change it.
func (f *Follower) checkNotUnhiding(ctx context.Context, id edgeID) error {
	for _, v := range f.v.endpoints(id) {
		job, err := f.v.target.Graph.GetVertexJob(ctx,
			&lianav1.GetVertexJobRequest{Vertex: &lianav1.Vertex{Type: v.vertexType, Id: v.id}})
		if err != nil || job.GetState() == lianav1.VertexState_VERTEX_UNHIDING {
			return cmp.Or(err, ErrVertexBusy)
		}
	}
	return nil
}

// compare returns the differences that may be repaired. The absence of a row counts only for an edge that is
// deletable or unconfirmed.
func (f *Follower) compare(
	ctx context.Context, ids []edgeID, deletable map[edgeID]bool, final bool,
) (all []mismatch, err error) {
	deletes := false
	for _, id := range ids {
		f.v.seenInSource[id] = false // An invalid row then protects its edge.
	}

	for part := range slices.Chunk(ids, MaxSuspects) {
		mismatches, err := f.v.compareEdges(ctx, part)
		if err != nil {
			return nil, err
		}

		for _, d := range mismatches {
			switch {
			case d.hasRow:
				f.unconfirmed[d.id] = true
			case !deletable[d.id] && !f.unconfirmed[d.id]:
				continue
			default:
				deletes = true
			}
			all = append(all, d)
		}
	}

	if deletes || final { // Any other mistake is corrected by the final comparison.
		return all, f.source.checkLookups(ctx, deletes)
	}
	return all, nil
}

// findInvalidRows adds to problems the keys that have an invalid row. It reads the rows, because an
// invalid key is no problem if --where excludes its rows, or if they have been corrected since.
func (f *Follower) findInvalidRows(ctx context.Context, changes []Change, problems map[RowKey]string) error {
	var lookups []sqltable.Lookup
	for _, change := range changes {
		if id, ok := f.identify(change.Key); !ok || f.v.hasInvalidRow[id] {
			lookups = append(lookups, f.lookupOf(change))
		}
	}

	found, err := f.source.Find(ctx, lookups)
	if err != nil {
		return err
	}

	rows := f.source.readerFor(found)
	for range found {
		r, err := rows.next(ctx)
		if err != nil {
			return err
		}

		key := f.keyOf(r.fields)
		err = f.mapping.apply(new(lianav1.Mutation), r.fields)
		if _, ok := f.identify(key); !ok && err == nil {
			err = errors.New("an integer ID has leading zeros or a prefix, or a symmetric edge is a self-loop")
		}
		if err != nil {
			problems[key] = fmt.Sprintf("row %.200s: %v", r.text, err)
		}
	}
	return nil
}
