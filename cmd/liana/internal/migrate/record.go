package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// An absent table is not an empty one. The cluster therefore records the tables of each edge type and destination
// type before a command writes their edges, and later commands refuse a source that lacks one of them. A Redis key
// pattern counts as a table.
//
// Tables are matched by name, because the address of a server differs between machines, between a primary and its
// replica, and after a failover. A name that is recorded for several servers must be found on as many.

// ErrMissingTables means that a source lacks tables from which edges have been imported.
var ErrMissingTables = errors.New("the source is incomplete")

// maxListedTables is the number of missing tables that an error lists.
const maxListedTables = 20

// variant is an edge type, restricted to one of its destination types.
type variant struct{ edgeType, dstType string }

// tableRecord compares the recorded tables of a variant with those of a source.
type tableRecord struct {
	variant
	recorded int
	// added holds the tables that only the source has. The recorded tables that it lacks are in moved if it has
	// enough tables of that name on other servers, and in missing otherwise.
	added, moved, missing []graph.SourceTable
}

func compareTables(v variant, recorded []*lianav1.SourceTable, current []graph.SourceTable) tableRecord {
	surplus := make(map[string]int)
	unrecorded := make(map[graph.SourceTable]bool)
	for _, t := range current {
		if !unrecorded[t] {
			unrecorded[t] = true
			surplus[t.Name]++
		}
	}
	for _, t := range recorded {
		surplus[t.GetName()]--
	}

	r := tableRecord{variant: v, recorded: len(recorded)}
	for _, message := range recorded {
		t := graph.SourceTable{Server: message.GetServer(), Name: message.GetName()}
		switch {
		case unrecorded[t]:
			delete(unrecorded, t)
		case surplus[t.Name] < 0:
			r.missing = append(r.missing, t)
		default:
			r.moved = append(r.moved, t)
		}
	}
	r.added = slices.Collect(maps.Keys(unrecorded))
	return r
}

// refusal returns an error that wraps ErrMissingTables. otherRemedy is appended to the advice.
func (r *tableRecord) refusal(missing []graph.SourceTable, otherRemedy string) error {
	var list strings.Builder
	for _, t := range missing[:min(len(missing), maxListedTables)] {
		fmt.Fprintf(&list, "\n  %s at %s", cli.Escape(t.Name), cli.Escape(t.Server))
	}
	if len(missing) > maxListedTables {
		list.WriteString("\n  and more; see `liana import sources`")
	}

	return fmt.Errorf("%w: it lacks %d of the %d tables or key patterns from which %s edges to a %s were "+
		"imported:%s\nselect all of them together, and check the URLs and the permissions of the account%s\n"+
		"if a table was retired on purpose, and a repair may delete the edges that no other table has, run this "+
		"for it:\n  liana import retire %[4]s %[8]s --server %[9]s",
		ErrMissingTables, len(missing), r.recorded, r.edgeType, r.dstType, list.String(), otherRemedy,
		shellQuote(missing[0].Name), shellQuote(missing[0].Server))
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// tableRecords has one element for each variant of a source.
type tableRecords []tableRecord

// readRecords compares the tables of a source with the cluster's record. The result is empty for a file.
func (t Target) readRecords(ctx context.Context, source Source) (records tableRecords, _ error) {
	info := source.info()
	if info.tables == nil {
		return nil, nil
	}

	var variants []variant
	current := make(map[variant][]graph.SourceTable)
	for _, m := range info.mappings {
		for _, to := range m.vertices.to {
			v := variant{m.Type, to.name}
			if !slices.Contains(variants, v) {
				variants = append(variants, v)
			}
			current[v] = append(current[v], info.tables(m)...)
		}
	}

	resp, err := t.Admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return nil, err
	}
	recorded := make(map[variant][]*lianav1.SourceTable)
	for _, s := range resp.GetSources() {
		recorded[variant{s.GetType(), s.GetDstType()}] = s.GetTables()
	}

	for _, v := range variants {
		records = append(records, compareTables(v, recorded[v], current[v]))
	}
	return records, nil
}

// requireAllTables returns an error that wraps ErrMissingTables if the source lacks a recorded table.
func (t Target) requireAllTables(ctx context.Context, source Source) (tableRecords, error) {
	records, err := t.readRecords(ctx, source)
	if err != nil {
		return nil, err
	}
	for _, r := range records {
		if len(r.missing) > 0 {
			return nil, r.refusal(r.missing, "")
		}
	}
	return records, nil
}

// recordAllTables is like requireAllTables, but also records the tables of the source.
func (t Target) recordAllTables(ctx context.Context, source Source, console cli.Console) error {
	records, err := t.requireAllTables(ctx, source)
	if err != nil {
		return err
	}
	return records.save(ctx, t, console)
}

// requireSelectedTables is the check of an import. An import deletes nothing, so it may add the edges of further
// tables, and needs only the recorded tables that its flags select. If partial is true, it needs none, and a table
// on another server is an additional one.
func (t Target) requireSelectedTables(ctx context.Context, source Source, partial bool) (tableRecords, error) {
	records, err := t.readRecords(ctx, source)
	if err != nil {
		return nil, err
	}

	selects := source.info().selectsTable
	for i := range records {
		r := &records[i]
		if partial {
			r.moved = nil
			continue
		}

		selected := slices.DeleteFunc(slices.Clone(r.missing), func(t graph.SourceTable) bool {
			return !selects(t.Name)
		})
		if len(selected) > 0 {
			return nil, r.refusal(selected, "; to import only some servers, add --partial")
		}
	}
	return records, nil
}

// save makes the cluster record the new tables and addresses.
func (records tableRecords) save(ctx context.Context, target Target, console cli.Console) error {
	for _, r := range records {
		if len(r.missing) > 0 {
			console.Logf("%s edges to a %s also come from tables that this command does not read, such as %s at %s",
				r.edgeType, r.dstType, cli.Escape(r.missing[0].Name), cli.Escape(r.missing[0].Server))
		}
		if len(r.moved) > 0 {
			console.Logf("warning: %s was last read from %s; assuming that its server has a new address\n"+
				"if these are different shards, give both URLs, or import each with --partial",
				cli.Escape(r.moved[0].Name), cli.Escape(r.moved[0].Server))
		}
		if len(r.added) == 0 {
			continue
		}

		err := EditSource(ctx, target.Admin, &lianav1.EditSourceRequest{
			Type:    r.edgeType,
			DstType: r.dstType,
			Add:     encodeTables(r.added),
			Remove:  encodeTables(r.moved),
		})
		if err != nil {
			return cli.Annotate(err, "recording the tables of the source")
		}
	}
	return nil
}

// EditSource sets req.IfVersion and makes the call. It tries again if the schema has changed in between, as it
// does when several imports start together.
func EditSource(ctx context.Context, admin lianav1.AdminClient, req *lianav1.EditSourceRequest) error {
	policy := cli.RetryPolicy{
		Timeout:   30 * time.Second,
		Retryable: func(err error) bool { return cli.ErrorInfo(err).GetMetadata()["field"] == "if_version" },
	}
	return policy.Do(ctx, func() error {
		schema, err := admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
		if err != nil {
			return err
		}

		req.IfVersion = schema.GetVersion()
		_, err = admin.EditSource(ctx, req)
		return err
	})
}

func encodeTables(tables []graph.SourceTable) (list []*lianav1.SourceTable) {
	for _, t := range tables {
		list = append(list, &lianav1.SourceTable{Server: t.Server, Name: t.Name})
	}
	return list
}
