package datasource

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/lianadb/liana/server/shellword"
)

// A spreadsheet does some harm that no single value shows: it adds a row of totals, and it rounds long numbers. This
// file therefore judges whole columns.

// ForCheck returns a view of a file that can be read before the import. Its reader ends with an error instead of
// io.EOF if a spreadsheet has changed a column. For a stream, it reads only the start. ForCheck returns nil for a
// source that is not a file.
func ForCheck(source Source) Source {
	if source.Info().checkedRows == nil {
		return nil
	}
	return checkedSource{source}
}

type checkedSource struct{ Source }

func (s checkedSource) Rows(context.Context, json.RawMessage, int) (RowReader, error) {
	return s.Info().checkedRows(), nil
}

// checkedRows implements Info.checkedRows. newRows converts the records to edges or counters.
func (f *dataFile) checkedRows(newRows func(fileRecords) RowReader) RowReader {
	rows := newRows(f.selectedRecords())
	if f.allowDamaged {
		return rows
	}

	c := &columnCheck{RowReader: rows, file: f, value: slices.Index(f.columns.roles[:f.columns.fromFile()], "value")}
	for i, role := range f.columns.roles[:f.columns.fromFile()] {
		if slices.Contains([]string{"src", "dst", "vertex", "vertex_id", "key"}, role) {
			c.ids = append(c.ids, &idColumn{field: i})
		}
	}
	return c
}

// columnCheck passes rows on, and judges their columns at the end.
type columnCheck struct {
	RowReader
	file *dataFile
	ids  []*idColumn
	// value is the index of a counter's value in Row.Fields, or -1.
	value int

	first, last outerRow
	// subtotal describes the first counter that has the name of a total.
	subtotal error
	// sum adds up the values, and may wrap around. nonzero counts those that are not 0.
	sum, nonzero int64
}

// outerRow is the first or the last row, where a spreadsheet puts its totals.
type outerRow struct {
	number uint64
	value  int64
	// ids has one element for each of columnCheck.ids.
	ids [][]byte
}

func (c *columnCheck) Next(ctx context.Context) (Row, error) {
	row, err := c.RowReader.Next(ctx)
	if errors.Is(err, io.EOF) {
		if damage := c.judge(); damage != nil {
			return row, damage
		}
	} else if row.Fields != nil && !row.isSumOfDays {
		c.add(row)
	}
	return row, err
}

func (c *columnCheck) add(row Row) {
	var value int64
	if row.Counter != nil && c.value >= 0 {
		value = row.Counter.Value
	} else if c.value >= 0 { // The ID of a row of totals may be invalid.
		value, _ = parseCounterValue(string(row.Fields[c.value]))
	}
	c.sum += value
	if value != 0 {
		c.nonzero++
	}

	outer := &c.last
	if c.first.number == 0 {
		outer = &c.first
	}
	if outer.ids == nil {
		outer.ids = make([][]byte, len(c.ids))
	}
	outer.number, outer.value = row.Number, value
	for i, column := range c.ids {
		id := row.Fields[column.field]
		outer.ids[i] = append(outer.ids[i][:0], id...)
		column.add(id)

		// Subtotals may be anywhere. Among edges, such a name is more likely a login.
		if c.value >= 0 && c.subtotal == nil && isTotalsName(id) {
			c.subtotal = c.file.errRowOfTotals(row.Number, column.field, id)
		}
	}
}

// totalsWords lists what spreadsheets and reports call the rows that sum up others.
var totalsWords = []string{
	"total", "totals", "subtotal", "sum", "average",
	"summe", "gesamt", "gesamtsumme", "zwischensumme", "insgesamt", "ergebnis", "gesamtergebnis", "mittelwert",
	"合计", "总计", "小计", "总和", "汇总", "平均值", "合計", "總計", "総計", "小計",
}

// isTotalsName reports whether an ID ends with one of totalsWords, as "Grand Total" and "Blog Total" do.
func isTotalsName(id []byte) bool {
	word := bytes.TrimRight(id[bytes.LastIndexByte(id, ' ')+1:], ":：")
	return slices.ContainsFunc(totalsWords, func(other string) bool {
		return len(other) == len(word) && strings.EqualFold(other, string(word))
	})
}

// judge returns an error if the rows show the marks of a spreadsheet.
func (c *columnCheck) judge() error {
	if c.subtotal != nil {
		return c.subtotal
	}

	for _, row := range []outerRow{c.first, c.last} {
		isSum := c.nonzero > 2 && row.value > 0 && row.value == c.sum-row.value
		for i, id := range row.ids {
			// Small values often add up by chance, but the name of a total has no digits.
			isOnlyID := len(row.ids) == 1 || len(id) > 0
			isNamedSum := isSum && isOnlyID && !bytes.ContainsFunc(id, unicode.IsDigit)
			if isNamedSum || isTotalsName(id) {
				return c.file.errRowOfTotals(row.number, c.ids[i].field, id)
			}
		}
	}

	for _, column := range c.ids {
		if column.isRounded() {
			return fmt.Errorf("most long IDs in column %.200q end in zeros, as %s does, so a spreadsheet has kept "+
				"only %d digits of them; export the column from the original data as text, or use --allow-damaged "+
				"if the IDs are right", c.file.columnName(column.field), column.examples[0], spreadsheetDigits)
		}
	}
	return nil
}

// errRowOfTotals describes a row that is a total, whose ID is at the given index of Row.Fields.
func (f *dataFile) errRowOfTotals(number uint64, field int, id []byte) error {
	return fmt.Errorf("%s %d, with the ID %.80q, looks like a row of totals; exclude it with --where %s, "+
		"or use --allow-damaged if it is data",
		f.rowNoun(), number, id, shellword.Quote(f.columnName(field)+"!="+string(id)))
}

// columnName returns the name by which --where knows the column that has the given index in Row.Fields.
func (f *dataFile) columnName(field int) string {
	switch column := f.columns.selection.Columns[field]; {
	case column.Name != "":
		return column.Name
	case f.columns.selection.Header && column.Index < len(f.Names):
		return f.Names[column.Index]
	default:
		return strconv.Itoa(column.Index + 1)
	}
}

const (
	// spreadsheetDigits is the number of digits that Excel keeps. It replaces the others with zeros.
	spreadsheetDigits = 15
	// minRoundedDigits is the number of such zeros that make a coincidence unlikely, summed over distinct IDs.
	minRoundedDigits = 4
)

// idColumn describes the IDs of a column that have more digits than a spreadsheet keeps.
type idColumn struct {
	field int // index in Row.Fields
	// exact counts the rows in which such an ID has another digit than 0 at its end, and rounded the others.
	exact, rounded int
	// examples holds the first distinct IDs that may have been rounded, and zeros counts the digits that they lack.
	examples []string
	zeros    int
}

func (c *idColumn) add(field []byte) {
	if len(field) <= spreadsheetDigits {
		return
	}

	id := string(field)
	switch significant := len(strings.TrimRight(id, "0")); {
	case strings.Trim(id, "0123456789") != "":
	case significant > spreadsheetDigits:
		c.exact++
	case significant < spreadsheetDigits-2: // A person has chosen a round number.
	default:
		c.rounded++
		if c.zeros < minRoundedDigits && !slices.Contains(c.examples, id) {
			c.examples = append(c.examples, id)
			c.zeros += len(id) - spreadsheetDigits
		}
	}
}

// isRounded allows for some exact IDs, because a spreadsheet keeps the cells that are formatted as text.
func (c *idColumn) isRounded() bool { return c.rounded > c.exact && c.zeros >= minRoundedDigits }
