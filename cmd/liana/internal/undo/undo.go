// Package undo adds data that was deleted by mistake back to a live cluster, without undoing what
// users have done since.
//
// [Target.Find] finds the mistake in the change archive. The caller rolls a backup forward to just before
// it, and passes the result to [Prepare]. The later history of the affected edges comes from the archive
// and from the change logs of the live cluster. Without a complete history, no edge is written.
//
// A delete records only whether a job or a client made it. The first delete of the right kind in the
// mistake's period counts as the mistake's, and every other change as a user's. An edge is added if its
// last change is the mistake's delete. A drop and the delete of a hidden edge leave no change, so such an
// edge is added if it has no changes. The last version in the history takes precedence over the backup,
// which recovers edges that were written while a job ran. An edge stays deleted if another job would
// have deleted it, such as the erasure of its other vertex.
//
// The undo's own adds are changes too, and its increments have receipts, so repeating it has no effect.
//
// A user can change an edge after the undo has read the history. Each add therefore carries the position
// up to which the history was read, and its shard rejects it if the edge has changed since. The undo then
// reads on and decides again. It never deletes an edge, so it can be interrupted at any time.
//
// A type that resolves conflicts by time remembers the mistake's deletes, which defeat an add with
// the original time. Such an edge gets the time just after the mistake instead. It then wins against
// the mistake and loses against every later write, even a delete that found no edge.
package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Options configure an undo.
type Options struct {
	Admin    lianav1.AdminClient
	Graph    lianav1.GraphClient
	Counters lianav1.CountersClient
	Changes  lianav1.ChangesClient
	Console  cli.Console
	// Archive passes the rows of the live cluster's change archive to visit, starting before the mistake.
	// It returns the commit time up to which they are complete.
	Archive func(visit func(rows [][]byte) error) (end int64, err error)
	// IgnoreOtherJobs also recovers what another deletion or clear would have deleted.
	IgnoreOtherJobs bool
	// Examples limits Skipped.Examples.
	Examples int
}

// Summary is the result of an undo or of its preview.
type Summary struct {
	SchemaChanges []string `json:"schema_changes,omitempty"`
	Edges         uint64   `json:"edges"`
	Counters      uint64   `json:"counters"`
	// Skipped holds the lost edges and counters that must stay as they are, by reason.
	Skipped  map[string]Skipped `json:"skipped,omitempty"`
	Rejected uint64             `json:"rejected"`
	// Retimed and Unhidden count the edges that are sent with a new time, and those that were hidden.
	Retimed  uint64 `json:"retimed"`
	Unhidden uint64 `json:"unhidden"`
}

// Skipped describes the edges or counters that were skipped for one reason.
type Skipped struct {
	Count    uint64   `json:"count"`
	Examples []string `json:"examples,omitempty"`
}

// An Undo undoes one mistake. It is not safe for concurrent use.
type Undo struct {
	Options
	source
	history   *history
	otherJobs map[string][]job // by cli.FormatVertex
}

// Prepare reads the history since a mistake, and changes nothing. data must be the result of m.Replay.
func Prepare(ctx context.Context, m *Mistake, data *archive.Archive, opts Options) (*Undo, error) {
	u := &Undo{Options: opts, source: source{mistake: m, data: data}, otherJobs: map[string][]job{}}
	encoded, _, err := data.Schema()
	if err != nil {
		return nil, err
	}
	if u.old, err = graph.DecodeSchema(encoded); err != nil {
		return nil, err
	}

	if err := u.loadHistory(ctx); err != nil {
		return nil, err
	}

	for _, j := range m.otherJobs {
		v, err := u.vertex(j.Job.Vertex)
		if err != nil {
			return nil, err
		}
		name := cli.FormatVertex(v)
		u.otherJobs[name] = append(u.otherJobs[name], j)
	}
	if opts.IgnoreOtherJobs {
		clear(u.otherJobs)
	}
	return u, u.checkVertex()
}

// loadHistory reads the live schema, and the history of the affected edges.
func (u *Undo) loadHistory(ctx context.Context) (err error) {
	if u.live, err = cli.FetchSchema(ctx, u.Admin); err != nil {
		return err
	}
	u.history = &history{Options: &u.Options, mistake: u.mistake, schema: u.live}

	var types []string
	switch u.mistake.Kind {
	case ClearedList, DeletedEdges:
		types = []string{u.mistake.Type}
	case DroppedType:
		for _, def := range u.edgeTypes() {
			name := u.edgeTypeName(def)
			if _, ok := u.live.EdgeType(name); ok && !slices.Contains(types, name) {
				types = append(types, name)
			}
		}
		if types == nil {
			return nil // Nobody can have written them.
		}
	}
	return u.history.load(ctx, types)
}

// Preview returns what Apply would send to the cluster. Only the cluster knows which writes it rejects, and
// which counters have already been recovered.
func (u *Undo) Preview(ctx context.Context) (Summary, error) { return u.run(ctx, true) }

// Apply undoes the mistake. After an error, it is safe to start again with Prepare.
func (u *Undo) Apply(ctx context.Context) (Summary, error) { return u.run(ctx, false) }

func (u *Undo) run(ctx context.Context, preview bool) (Summary, error) {
	p := &pass{Undo: u, preview: preview, seen: map[string]bool{}, bar: u.Console.NewProgress("edges")}
	defer p.bar.Clear()
	p.result.Skipped = map[string]Skipped{}
	for _, step := range []func(context.Context) error{p.recoverSchema, p.recoverEdges, p.recoverCounters} {
		if err := step(ctx); err != nil {
			return p.result, err
		}
	}
	return p.result, nil
}

func (p *pass) recoverSchema(ctx context.Context) error {
	if p.mistake.Kind != DroppedType {
		return nil
	}
	text, err := p.schemaWithDropped()
	if err != nil {
		return err
	}

	req := &lianav1.PutSchemaRequest{Yaml: text, DryRun: p.preview, IfVersion: p.live.Version}
	resp, err := p.Admin.PutSchema(ctx, req)
	if err != nil {
		return fmt.Errorf("cannot declare the dropped types again; add them with `liana schema put` first: %w", err)
	}
	p.result.SchemaChanges = resp.Changes
	if resp.Pending {
		return errors.New("the types are declared again, but a shard has not confirmed that")
	}
	if p.preview {
		return nil
	}

	if err := p.recoverCutovers(ctx); err != nil {
		return fmt.Errorf("the types are declared again, but do not refuse their old database yet: %w", err)
	}
	if !resp.Changed {
		return nil
	}
	return p.loadHistory(ctx)
}

// recoverCutovers repeats the cutovers of the dropped types, or an old follower could delete the recovered edges.
func (p *pass) recoverCutovers(ctx context.Context) error {
	live, err := p.Admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}

	for _, def := range p.edgeTypes() {
		name := p.edgeTypeName(def)
		dstType := p.vertexTypeName(def.To)
		old, _ := p.old.Cutover(def.ID)
		isCutOver := slices.ContainsFunc(live.Cutovers, func(c *lianav1.Cutover) bool {
			return c.Complete && c.Type == name && c.DstType == dstType
		})
		if !old.Switched() || isCutOver {
			continue
		}

		steps := []lianav1.CutoverStep{lianav1.CutoverStep_CUTOVER_BEGIN, lianav1.CutoverStep_CUTOVER_COMPLETE}
		for _, step := range steps {
			req := &lianav1.SetCutoverRequest{
				Targets: []*lianav1.CutoverTarget{{Type: name, DstTypes: []string{dstType}}},
				Step:    step,
				Attempt: old.Attempt,
			}
			if _, err := p.Admin.SetCutover(ctx, req); err != nil {
				return err
			}
		}
	}
	return nil
}
