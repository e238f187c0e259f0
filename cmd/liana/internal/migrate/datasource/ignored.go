package datasource

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// A column that has no role may still say which rows count, as a cancel flag or a deletion time does.
// Such columns have arbitrary names, so only their values are judged. This happens twice:
//
//  1. Before anything is written, a bounded sample of the source is added to each ignoredColumn. A
//     column whose values look like those of a selector is an ambiguity.
//  2. A column that had only one value in the sample is watched: it is read with every later row, and
//     the command stops at the first row that makes it look like a selector. This finds a rare value
//     without another pass over the source, and a value that first appears during a comparison.

const (
	// maxStates is the largest number of distinct values that counts as few.
	maxStates = 32
	// maxUniqueStates is the largest number of values that can be states although none of them repeats.
	maxUniqueStates = 4
	// shownValues is the number of values of a column that an ambiguity shows.
	shownValues = 5
	// maxConditions is the number of conditions that an ambiguity offers.
	maxConditions = 7
	// maxValueBytes is the length of the prefix by which values are compared.
	maxValueBytes = 256
)

// ignoredColumn summarizes the values of a column that has no role.
type ignoredColumn struct {
	name string
	// condition returns the --where that selects a value.
	condition func(value []byte) string
	// mayBeKey is true if the column is in the place where a source usually numbers its rows.
	mayBeKey bool
	// confirmed is true if the column cannot matter, because it is the key or is listed in --ignore-columns.
	confirmed bool
	// inWhere is true if --where refers to the column, and filters if that also excluded a row of the
	// sample. A condition that excludes nothing may be mistaken, as cancel!=true is for the values 0 and 1.
	inWhere, filters bool

	rows int
	// values holds the first maxStates distinct values, and some later markers. index has the same elements.
	values []*valueCount
	index  map[string]*valueCount
	// others counts the rows whose values are not in values.
	others int
	// err is the result of check once it has failed.
	err error
}

// valueCount is a value of a column, which is nil for NULL, and the number of rows that have it.
type valueCount struct {
	value []byte
	rows  int
}

// nullKey stands for NULL in ignoredColumn.index. It is longer than any value there.
var nullKey = make([]byte, maxValueBytes+1)

func indexKey(value []byte) []byte {
	if value == nil {
		return nullKey
	}
	return value[:min(len(value), maxValueBytes)]
}

// add records the value of one row. It reports whether the value has become an element of c.values.
func (c *ignoredColumn) add(value []byte) bool {
	c.rows++
	if known := c.index[string(indexKey(value))]; known != nil {
		known.rows++
		return false
	}

	hasRoom := len(c.values) < maxStates
	if !hasRoom && len(c.values) < 2*maxStates {
		hasRoom = isMarker(value)
	}
	if !hasRoom {
		c.others++
		return false
	}

	if c.index == nil {
		c.index = make(map[string]*valueCount)
	}
	count := &valueCount{bytes.Clone(value[:min(len(value), maxValueBytes)]), 1}
	c.index[string(indexKey(value))] = count
	c.values = append(c.values, count)
	return true
}

// isMarker reports whether a value usually means "not set", as NULL, 0 and the dates 1970-01-01 and
// 9999-12-31 do.
func isMarker(value []byte) bool {
	if isMissingTime(value) || string(value) == "-1" {
		return true
	}
	if len(value) < len(time.DateOnly) || value[4] != '-' || value[7] != '-' {
		return false
	}
	year, err := strconv.Atoi(string(value[:4]))
	return err == nil && (year <= 1970 || year > time.Now().Year()+1)
}

// timeRoleOf returns the role that reads a value as a plausible time, or "" if there is none.
func timeRoleOf(value []byte) string {
	if !isNumber(strings.TrimPrefix(string(value), "-")) {
		if _, err := (&timeParser{unit: timeUnits["time"], zone: time.UTC}).parse(value); err != nil {
			return ""
		}
		return "time"
	}

	earliest := time.Date(2002, 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro() // A code such as 1000000001 is earlier.
	for _, role := range []string{"time_s", "time_ms", "time_us"} {
		micros, err := parseEpoch(value, timeUnits[role])
		if err == nil && micros >= earliest && micros <= time.Now().Add(maxFutureTime).UnixMicro() {
			return role
		}
	}
	return ""
}

func isTime(value []byte) bool { return timeRoleOf(value) != "" }

func isAddress(value []byte) bool {
	address, _, _ := strings.Cut(string(value), "/") // PostgreSQL appends the length of the prefix.
	_, err := netip.ParseAddr(address)
	return err == nil
}

// isCode reports whether a value is a short number or a word, as opposed to an identifier.
func isCode(value []byte) bool { return len(value) <= 4 || !bytes.ContainsAny(value, "0123456789") }

func allValues(values []*valueCount, test func([]byte) bool) bool {
	return !slices.ContainsFunc(values, func(v *valueCount) bool { return !test(v.value) })
}

func (c *ignoredColumn) repeats() bool { return c.rows > len(c.values)+c.others }

// numbersRows reports whether the column looks like a row number. Two rows with 0 and 1 look like a flag.
func (c *ignoredColumn) numbersRows() bool {
	isFlag := c.rows == 2 && c.index["0"] != nil
	isNumeric := func(value []byte) bool { return isNumber(string(value)) }
	return c.mayBeKey && !isFlag && !c.repeats() && allValues(c.values, isNumeric)
}

// selectsRows reports whether the values suggest that the column says which rows count.
func (c *ignoredColumn) selectsRows() bool {
	if c.confirmed || c.filters || len(c.values) < 2 || c.numbersRows() {
		return false
	}

	unmarked := slices.DeleteFunc(slices.Clone(c.values), func(v *valueCount) bool { return isMarker(v.value) })
	commonest := c.byFrequency()[0]
	dominates := 2*commonest.rows > c.rows
	switch {
	case len(unmarked) > 0 && allValues(unmarked, isAddress):
		return false
	case len(unmarked) < len(c.values): // Some rows are marked, as by a deletion time or by 0 or the row's ID.
		return true
	case allValues(c.values, isTime): // A default such as 2000-01-01, in a year of its own, stands for "never".
		year, _, startsYear := bytes.Cut(commonest.value, []byte("-01-01"))
		isOtherYear := func(value []byte) bool { return !bytes.HasPrefix(value, year) }
		return dominates && startsYear && allValues(c.byFrequency()[1:], isOtherYear)
	case c.others > 0:
		return dominates
	case c.repeats(): // There are few states, as in a flag, a status or a type.
		return true
	}
	return len(c.values) <= maxUniqueStates && allValues(c.values, isCode)
}

// timeRole returns the role that would read the column as the time of each row, or "".
func (c *ignoredColumn) timeRole() string {
	isSet := func(value []byte) bool { return !isMarker(value) && isTime(value) }
	if len(c.values) == 0 || !allValues(c.values, isSet) {
		return ""
	}
	return timeRoleOf(c.values[0].value)
}

func (c *ignoredColumn) byFrequency() []*valueCount {
	values := slices.Clone(c.values)
	slices.SortStableFunc(values, func(a, b *valueCount) int { return cmp.Compare(b.rows, a.rows) })
	return values
}

// shown returns the values that an ambiguity shows, starting with the most frequent.
func (c *ignoredColumn) shown() []*valueCount {
	values := c.byFrequency()
	if len(values) <= shownValues {
		return values
	}

	// A rare marker must not be hidden behind arbitrary values.
	if i := slices.IndexFunc(values, func(v *valueCount) bool { return isMarker(v.value) }); i >= shownValues {
		values[shownValues-1] = values[i]
	}
	return values[:shownValues]
}

// describe lists the most frequent values as conditions.
func (c *ignoredColumn) describe() string {
	var parts []string
	rest := c.rows
	for _, v := range c.shown() {
		parts = append(parts, fmt.Sprintf("%s (%s)", printable(c.condition(v.value)), cli.Plural(v.rows, "row")))
		rest -= v.rows
	}
	if rest > 0 {
		parts = append(parts, fmt.Sprintf("other values (%s)", cli.Plural(rest, "row")))
	}
	return strings.Join(parts, ", ")
}

// printable quotes text only if it has characters that a terminal would not show.
func printable(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) || r == '\ufffd' }) {
		return strconv.Quote(text)
	}
	return text
}

// needsWatching reports whether the sample left it open whether the column selects rows.
func (c *ignoredColumn) needsWatching() bool { return !c.confirmed && !c.inWhere && len(c.values) < 2 }

// selectorRemedy is the advice for a column of a file that seems to select rows only after the command has started.
const selectorRemedy = "select the rows that count with --where, or give the column a role in --columns; " +
	"only if a column does not matter, confirm that with --ignore-columns NAME"

// check is like add for a watched column. It returns an error if the column now seems to select rows. It does
// not count a known value, because lookups read the same row repeatedly.
func (c *ignoredColumn) check(value []byte, remedy string) error {
	if c.err != nil || c.index[string(indexKey(value))] != nil {
		return c.err
	}
	if c.add(value) && c.selectsRows() {
		c.err = fmt.Errorf("the ignored column %q may decide which rows count: earlier rows had %s, "+
			"but this one has %s; %s",
			c.name, printable(c.condition(c.values[0].value)), printable(c.condition(value)), remedy)
	}
	return c.err
}

// selectorAmbiguities prints the names of the ignored columns, and returns one ambiguity about all that may select
// rows. hint, if not empty, is the last line of its reason.
func selectorAmbiguities(columns []*ignoredColumn, hint string, logf func(string, ...any)) []Ambiguity {
	var names []string
	var selectors []*ignoredColumn
	reason := "the values of ignored columns suggest that some rows do not count:"
	for _, c := range columns {
		if !c.inWhere {
			names = append(names, strconv.Quote(c.name))
		}
		if !c.selectsRows() {
			continue
		}

		selectors = append(selectors, c)
		reason += fmt.Sprintf("\n  column %q: %s", c.name, c.describe())
		if c.inWhere {
			reason += "; the condition excludes none of these rows"
		}
	}

	if len(names) > 0 {
		logf("ignoring %s: %s", cli.Plural(len(names), "column"), strings.Join(names, ", "))
	}
	if len(selectors) == 0 {
		return nil
	}
	if hint != "" {
		reason += "\n  " + hint
	}
	return []Ambiguity{{reason, selectorRemedies(selectors)}}
}

// selectorRemedies returns the remedies that each select one value of one column. The remedy that confirms all
// columns is last, because it would import any rows that do not count.
func selectorRemedies(selectors []*ignoredColumn) (remedies []Remedy) {
	// A column with few values is the likeliest to select rows.
	sorted := slices.Clone(selectors)
	slices.SortStableFunc(sorted, func(a, b *ignoredColumn) int { return cmp.Compare(len(a.values), len(b.values)) })

	for _, c := range sorted {
		others := slices.DeleteFunc(slices.Clone(selectors), func(other *ignoredColumn) bool { return other == c })
		for _, v := range c.shown() {
			condition := c.condition(v.value)
			isState := c.others == 0 && !isTime(v.value)
			isDefault := isMarker(v.value) || 2*v.rows > c.rows
			if !isState && !isDefault {
				continue
			}
			if printable(condition) != condition || len(remedies) == maxConditions {
				continue
			}

			r := remedy("exactly the rows with "+condition+" count", "where", condition)
			if len(others) > 0 {
				r.If += ", whatever the other columns say"
				r.Settings = append(r.Settings, confirm(others))
			}
			remedies = append(remedies, r)
		}
	}
	return append(remedies, Remedy{If: "every row counts", Settings: []Setting{confirm(selectors)}})
}

// confirm returns the setting that declares that columns do not matter.
func confirm(columns []*ignoredColumn) Setting {
	var names []string
	for _, c := range columns {
		names = append(names, c.name)
	}
	return Setting{"ignore-columns", strings.Join(names, ",")}
}
