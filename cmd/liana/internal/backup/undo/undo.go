// Package undo adds data that was deleted by mistake back to a live cluster. Any sequence of undos recovers a lost
// value once, keeps what users have done since, and recovers nothing that should stay deleted.
//
// # One history
//
// Every decision rests on one stream of changes. It starts at a backup from before the incident, runs through the
// change archive, and continues in the cluster's change logs at the positions where the archive ends. It therefore
// reaches the present, or the undo fails. A first read of it finds the jobs and schema changes, from which the
// [Target] selects the incident. A second read follows the affected edges and counters, and continues after each
// write. The backup supplies only the attributes of lost data, from the blocks of the affected vertices. A drop is
// the exception, because it leaves no change for each edge.
//
// # Rules
//
// A job covers a version of an edge if it has deleted that version, or would have if the edge had still existed. An
// edge is added if its last change is a job's delete, a selected job covers it, and every job that covers it has been
// undone. An edge between two deleted vertices therefore returns with the second undo, in either order, and never if
// one of them is a real erasure. The same rule applies to each value that a deletion has removed from a counter. A
// request that finds its deletion or clear already running counts as a job of its own. The total of a metric and each
// of its periods are separate counters.
//
// An undo first records its jobs in the ledger, as receipts of a free-form counter. Later undos read those from the
// history.
//
// The undo's own adds are changes too, and each of its increments has a receipt that names the loss, so repeating it
// has no effect. A later deletion removes the receipts from the cluster, but not from the history.
//
// # Concurrent writes
//
// A user can change an edge after the undo has read the history. Each add therefore carries the position up to which
// the history was read, and its shard rejects it if the edge has changed since. The undo then reads on and decides
// again. A whole job can also run between a decision and its write. The next read finds that, and the undo reports
// the data. It never deletes an edge or a metric, so it can be interrupted at any time.
//
// A type that resolves conflicts by time remembers the incident's deletes, which defeat an add with the original time.
// Such an edge gets the time just after the jobs that cover it instead. It then wins against the incident and loses
// against every later write, even a delete that found no edge.
package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Options configure an undo.
type Options struct {
	Admin    lianav1.AdminClient
	Backup   toolsv1.BackupClient
	Counters lianav1.CountersClient
	Graph    lianav1.GraphClient
	Console  cli.Console

	Repo *backup.Repository
	// Backups holds the backups of the cluster's current epoch, newest first. It must not be empty.
	Backups []*backup.Manifest
	// Unpack loads a whole backup, calls rollForward and checks the result. Only the undo of a drop calls it.
	// A further call may discard the previous result.
	Unpack func(m *backup.Manifest, rollForward func(*restore.Archive) error) (*restore.Archive, error)

	// Unhide allows recovering the vertices that were hidden when they were lost. They come back visible.
	Unhide bool
	// Examples limits Skipped.Examples.
	Examples int
}

// Summary is the result of an undo or of its preview.
type Summary struct {
	Incident string `json:"incident"`
	Start    string `json:"start"`
	End      string `json:"end"`
	// Jobs counts the selected deletions or clears by the API key that started them.
	Jobs          map[string]int `json:"jobs,omitempty"`
	SchemaChanges []string       `json:"schema_changes,omitempty"`

	Edges    uint64 `json:"edges"`
	Counters uint64 `json:"counters"`
	// Skipped holds the lost edges and counters that must stay as they are, by reason.
	Skipped  map[string]Skipped `json:"skipped,omitempty"`
	Rejected uint64             `json:"rejected"`
	// Raced counts the edges and counters that were written just after a job that should have deleted them.
	Raced uint64 `json:"raced"`
	// Retimed and Unhidden count the edges that are sent with a new time, and those that were hidden.
	Retimed  uint64 `json:"retimed"`
	Unhidden uint64 `json:"unhidden"`
}

// Skipped describes the edges or counters that were skipped for one reason.
type Skipped struct {
	Count    uint64   `json:"count"`
	Examples []string `json:"examples,omitempty"`
}

// An Undo undoes one incident. It is not safe for concurrent use.
type Undo struct {
	opts     Options
	live     *graph.Schema
	incident *incident
	history  *history

	// deletedKeys holds the edges that the incident has deleted, unless it is a drop.
	deletedKeys []edgeKey
	// For a drop, these fields hold the data and the schema from just before it.
	data *restore.Archive
	old  *graph.Schema
}

// Prepare finds the incident, and reads the history up to now and the lost data. It changes nothing in the cluster.
// If it finds a backup damaged, it starts again without that one.
func Prepare(ctx context.Context, target *Target, opts Options) (*Undo, error) {
	live, err := cli.FetchSchema(ctx, opts.Admin)
	if err != nil {
		return nil, err
	}
	if err := target.resolve(live); err != nil {
		return nil, err
	}

	var damage error
	for len(opts.Backups) > 0 {
		u := &Undo{opts: opts, live: live}
		err := u.prepare(ctx, target)
		name := damagedBackup(err)
		switch {
		case err == nil:
			return u, nil
		case name == "" && damage != nil:
			return nil, fmt.Errorf("%w; without that backup: %w", damage, err)
		case name == "":
			return nil, err
		}

		damage = err
		opts.Console.Logf("warning: trying the other backups: %v", err)
		opts.Backups = slices.DeleteFunc(slices.Clone(opts.Backups), func(m *backup.Manifest) bool {
			return m.Name == name
		})
	}
	return nil, fmt.Errorf("%w; the location has no intact backup", damage)
}

func (u *Undo) prepare(ctx context.Context, target *Target) (err error) {
	if u.incident, err = findIncident(ctx, &u.opts, target); err != nil {
		return err
	}

	u.history = newHistory(&u.opts, u.incident)
	switch target.Kind {
	case DroppedType:
		err = u.prepareDrop(ctx)
	case DeletedEdges:
		err = u.history.findDeletedEdges(ctx, &u.opts)
	default:
		err = u.checkSelection(ctx)
	}
	if err != nil {
		return err
	}

	if err := u.readUntilJobsEnd(ctx); err != nil {
		return err
	}
	if target.Kind == DroppedType {
		return u.checkHiddenEdges(ctx)
	}

	if err := u.checkHiddenVertices(ctx); err != nil {
		return err
	}
	if err := u.reportConflicts(ctx); err != nil {
		return err
	}
	u.deletedKeys = u.history.edgesDeletedByIncident()
	return u.history.readBackup(ctx, u.opts.Console, u.deletedKeys)
}

// readUntilJobsEnd reads the history until it has the end of each selected job.
func (u *Undo) readUntilJobsEnd(ctx context.Context) error {
	const firstDelay, maxDelay = 50 * time.Millisecond, time.Second
	for delay := firstDelay; ; delay = min(2*delay, maxDelay) {
		if err := u.history.catchUp(ctx); err != nil {
			return err
		}
		if !slices.ContainsFunc(u.incident.selected, (*job).isRunning) {
			break
		}

		if delay == firstDelay {
			u.opts.Console.Logf("waiting for the selected jobs to finish; see `liana jobs`")
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}

	for _, j := range u.incident.selected {
		u.incident.end = max(u.incident.end, j.end)
	}
	return nil
}

// CheckUseful returns an error if s, the result of Apply, suggests that the wrong incident was selected.
func (u *Undo) CheckUseful(s *Summary) error {
	m := u.incident
	switch {
	case s.Edges+s.Counters+s.Rejected+s.Raced > 0:
		return nil
	case m.conflicts > 0 && m.conflicts == len(m.selected):
		return errors.New("nothing was recovered, because other jobs of the same vertices keep the data deleted; " +
			"the selected jobs now count as undone, so undoing the others would recover the data")
	case len(s.Skipped) == 0:
		return errors.New("nothing was recovered, because the selected mistake deleted no edge or counter; " +
			"if the data was lost at another time, select that time")
	}
	return nil
}

// Preview returns what Apply would send to the cluster. Only the cluster knows which writes it rejects.
func (u *Undo) Preview(ctx context.Context) (Summary, error) { return u.run(ctx, true) }

// Apply undoes the incident. After an error, it is safe to start again with Prepare.
func (u *Undo) Apply(ctx context.Context) (Summary, error) { return u.run(ctx, false) }

func (u *Undo) run(ctx context.Context, preview bool) (Summary, error) {
	m := u.incident
	p := &pass{Undo: u, preview: preview, bar: u.opts.Console.NewProgress("edges")}
	defer p.bar.Clear()
	p.result = Summary{
		Incident: m.String(),
		Start:    cli.FormatTime(m.start),
		End:      cli.FormatTime(m.end),
		Jobs:     m.selectedKeys(),
		Skipped:  map[string]Skipped{},
	}

	recoverData := p.recoverDeleted
	if m.Kind == DroppedType {
		recoverData = p.recoverDropped
	}
	if err := recoverData(ctx); err != nil {
		return Summary{}, err
	}
	return p.result, nil
}
