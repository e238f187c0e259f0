package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// repeatWindow is the time within which a job can be a repetition of the previous one.
	repeatWindow = int64(time.Hour / time.Microsecond)
	// maxNamed limits the vertices that a message names.
	maxNamed = 5
)

// An incident is the set of accidental deletions that a Target selects in a history.
type incident struct {
	*Target
	// start is 0 if the history has no such incident.
	start, end int64
	jobs       *jobSet
	// base is the backup from which the lost data is read. It can be newer than that of jobs.
	base *base

	selected  []*job        // for DeletedVertex and ClearedList, in order
	conflicts int           // the number of selected jobs that have a conflicting job
	ambiguous [][2]*job     // two jobs of a vertex of which the target may mean either or both
	schema    *graph.Schema // for DroppedType, the first schema without the type
	// earlier is the start of an earlier drop that has not been undone, and droppedAgain that of the last later drop
	// of the same names. Each is 0 if there is none.
	earlier, droppedAgain int64
}

// findIncident searches the history, from the newest backup to older ones, so that it reads no more than it must.
func findIncident(ctx context.Context, opts *Options, t *Target) (*incident, error) {
	latest := cmp.Or(t.After, t.Until)
	first := slices.IndexFunc(opts.Backups, func(b *backup.Manifest) bool { return b.Time() <= latest })
	if first < 0 {
		return nil, t.noBackupError(opts.Backups[len(opts.Backups)-1])
	}

	s := search{opts: opts, target: t}
	for _, b := range opts.Backups[first:] {
		err := s.extend(ctx, b)
		if err != nil && (s.found == nil || ctx.Err() != nil || damagedBackup(err) != "") {
			return nil, err
		}
		if err != nil {
			if !errors.Is(err, errGap) {
				opts.Console.Logf("warning: cannot search before backup %s: %v", s.found.jobs.base.Name, err)
			}
			break
		}
		if s.found.isComplete() {
			break
		}
	}
	return s.found, s.chooseBase()
}

func (t *Target) noBackupError(oldest *backup.Manifest) error {
	remedy := "undo cannot reach a mistake before it"
	if t.After != 0 {
		remedy = "set --after to that time if the mistake was later"
	}
	return fmt.Errorf("cannot look for the %s, because the oldest backup is from %s; %s%s",
		t, cli.FormatTime(oldest.Time()), remedy, restoreNote(oldest))
}

// restoreNote returns the end of an error message that explains why the backups from before a restore do not help.
func restoreNote(m *backup.Manifest) string {
	if m.RestoredFrom == "" {
		return ""
	}
	return "; this cluster was restored from a backup of cluster " + m.RestoredFrom +
		", and undo cannot reach a mistake from before the restore (see `liana restore --to-time`)"
}

// A search holds the events since the oldest backup that it has opened.
type search struct {
	opts   *Options
	target *Target
	bases  []*base          // newest first
	events []restore.Change // the changes that concern jobs, schemas and the ledger
	found  *incident
}

// extend adds the events between an older backup and the previous one, and selects the incident again.
func (s *search) extend(ctx context.Context, manifest *backup.Manifest) error {
	b, err := openBase(ctx, s.opts.Repo, manifest)
	if err != nil {
		return err
	}

	m := &incident{Target: s.target, jobs: newJobSet(b)}
	if m.Kind != DeletedEdges {
		if err := s.readEvents(ctx, b); err != nil {
			return err
		}
	}
	for i := range s.events {
		if err := m.jobs.apply(ctx, &s.events[i]); err != nil {
			return err
		}
	}

	switch m.Kind {
	case DeletedEdges:
		m.start = m.After + 1
		m.end = m.Until
	case DroppedType:
		m.selectDrop(s.events)
	default:
		m.selectJobs()
	}

	s.bases = append(s.bases, b)
	s.found = m
	return nil
}

func (s *search) readEvents(ctx context.Context, b *base) error {
	var newer *base
	until := int64(forever)
	if len(s.bases) > 0 {
		newer = s.bases[len(s.bases)-1]
		until = newer.Time()
	}

	var events []restore.Change
	lastJob := map[graph.Vertex]int64{} // commit times
	err := newLogReader(s.opts, b).read(ctx, until, func(c *restore.Change) error {
		switch {
		case c.Kind == restore.SchemaChanged:
		case newer != nil && !newer.has(c):
			return nil
		case c.Kind == restore.JobChanged:
			lastJob[c.Job.Vertex] = c.CommitTime
		case c.Kind == restore.MetricChanged && lastJob[c.Counter.Vertex] == c.CommitTime:
		case !c.IsReceiptOf(ledgerKey):
			return nil
		}
		events = append(events, *c)
		return nil
	})
	if err != nil {
		return err
	}

	s.events = append(events, s.events...)
	return nil
}

// isComplete reports whether an older backup could not change the result.
func (i *incident) isComplete() bool {
	since := i.jobs.base.Time()
	if i.After != 0 {
		return i.start == 0 || since < i.neededFrom()
	}
	if i.Kind == DroppedType {
		return since < i.start
	}
	return len(i.missing()) == 0 && since < min(i.neededFrom(), i.start-repeatWindow)
}

// neededFrom returns the time that the base should precede.
func (i *incident) neededFrom() int64 {
	if len(i.selected) == 0 {
		return i.start
	}
	return i.jobs.earliestRelated(i.start)
}

// chooseBase sets the base of the incident, or fails if the search has not found all of it.
func (s *search) chooseBase() error {
	m := s.found
	oldest := m.jobs.base
	if m.start == 0 || m.start <= oldest.Time() {
		return m.notFoundError()
	}

	from := m.neededFrom()
	if i := slices.IndexFunc(s.bases, func(b *base) bool { return b.Time() < from }); i >= 0 {
		m.base = s.bases[i]
		return nil
	}

	m.base = oldest
	s.opts.Console.Logf("warning: the history does not reach back to the job of %s that was undone earlier, "+
		"so the edges that its undo skipped stay deleted", cli.FormatTime(from))
	return nil
}

func (i *incident) notFoundError() error {
	check := "the name and the period"
	if i.Kind == ClearedList {
		check = "the names, --in and the period"
	}
	if keys := i.keysInPeriod(); len(i.Keys) > 0 && len(keys) > 0 {
		check = "--by-key, because the jobs were started by " + describeKeys(keys)
	}

	note := restoreNote(i.jobs.base.Manifest)
	if i.Kind == DroppedType && strings.Contains(i.Type, ".") {
		note += "; undo cannot recover periods that a change of a metric has discarded " +
			"(see `liana restore --to-time`)"
	}

	until := "now"
	if i.Until != forever {
		until = cli.FormatTime(i.Until)
	}
	return fmt.Errorf("found no %s in the recoverable range from %s to %s; check %s; "+
		"undo cannot reach a mistake before a gap in the archive (see `liana backup list`)%s",
		i, cli.FormatTime(max(i.After, i.jobs.base.Time())), until, check, note)
}

func (i *incident) selectJobs() {
	for _, all := range i.jobs.byVertex { // any order: sorted below
		jobs := slices.DeleteFunc(slices.Clone(all), func(j *job) bool {
			return !i.matchesExceptKey(j) || !i.matchesKey(j.Caller)
		})
		if i.After == 0 && len(jobs) > 0 {
			jobs = i.lastWithRepetitions(jobs)
		}
		i.selected = append(i.selected, jobs...)
	}

	slices.SortFunc(i.selected, func(a, b *job) int {
		return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(a.name, b.name))
	})
	for _, j := range i.selected {
		j.selected = true
		i.start = cmp.Or(i.start, j.start)
	}
}

// lastWithRepetitions returns the last of a vertex's jobs. If that only repeated earlier ones, it returns those too.
func (i *incident) lastWithRepetitions(jobs []*job) []*job {
	first := len(jobs) - 1
	for ; first > 0 && !i.jobs.isUndone(jobs[first-1]); first-- {
		previous := jobs[first-1]
		next := jobs[first]
		soon := next.start-previous.end <= repeatWindow
		if soon && next.empty && next.Caller == previous.Caller {
			continue
		}

		// A repetition can also find a few new edges, and a real erasure can precede the incident.
		if (soon || next.empty) && i.jobs.ledger[next.name] == 0 {
			i.ambiguous = append(i.ambiguous, [2]*job{previous, next})
		}
		break
	}
	return jobs[first:]
}

// missing returns the named vertices that have no selected job.
func (i *incident) missing() (names []string) {
	for v, named := range i.vertices { // any order: sorted below
		if !slices.ContainsFunc(i.jobs.byVertex[v], isSelected) {
			names = append(names, cli.FormatVertex(named))
		}
	}
	slices.Sort(names)
	return names
}

// keysInPeriod counts the jobs of each API key that the target would match without its keys.
func (i *incident) keysInPeriod() map[string]int {
	keys := map[string]int{}
	for _, jobs := range i.jobs.byVertex { // any order: computes sums
		for _, j := range jobs {
			if i.matchesExceptKey(j) {
				keys[j.Caller]++
			}
		}
	}
	return keys
}

// selectedKeys counts the selected jobs of each API key.
func (i *incident) selectedKeys() map[string]int {
	keys := map[string]int{}
	for _, j := range i.selected {
		keys[j.Caller]++
	}
	return keys
}

func describeKeys(keys map[string]int) string {
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		parts = append(parts, fmt.Sprintf("%s with %s", cli.Escape(key), cli.Plural(keys[key], "job")))
	}
	return strings.Join(parts, ", ")
}

// checkSelection fails if the selected jobs may not be the ones that the user means.
func (u *Undo) checkSelection(ctx context.Context) error {
	m := u.incident
	keys := m.selectedKeys()
	if len(m.Keys) == 0 && len(keys) > 1 {
		return fmt.Errorf("the selected jobs were started by several API keys: %s; "+
			"name each key whose jobs were mistakes with --by-key", describeKeys(keys))
	}
	for _, key := range m.Keys {
		if !slices.ContainsFunc(m.selected, func(j *job) bool { return isKey(j.Caller, key) }) {
			return fmt.Errorf("--by-key: %q started none of the selected jobs; the jobs were started by %s",
				key, describeKeys(m.keysInPeriod()))
		}
	}

	if missing := m.missing(); len(missing) > 0 {
		message := fmt.Sprintf("found no such job for %d of the vertices, such as %s",
			len(missing), strings.Join(missing[:min(len(missing), maxNamed)], ", "))
		if m.After == 0 {
			return errors.New(message + "; remove them, or add --after to undo the jobs that the others had since then")
		}
		u.opts.Console.Logf("warning: %s", message)
	}

	if len(m.ambiguous) > 0 {
		pair := slices.MinFunc(m.ambiguous, func(a, b [2]*job) int { return cmp.Compare(a[0].start, b[0].start) })
		first := "to undo both"
		if pair[0].Caller != pair[1].Caller { // One of the jobs is probably a real erasure.
			first = "and name each key whose job was a mistake with --by-key"
		}

		return fmt.Errorf("%s had one such job at %s by %s, and another at %s by %s; "+
			"add --after %s %s, or --after %s to undo only the second",
			cli.FormatVertex(m.vertices[pair[0].Vertex]),
			cli.FormatTime(pair[0].start), cli.Escape(pair[0].Caller),
			cli.FormatTime(pair[1].start), cli.Escape(pair[1].Caller),
			cli.FormatTime(pair[0].start-1), first, cli.FormatTime(pair[1].start-1))
	}

	return u.checkStringIDs(ctx)
}

// checkStringIDs verifies the internal IDs that Target.resolve has chosen.
func (u *Undo) checkStringIDs(ctx context.Context) error {
	names, err := u.nameVertices(ctx, slices.Collect(maps.Keys(u.incident.vertices)))
	if err != nil {
		return err
	}
	for v, named := range u.incident.vertices { // any order: each is an error
		if id := names[v].Id; id != "" && id != named.Id {
			return fmt.Errorf("the IDs %q and %q have the same hash, and the job belongs to the former", id, named.Id)
		}
	}
	return nil
}

// conflictingJob returns a job of j's vertex that has not been undone, and that deleted the vertex again after j,
// or left nothing for j to delete. It returns nil if there is none.
func (i *incident) conflictingJob(j *job) *job {
	for _, other := range i.jobs.byVertex[j.Vertex] {
		later := other.startPosition > j.startPosition
		switch {
		case i.jobs.isUndone(other):
		case later && !other.Clearing:
			return other
		case j.empty && !later && !other.empty && i.matchesKind(other):
			return other
		}
	}
	return nil
}

// reportConflicts warns if the data of a selected job will stay deleted, because another job has deleted it too.
func (u *Undo) reportConflicts(ctx context.Context) error {
	var conflicts []*job
	for _, j := range u.incident.selected {
		if other := u.incident.conflictingJob(j); other != nil {
			conflicts = append(conflicts, other)
		}
	}
	u.incident.conflicts = len(conflicts)
	if len(conflicts) == 0 {
		return nil
	}

	var vertices []graph.Vertex
	examples := conflicts[:min(len(conflicts), maxNamed)]
	for _, j := range examples {
		vertices = append(vertices, j.Vertex)
	}
	names, err := u.nameVertices(ctx, vertices)
	if err != nil {
		return err
	}

	var parts []string
	for _, j := range examples {
		parts = append(parts, describeJob(j, names[j.Vertex]))
	}
	u.opts.Console.Logf("warning: the data of %s stays deleted because of other jobs of the same vertices, "+
		"such as %s; if those were mistakes too, undo them as well",
		cli.Plural(len(conflicts), "selected job"), strings.Join(parts, ", "))
	return nil
}

func describeJob(j *job, vertex *lianav1.Vertex) string {
	kind := "deletion"
	if j.Clearing {
		kind = "clear"
	}
	return fmt.Sprintf("the %s of %s at %s by %s",
		kind, cli.FormatVertex(vertex), cli.FormatTime(j.start), cli.Escape(j.Caller))
}
