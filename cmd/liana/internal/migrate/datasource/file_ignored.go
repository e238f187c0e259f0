package datasource

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
)

// fileSampleRows is the number of rows at the start of a file whose ignored columns are sampled.
const fileSampleRows = 1_000_000

// columnAmbiguities returns the ambiguities about the header and the ignored columns, and starts to watch those
// columns. needsLabel is true if the edge type has labels, but the import provides none.
func (f *dataFile) columnAmbiguities(ctx context.Context, needsLabel bool) (ambiguities []Ambiguity, err error) {
	c := f.columns
	if c.mayBeHeader {
		ambiguities = append(ambiguities, headerAmbiguity(f.File))
	}

	columns, summaries := f.ignoredColumns()
	newKeys, err := f.sampleIgnored(ctx, columns, summaries)
	if err != nil {
		return nil, err
	}

	times, labels := c.missingRoles(columns, summaries)
	if len(times.Remedies) > 0 && c.inferred && slices.Contains(c.roles, "src") && !c.hasTime() {
		ambiguities = append(ambiguities, times)
	}

	selectors := selectorAmbiguities(summaries, "several conditions can select several values of a column", f.logf)
	if len(selectors) > 0 && needsLabel {
		selectors[0].offerLabels(summaries, asFlags, func(i int) Setting { return c.withColumn("label", columns[i]) })
	} else if len(labels.Remedies) > 0 && needsLabel && c.inferred {
		ambiguities = append(ambiguities, labels)
	}
	ambiguities = append(ambiguities, selectors...)

	if len(newKeys) > 0 {
		ambiguities = append(ambiguities, newKeyAmbiguity(newKeys))
	}

	for i, summary := range summaries {
		if summary.needsWatching() {
			c.selection.Columns = append(c.selection.Columns, columns[i])
			f.watched = append(f.watched, summary)
		}
	}
	return ambiguities, nil
}

// ignoredColumns returns the columns that have no role, and an empty summary for each. A column of
// delimited text that has no name is known by its number.
func (f *dataFile) ignoredColumns() (columns []datafile.Column, summaries []*ignoredColumn) {
	c := f.columns
	if c.isExport && !c.explicit {
		return nil, nil
	}

	withRole := c.selection.Columns[:len(c.roles)]
	inWhere := c.selection.Columns[len(c.roles):]
	for i, name := range f.Names[:min(len(f.Names), c.selection.Width)] {
		isUnnamed := f.Format == datafile.Delimited && (!c.selection.Header || name == "")
		if isUnnamed {
			name = strconv.Itoa(i + 1)
		}

		isColumn := func(column datafile.Column) bool { return column.Index == i }
		isParent := slices.ContainsFunc(f.Names, func(other string) bool { return isNested(other, name) })
		isPart := slices.ContainsFunc(withRole, func(other datafile.Column) bool { return isNested(name, other.Name) })
		if slices.ContainsFunc(withRole, isColumn) {
			continue
		}
		if f.Format == datafile.JSONLines && (isParent || isPart) {
			continue
		}

		columns = append(columns, datafile.Column{Name: name, Index: i, Unchecked: true})
		summaries = append(summaries, &ignoredColumn{
			name:      name,
			condition: func(value []byte) string { return name + "=" + string(value) },
			mayBeKey:  i == 0 || f.Format == datafile.JSONLines, // JSON keys have no order.
			confirmed: f.read.ignores(name),
			inWhere:   slices.ContainsFunc(inWhere, isColumn),
		})
	}
	return columns, summaries
}

// isNested reports whether a JSON key is inside the object that has the key parent.
func isNested(name, parent string) bool { return strings.HasPrefix(name, parent+".") }

// sampleIgnored adds the first rows to the summaries of the columns. It includes those that --where excludes, so
// that a condition on one column does not change the ambiguities about the others. It returns the JSON keys that
// checkNewKey would reject in these rows.
func (f *dataFile) sampleIgnored(
	ctx context.Context, columns []datafile.Column, summaries []*ignoredColumn,
) (newKeys []string, err error) {
	c := f.columns
	selection := c.selection
	needsRows := slices.ContainsFunc(summaries, func(s *ignoredColumn) bool { return !s.confirmed })
	if !needsRows && selection.CheckNewKey == nil {
		return nil, nil
	}

	first := len(selection.Columns)
	selection.Columns = slices.Concat(selection.Columns, columns)
	selection.Header = selection.Header || c.mayBeHeader
	rejected := make(map[string]bool)
	if selection.CheckNewKey != nil {
		selection.CheckNewKey = func(name string) error {
			if len(rejected) < maxQuoted && f.checkNewKey(name) != nil {
				rejected[name] = true
			}
			return nil
		}
	}

	reader, err := f.Sample(selection)
	if err != nil {
		return nil, err
	}

	var record datafile.Record
	for n := 0; n < fileSampleRows && ctx.Err() == nil; n++ {
		err := reader.Next(&record)
		if IsRowError(err) {
			continue
		}
		if err != nil {
			break // The import reports a read error after it has written the earlier rows.
		}

		for i, summary := range summaries {
			summary.add(record.Fields[first+i])
			if summary.inWhere && c.excludesBy(columns[i].Index, record.Fields) {
				summary.filters = true
			}
		}
	}
	return slices.Sorted(maps.Keys(rejected)), ctx.Err()
}

// checkNewKey rejects a record with a JSON key that the start of the file lacks, unless the flags name it.
// Writers often omit a key such as "deleted" while it is false.
func (f *dataFile) checkNewKey(name string) error {
	isSelected := slices.ContainsFunc(f.columns.selection.Columns, func(column datafile.Column) bool {
		return column.Name == name || isNested(name, column.Name) || isNested(column.Name, name)
	})
	isConfirmed := slices.ContainsFunc(f.read.IgnoreColumns, func(parent string) bool { return isNested(name, parent) })
	if isSelected || isConfirmed || f.read.ignores(name) {
		return nil
	}
	return rejectf("the key %q does not occur at the start of the file, and may decide which rows count; %s",
		name, selectorRemedy)
}

// newKeyAmbiguity returns the ambiguity about JSON keys that the start of the file lacks.
func newKeyAmbiguity(keys []string) Ambiguity {
	absent := Remedy{If: "only the lines without these keys count"}
	for _, key := range keys {
		absent.Settings = append(absent.Settings, Setting{"where", key + "="})
	}
	return Ambiguity{
		Reason:   fmt.Sprintf("only some lines have the keys %s, which may decide which rows count", quoteAll(keys)),
		Remedies: []Remedy{absent, remedy("these keys do not matter", "ignore-columns", strings.Join(keys, ","))},
	}
}

// missingRoles returns the ambiguities that arise if an ignored column may hold the time or the label. An
// ambiguity has no remedies if no column could.
func (c *fileColumns) missingRoles(columns []datafile.Column, summaries []*ignoredColumn) (times, labels Ambiguity) {
	ambiguityAbout := func(reason string, roleOf func(*ignoredColumn) string) Ambiguity {
		ambiguity := Ambiguity{Reason: reason}
		var candidates []*ignoredColumn
		for i, summary := range summaries {
			if role := roleOf(summary); role != "" && !summary.confirmed && !summary.inWhere {
				candidates = append(candidates, summary)
				ambiguity.Remedies = append(ambiguity.Remedies, c.roleRemedy(role, columns[i]))
			}
		}
		if len(candidates) > 0 {
			ambiguity.Remedies = append(ambiguity.Remedies,
				Remedy{If: "that is intended", Settings: []Setting{confirm(candidates)}, Unlikely: true})
		}
		return ambiguity
	}

	times = ambiguityAbout("every edge would get the current time", (*ignoredColumn).timeRole)
	labels = ambiguityAbout("the edge type has labels, but no edge would get one", func(column *ignoredColumn) string {
		if column.timeRole() != "" || column.numbersRows() {
			return ""
		}
		return "label"
	})
	return times, labels
}

func (c *fileColumns) roleRemedy(role string, column datafile.Column) Remedy {
	return Remedy{
		If:       fmt.Sprintf("column %q is %s", column.Name, role),
		Settings: []Setting{c.withColumn(role, column)},
	}
}

// checkWatched returns an error if a record shows that an ignored column may select rows.
func (f *dataFile) checkWatched(record *datafile.Record) error {
	values := record.Fields[len(record.Fields)-len(f.watched):]
	for i, column := range f.watched {
		if err := column.check(values[i], selectorRemedy); err != nil {
			return fmt.Errorf("stopped at %s %d, because %w", f.rowNoun(), record.Number, err)
		}
	}
	return nil
}
