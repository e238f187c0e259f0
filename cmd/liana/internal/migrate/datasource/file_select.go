package datasource

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/extsort"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// condition is one --where flag of a file or of Redis keys.
type condition struct {
	value  []byte
	negate bool
}

// parseCondition parses COLUMN=VALUE or COLUMN!=VALUE.
func parseCondition(text string) (column string, c condition, ok bool) {
	column, value, found := strings.Cut(text, "=")
	column, negate := strings.CutSuffix(column, "!")
	return column, condition{[]byte(value), negate}, found && column != ""
}

// satisfies reports whether a value equals none of the negated conditions, and one of the others if there are any.
// NULL equals the empty string.
func satisfies(value []byte, conditions []condition) bool {
	var isWanted, hasWanted bool
	for _, c := range conditions {
		equal := bytes.Equal(value, c.value)
		if c.negate && equal {
			return false
		}
		hasWanted = hasWanted || !c.negate
		isWanted = isWanted || equal
	}
	return isWanted || !hasWanted
}

// addConditions parses --where. It selects the column of each condition after those that have a role.
func (c *fileColumns) addConditions(file *datafile.File, where []string) error {
	for _, text := range where {
		name, cond, ok := parseCondition(text)
		if !ok {
			return cli.Usagef("--where: want COLUMN=VALUE or COLUMN!=VALUE, got %q", text)
		}

		index, err := findColumn(file.Names, name)
		isMissing := index < 0 && file.Format != datafile.JSONLines // Later lines of JSON may have the key.
		if file.Format == datafile.Delimited && !c.selection.Header {
			n, _ := strconv.Atoi(name)
			if n < 1 || n > c.selection.Width {
				return cli.Usagef("--where: the file has no header, so COLUMN must be a number from 1 to %d, got %q",
					c.selection.Width, name)
			}
			index = n - 1
		} else if err != nil || isMissing {
			return cli.Usagef("--where: the file does not have exactly one column %q; its columns are %s",
				name, quoteAll(file.Names))
		} else if index >= 0 {
			name = file.Names[index]
		}
		cond.value = c.withoutSpaces(cond.value)

		column := datafile.Column{Name: name, Index: index}
		if i := slices.Index(c.selection.Columns[c.fromFile():], column); i >= 0 {
			c.conditions[i] = append(c.conditions[i], cond)
		} else {
			c.selection.Columns = append(c.selection.Columns, column)
			c.conditions = append(c.conditions, []condition{cond})
		}
	}
	return nil
}

// withoutSpaces returns a value as --where compares it. Even in quotes, "canceled " is no other status than "canceled".
func (c *fileColumns) withoutSpaces(value []byte) []byte {
	if c.isExport {
		return value
	}
	return bytes.TrimSpace(value)
}

// matches reports whether the fields of a record satisfy --where.
func (c *fileColumns) matches(fields [][]byte) bool {
	for i, conditions := range c.conditions {
		if !satisfies(c.withoutSpaces(fields[c.fromFile()+i]), conditions) {
			return false
		}
	}
	return true
}

// excludesBy reports whether a record fails a condition on a column.
func (c *fileColumns) excludesBy(column datafile.Column, fields [][]byte) bool {
	for i, conditions := range c.conditions {
		at := c.fromFile() + i
		if isSameColumn(c.selection.Columns[at], column) && !satisfies(c.withoutSpaces(fields[at]), conditions) {
			return true
		}
	}
	return false
}

// isSameColumn compares two columns by position. A JSON key that the start of the file lacks has only a name.
func isSameColumn(selected, other datafile.Column) bool {
	if selected.Index < 0 {
		return selected.Name == other.Name
	}
	return selected.Index == other.Index
}

// edgeName identifies an edge or a counter.
type edgeName [4]string

func nameOf(m *lianav1.Mutation, symmetric bool) edgeName {
	if symmetric && m.SrcId > m.DstId {
		return edgeName{m.Type, m.DstId, m.DstType, m.SrcId}
	}
	return edgeName{m.Type, m.SrcId, m.DstType, m.DstId}
}

// occurrence is a valid row of a file.
type occurrence struct {
	number uint64
	// value is the time of an edge or the value of a counter.
	value   int64
	matches bool // the row satisfies --where
}

// scanResult describes the rows that findDuplicates read.
type scanResult struct {
	matching, excluded uint64
	// unreadable is the number of a row that --where excludes, and that names an edge but is otherwise invalid.
	unreadable uint64
}

// findDuplicates reads all rows. For each edge or counter, it calls visit with every row after the
// first, in file order. kept starts as the first row, and visit may change it. The rows are
// sorted on disk by a 128-bit hash, so memory use does not depend on the size of the file.
func findDuplicates(
	ctx context.Context, rows RowReader, visit func(kept *occurrence, next occurrence),
) (out scanResult, err error) {
	sorter := extsort.New("", 16<<20)
	defer sorter.Reset()

	seeds := [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}
	var m lianav1.Mutation
	var data []byte
	for {
		r, err := rows.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err := ctx.Err(); err != nil {
			return out, err
		}
		if err != nil && !IsRowError(err) {
			return out, err
		}

		var flag uint64
		if r.excluded {
			out.excluded++
		} else if r.Fields != nil {
			out.matching++
			flag = 1
		}

		name, value, ok := identify(r, &m)
		if err != nil || !ok {
			if r.excluded && m.DstId != "" {
				out.unreadable = r.Number
			}
			continue
		}

		key := extsort.Key{maphash.Comparable(seeds[0], name), maphash.Comparable(seeds[1], name)}
		data = binary.LittleEndian.AppendUint64(data[:0], uint64(value))
		if err := sorter.Add(extsort.Record{Key: key, Value: r.Number<<1 | flag, Data: data}); err != nil {
			return out, err
		}
	}

	var key extsort.Key
	var kept occurrence
	return out, sorter.Each(func(r *extsort.Record) error {
		next := occurrence{r.Value >> 1, int64(binary.LittleEndian.Uint64(r.Data)), r.Value&1 == 1}
		if r.Key != key {
			key = r.Key
			kept = next
		} else {
			visit(&kept, next)
		}
		return nil
	})
}

// identify returns the name and the occurrence.value of a valid row. It overwrites m.
func identify(r Row, m *lianav1.Mutation) (_ edgeName, value int64, ok bool) {
	if c := r.Counter; c != nil {
		v := c.Ref.GetVertex()
		name := edgeName{v.GetType(), v.GetId(), c.Ref.Metric, c.Ref.Key + string(c.Ref.BinaryKey)}
		if c.Ref.Period != nil { // A metric has no key.
			name[3] = strconv.FormatInt(*c.Ref.Period, 10)
		}
		return name, c.Value, true
	}
	m.Reset()
	if r.Mapping == nil || r.Mapping.Apply(m, r.Fields) != nil {
		return edgeName{}, 0, false
	}
	name := nameOf(m, r.Mapping.def.Symmetric)
	if r.Mapping.def.Labels == graph.ManyLabels { // Each label has its own history.
		name[0] += export.FormatLabels(m.Labels)
	}
	return name, m.Time, true
}

// rowChoice records how the duplicates of a file were resolved.
type rowChoice struct {
	// superseded has a bit for each row number that is not imported.
	superseded []uint64
	count      uint64
	// sums replaces the values of counter rows.
	sums map[uint64]int64
}

func (c *rowChoice) drop(number uint64) {
	for uint64(len(c.superseded)) <= number/64 {
		c.superseded = append(c.superseded, 0)
	}
	c.superseded[number/64] |= 1 << (number % 64)
	c.count++
}

// add moves the value of the row next to the row kept. It returns false if the sum does not fit in 64 bits.
func (c *rowChoice) add(kept *occurrence, next occurrence) bool {
	sum := kept.value + next.value
	if (sum < kept.value) != (next.value < 0) {
		return false
	}

	kept.value = sum
	c.sums[kept.number] = sum
	c.drop(next.number)
	return true
}

func (c *rowChoice) dropped(number uint64) bool {
	return number/64 < uint64(len(c.superseded)) && c.superseded[number/64]&(1<<(number%64)) != 0
}

// independentRows is the remedy for a source that is not a history.
const independentRows = "if no row cancels another, as a share does not cancel a like, use --duplicates first"

// scan runs findDuplicates on the rows of f. It returns an ambiguity if --where matches nothing.
func (f *dataFile) scan(
	ctx context.Context, rows RowReader, newest bool, visit func(*occurrence, occurrence),
) (ambiguities []string, err error) {
	result, err := findDuplicates(ctx, rows, visit)
	switch {
	case err != nil:
		return nil, fmt.Errorf("nothing was written: %w", err)
	case !f.Seekable():
		return nil, nil
	case len(f.where) > 0 && result.matching == 0:
		return []string{fmt.Sprintf(
			"%s matches none of the %s; values are compared exactly, including case",
			quoteAll(f.where), cli.Plural(result.excluded, "row"))}, nil
	case newest && result.unreadable != 0:
		return []string{fmt.Sprintf(
			"%s %d could cancel an earlier row, but its time, type or properties are invalid; %s",
			f.rowNoun(), result.unreadable, independentRows)}, nil
	case result.excluded > 0:
		f.logf("skipping %s that --where excludes", cli.Plural(result.excluded, "row"))
	}

	if len(f.choice.sums) > 0 {
		f.logf("adding %s to earlier rows of the same counters", cli.Plural(f.choice.count, "row"))
	} else if f.choice.count > 0 {
		f.logf("skipping %s that other rows supersede", cli.Plural(f.choice.count, "row"))
	}
	return nil, nil
}

// resolveDuplicates implements Info.resolveDuplicates. The first or last of several rows wins
// when the edges are written, so only --duplicates newest and --where need a scan.
func (f *edgeFile) resolveDuplicates(ctx context.Context, duplicates string) (ambiguities []string, err error) {
	for _, m := range f.byType { // any order: the mappings are independent
		m.duplicates = duplicates
	}

	newest := duplicates == "newest"
	switch {
	case newest && !f.columns.hasTime():
		return nil, cli.Usagef("--duplicates: newest requires a time column in --columns")
	case !f.Seekable() && newest:
		return nil, cli.Usagef("--duplicates: standard input can be read only once, so save it to a file")
	case !f.Seekable() && duplicates == "" && len(f.where) > 0:
		return []string{
			"an excluded row may cancel another; to have that checked, save standard input to a file; " +
				independentRows,
		}, nil
	case !newest && len(f.where) == 0:
		return nil, nil
	}

	f.opts.Newest = newest
	var conflict string
	ambiguities, err = f.scan(ctx, f.newRows(f.sampleRecords(true)), newest, func(kept *occurrence, next occurrence) {
		switch {
		case newest:
			if next.value >= kept.value {
				*kept, next = next, *kept
			}
			if next.matches {
				f.choice.drop(next.number)
			}
		case duplicates == "" && kept.matches != next.matches && conflict == "":
			conflict = fmt.Sprintf("%ss %d and %d are the same edge, but only one is selected",
				f.rowNoun(), kept.number, next.number)
		}
	})
	if conflict == "" {
		return ambiguities, err
	}

	return append(ambiguities, conflict+"; "+independentRows+"; if a later row cancels an earlier one, "+
		"as an unlike cancels a like, use --duplicates newest, which needs a time column; that flag compares only "+
		"the IDs, so if a column holds a kind of vertex, such as article or comment, also give it the role dst_type "+
		"and add its value to --to, as in --to note=article"), err
}

// resolveDuplicates implements Info.resolveDuplicates. It sees only the start of standard input.
func (f *counterFile) resolveDuplicates(ctx context.Context, duplicates string) (ambiguities []string, err error) {
	if !f.Seekable() && duplicates != "" {
		if duplicates == "last" { // The rows are written in order.
			return nil, nil
		}
		return nil, cli.Usagef("--duplicates: standard input can be read only once, so save it to a file")
	}

	f.opts.Duplicates = duplicates
	f.choice.sums = make(map[uint64]int64)
	f.hasSums = duplicates == "sum" || f.writesTotals()
	var ambiguity string
	ambiguities, err = f.scan(ctx, f.newRows(f.sampleRecords(true)), false, func(kept *occurrence, next occurrence) {
		switch {
		case !next.matches || ambiguity != "":
		case !kept.matches:
			*kept = next
		case duplicates == "":
			ambiguity = fmt.Sprintf("%ss %d and %d set the same counter; use --duplicates sum if the rows add up, "+
				"or --duplicates first or last if one of them has the value", f.rowNoun(), kept.number, next.number)
		case duplicates == "first":
			f.choice.drop(next.number)
		case duplicates == "last":
			f.choice.drop(kept.number)
			*kept = next
		case !f.choice.add(kept, next):
			ambiguity = f.overflowAmbiguity(next)
		}
	})

	if ambiguity != "" {
		ambiguities = append(ambiguities, ambiguity)
	}
	if err != nil || len(ambiguities) > 0 || !f.writesTotals() {
		return ambiguities, err
	}
	return f.sumDays(ctx)
}

func (f *counterFile) overflowAmbiguity(row occurrence) string {
	return fmt.Sprintf("the sum of the counter in %s %d does not fit in 64 bits", f.rowNoun(), row.number)
}
