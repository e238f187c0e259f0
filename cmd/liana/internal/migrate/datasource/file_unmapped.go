package datasource

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
)

// fileSampleRows is the number of rows at the start of a file that supply JSON keys and sample values.
const fileSampleRows = 1_000_000

// columnAmbiguities implements Info.ambiguities. It checks the header and the columns that have no role.
func (f *dataFile) columnAmbiguities(ctx context.Context) ([]string, error) {
	c := f.columns
	if c.mayBeHeader { // The names of the columns depend on it.
		return []string{fmt.Sprintf("the first row, %s, could be a header or data; add --header or --header=false",
			quoteAll(f.Names))}, nil
	}

	isReadAsExport := c.isExport && !c.explicit
	if f.Empty || isReadAsExport {
		return nil, nil
	}

	names, err := f.columnNames(ctx)
	if err != nil {
		return nil, err
	}

	selection := c.selection
	selection.CheckNewKey = nil
	first := len(selection.Columns)
	var unmapped []*unmappedColumn
	for i, name := range names {
		column := datafile.Column{Name: name, Index: i, Unchecked: true}
		isColumn := func(selected datafile.Column) bool { return isSameColumn(selected, column) }
		if slices.ContainsFunc(selection.Columns[:c.fromFile()], isColumn) || f.isCovered(name) {
			continue
		}

		inWhere := slices.ContainsFunc(selection.Columns[c.fromFile():first], isColumn)
		unmapped = append(unmapped, &unmappedColumn{name: name, inWhere: inWhere})
		selection.Columns = append(slices.Clip(selection.Columns), column)
	}
	if len(unmapped) == 0 {
		return nil, nil
	}

	err = f.eachSampleRow(ctx, selection, func(fields [][]byte) {
		for i, column := range unmapped {
			column.add(fields[first+i])
			if column.inWhere && c.excludesBy(selection.Columns[first+i], fields) {
				column.filters = true
			}
		}
	})

	// A column without a name and without values is only space, as after a delimiter at the end of each line.
	var remaining []*unmappedColumn
	for i, column := range unmapped {
		index := selection.Columns[first+i].Index
		hasName := selection.Header && index < len(f.Names) && f.Names[index] != ""
		isUnnamed := f.Format == datafile.Delimited && !hasName
		hasValue := slices.ContainsFunc(column.values, func(value string) bool { return value != `""` })
		if isUnnamed && !column.inWhere && !hasValue {
			c.selection.Blank = append(c.selection.Blank, index)
		} else {
			remaining = append(remaining, column)
		}
	}
	return unmappedAmbiguities(remaining, asFlags), err
}

// columnNames returns the name of each column. A column of delimited text that has no name is known by its number.
// For JSON Lines, the names include the keys that only later lines of the sample have.
func (f *dataFile) columnNames(ctx context.Context) ([]string, error) {
	selection := f.columns.selection
	names := slices.Clone(f.Names)
	if f.Format == datafile.Delimited {
		names = make([]string, selection.Width)
		if selection.Header {
			copy(names, f.Names)
		}
		for i, name := range names {
			if name == "" {
				names[i] = strconv.Itoa(i + 1)
			}
		}
	}
	if selection.CheckNewKey == nil {
		return names, nil
	}

	selection.CheckNewKey = func(name string) error {
		if len(names) < len(f.Names)+shownColumns && f.checkNewKey(name) != nil && !slices.Contains(names, name) {
			names = append(names, name)
		}
		return nil
	}
	err := f.eachSampleRow(ctx, selection, func([][]byte) {})
	return names, err
}

// eachSampleRow calls visit with the fields of the first valid rows, including those that --where excludes.
func (f *dataFile) eachSampleRow(ctx context.Context, selection datafile.Selection, visit func([][]byte)) error {
	reader, err := f.Sample(selection)
	if err != nil {
		return err
	}

	var record datafile.Record
	for n := 0; n < fileSampleRows && ctx.Err() == nil; n++ {
		if err := reader.Next(&record); err == nil {
			visit(record.Fields)
		} else if !IsRowError(err) {
			break // The check of the whole file reports a read error.
		}
	}
	return ctx.Err()
}

// isCovered reports whether a column is ignored, is inside a value that is ignored or has a role, or is a JSON object
// whose keys are columns of their own.
func (f *dataFile) isCovered(name string) bool {
	if f.read.ignores(name) {
		return true
	}
	if f.Format == datafile.Delimited {
		return false
	}

	parents := slices.Clone(f.read.IgnoreColumns)
	for _, column := range f.columns.selection.Columns[:f.columns.fromFile()] {
		parents = append(parents, column.Name)
	}
	isObject := f.Format == datafile.JSONLines && isParent(name, f.Names)
	return isObject || slices.ContainsFunc(parents, func(parent string) bool { return isNested(name, parent) })
}

// isNested reports whether a JSON key is inside the object that has the key parent.
func isNested(name, parent string) bool { return strings.HasPrefix(name, parent+".") }

// isParent reports whether any of names, which must be sorted, is nested in a JSON key.
func isParent(key string, names []string) bool {
	i, _ := slices.BinarySearch(names, key+".")
	return i < len(names) && isNested(names[i], key)
}

// checkNewKey rejects a record with a JSON key that the start of the file lacks, unless the flags name it.
// Writers often omit a key such as "deleted" while it is false.
func (f *dataFile) checkNewKey(name string) error {
	isSelected := slices.ContainsFunc(f.columns.selection.Columns, func(column datafile.Column) bool {
		return column.Name == name || isNested(column.Name, name)
	})
	if isSelected || f.isCovered(name) {
		return nil
	}
	return rejectf("the key %.200q is neither mapped nor ignored; %s", name, asFlags.unmappedAdvice())
}
