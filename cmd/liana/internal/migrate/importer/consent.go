package importer

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// An import needs consent only to replace what the cluster had before it. It asks at the first such row, because a
// source may be too large to compare in advance, or may be readable only once. The earlier rows have only added data.

// consent is the state of the question whether an import may replace stored data.
type consent struct {
	// ask is Options.Confirm until the user has agreed, and then nil.
	ask func(ctx context.Context, what string) error
	// emptyTypes holds the edge types that had no edges at the start. Their rows can replace only each other.
	emptyTypes map[string]bool
}

// prepareConsent finds the edge types in which the import could replace edges. If such a type resolves conflicts by
// time, it asks at once, because the server replaces an edge with a newer row and does not report that.
func (r *importer) prepareConsent(ctx context.Context, opts Options) error {
	r.consent = consent{ask: opts.Confirm, emptyTypes: make(map[string]bool)}
	rowsWin := r.overwriteRule(opts.Duplicates) != nil

	for _, def := range r.schema.EdgeTypes() {
		isMapped := slices.ContainsFunc(r.source.Mappings, func(m *datasource.Mapping) bool {
			return m.Type == def.Name
		})
		isImported := isMapped || r.source.ByType
		mayReplace := rowsWin || def.ConflictWindow > 0
		if r.consent.ask == nil || !isImported || !mayReplace {
			continue
		}

		if !mayHaveEdges(ctx, r.target, def.Name) {
			r.consent.emptyTypes[def.Name] = true
		} else if def.ConflictWindow > 0 {
			return r.confirm(ctx, "a newer row replaces a stored "+def.Name+" edge")
		}
	}
	return nil
}

// mayHaveEdges returns false only if an export of the edge type is empty. A failed export must not stop
// the import, because an API key may be allowed to write but not to export.
func mayHaveEdges(ctx context.Context, t datasource.Target, edgeType string) bool {
	errFound := errors.New("found an edge")
	reader := t.ExportReader(cli.Console{Stderr: io.Discard})
	_, err := reader.Edges(ctx, edgeType, export.IncludeHidden, func(*lianav1.Edge) error { return errFound })
	return err != nil
}

// confirm returns an error unless the user lets the import replace stored data. It asks only once.
func (r *importer) confirm(ctx context.Context, what string) error {
	if r.consent.ask == nil {
		return nil
	}

	r.bar.Clear()
	if err := r.consent.ask(ctx, what); err != nil {
		return err
	}
	r.consent.ask = nil
	return nil
}

// withConsent returns a rule that asks before the given one replaces an edge. It returns nil if rule is nil.
func (r *importer) withConsent(rule load.OverwriteRule) load.OverwriteRule {
	if rule == nil {
		return nil
	}

	return func(ctx context.Context, ms []*lianav1.Mutation) ([]bool, error) {
		overwrite, err := rule(ctx, ms)
		if err != nil {
			return nil, err
		}

		for i, m := range ms {
			if overwrite[i] && !r.consent.emptyTypes[m.Type] {
				return overwrite, r.confirm(ctx, "a row would replace the time and attributes of a "+m.Type+" edge")
			}
		}
		return overwrite, nil
	}
}
