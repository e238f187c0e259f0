package datasource

import (
	"fmt"
	"slices"
	"strings"
)

// A column that has no role may still say which rows count, as a cancel flag or a deletion time does. Only the user
// knows what a column means, so each one must have a role, be used in a condition, or be ignored by name.

const (
	// shownValues is the number of distinct values of a column that an error shows.
	shownValues = 5
	// shownColumns is the number of columns that an error shows.
	shownColumns = 100
)

// unmappedColumn holds sample values of a column that has no role and that the user has not ignored.
type unmappedColumn struct {
	name string
	// inWhere is true if a condition refers to the column, and filters if it also excluded a row of the sample.
	inWhere, filters bool
	// values holds the first distinct values, formatted for a message. It has one more than an error shows.
	values []string
}

// add records the value of one row. A nil value is NULL.
func (c *unmappedColumn) add(value []byte) {
	if len(c.values) > shownValues {
		return
	}

	text := "NULL"
	if value != nil {
		text = fmt.Sprintf("%.40q", value)
	}
	if !slices.Contains(c.values, text) {
		c.values = append(c.values, text)
	}
}

// isFiltered reports whether a condition accounts for the column. One that accepts several values and excludes none
// may be mistaken, as cancel!=true is for the values 0 and 1.
func (c *unmappedColumn) isFiltered() bool { return c.inWhere && (c.filters || len(c.values) < 2) }

func (c *unmappedColumn) String() string {
	text := fmt.Sprintf("column %.200q: %s", c.name, strings.Join(c.values[:min(len(c.values), shownValues)], ", "))
	if len(c.values) > shownValues {
		text += ", ..."
	}
	if c.inWhere {
		text += " (the condition excludes none of the sampled rows)"
	}
	return text
}

// unmappedAmbiguities returns one ambiguity that lists the columns for which no condition accounts, or nil.
func unmappedAmbiguities(columns []*unmappedColumn, s optionSyntax) []string {
	columns = slices.DeleteFunc(columns, (*unmappedColumn).isFiltered)
	if len(columns) == 0 {
		return nil
	}

	reason := "these columns are neither mapped nor ignored:"
	for _, c := range columns[:min(len(columns), shownColumns)] {
		reason += "\n  " + c.String()
	}
	if len(columns) > shownColumns {
		reason += fmt.Sprintf("\n  and %d more", len(columns)-shownColumns)
	}
	return []string{reason + "\n" + s.unmappedAdvice()}
}

// unmappedAdvice says how to account for a column. It is the same for all data.
func (s optionSyntax) unmappedAdvice() string {
	return fmt.Sprintf("give each column a role in %s, select rows by it with %s, or name it in %s; "+
		"a status or a kind may need a filter or a label, because every row is imported if it is ignored",
		s.mention("columns"), s.mention("where"), s.mention("ignore-columns"))
}
