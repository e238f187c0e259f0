package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// otherColumns describes the columns of a table that a Writer must not change. The names are quoted.
type otherColumns struct {
	// stored omits the generated columns, which are meant to follow the values that they are computed from.
	stored []string
	// automatic holds those with ON UPDATE, which the server sets unless a statement assigns them.
	automatic []string
}

// columnDefinition matches the start of a line that defines a column in the result of SHOW CREATE TABLE.
var columnDefinition = regexp.MustCompile("(?m)^  [`\"]")

// readOtherColumns fails if the account cannot see all columns. The result is valid for as long as q holds a lock
// on the table, which keeps its definition from changing.
func (t *Table) readOtherColumns(ctx context.Context, q querier) (otherColumns, error) {
	const errHidden = "the account must see all columns, so that the sync can keep them from changing; " +
		"it needs GRANT SELECT ON %s"

	definition, err := queryAll(ctx, q, "SHOW CREATE TABLE "+t.qualifiedName())
	if t.db.isDenied(err) {
		return otherColumns{}, fmt.Errorf(errHidden, t.qualifiedName())
	}
	if err != nil {
		return otherColumns{}, err
	}

	// This query silently omits the columns for which the account has no privilege.
	columns, err := queryAll(ctx, q, `SELECT column_name, extra, generation_expression FROM information_schema.columns
		WHERE table_schema = ? AND table_name = ? ORDER BY ordinal_position`, t.schema, t.name)
	if err != nil {
		return otherColumns{}, err
	}
	if len(columns) != len(columnDefinition.FindAllIndex(definition[0][1], -1)) {
		return otherColumns{}, fmt.Errorf(errHidden, t.qualifiedName())
	}

	var other otherColumns
	for _, column := range columns {
		name := t.db.quote(string(column[0]))
		isWritten := slices.ContainsFunc(t.names[1:], func(n string) bool { return strings.EqualFold(n, name) })
		if isWritten || len(column[2]) > 0 {
			continue
		}

		other.stored = append(other.stored, name)
		if strings.Contains(strings.ToLower(string(column[1])), "on update") {
			other.automatic = append(other.automatic, name)
		}
	}
	return other, nil
}

// selfAssignments returns assignments that leave columns as they are.
func selfAssignments(names []string) (assignments []string) {
	for _, name := range names {
		assignments = append(assignments, name+" = "+name)
	}
	return assignments
}

// explainDenial adds the missing grant to err, if err says that the account may not update the table.
func (t *Table) explainDenial(err error, other otherColumns) error {
	if !t.db.isDenied(err) {
		return err
	}

	reason := ""
	if len(other.automatic) > 0 {
		reason = ", because only an assignment keeps a column with ON UPDATE from changing"
	}
	return fmt.Errorf("the account needs GRANT UPDATE (%s) ON %s%s: %w",
		strings.Join(slices.Concat(t.names[1:], other.automatic), ", "), t.qualifiedName(), reason, err)
}

// checksumList returns a select list with the ID, the key and a checksum of each of the other columns.
func (t *Table) checksumList(other otherColumns) string {
	list := slices.Concat(t.names[:1], t.key)
	for _, name := range other.stored {
		list = append(list, "CRC32("+name+")")
	}
	return strings.Join(list, ", ")
}

// checkUnchanged returns an error if the other columns in the rows of some IDs no longer have the checksums in
// before. Only a trigger can cause that. An account sees the triggers only if it may also replace them, and many
// triggers are harmless, so the Writer checks their effect instead.
func (t *Table) checkUnchanged(
	ctx context.Context, tx *sql.Tx, other otherColumns, ids []string, before []record,
) error {
	condition, args, err := t.matchIDs(ids...)
	if err != nil {
		return err
	}
	statement := "SELECT " + t.checksumList(other) + " FROM " + t.qualifiedName() + " WHERE " + condition
	rows, err := t.queryByID(ctx, tx, statement, args...)
	if err != nil {
		return err
	}

	keyEnd := 1 + len(t.key)
	after := map[string]record{}
	for _, row := range rows {
		after[fmt.Sprintf("%q", row[:keyEnd])] = row
	}

	for _, old := range before {
		if !slices.Contains(ids, string(old[0])) {
			continue
		}
		row := after[fmt.Sprintf("%q", old[:keyEnd])]
		if row == nil {
			return errors.New("a trigger changes the key of an updated row, so the update was rolled back")
		}

		for i, name := range other.stored {
			if string(row[keyEnd+i]) != string(old[keyEnd+i]) {
				return t.triggerError("changes the column " + name)
			}
		}
	}
	return nil
}

// triggerError returns the error for an update that a trigger has interfered with.
func (t *Table) triggerError(effect string) error {
	var unchanged []string
	for _, name := range t.names[1:] {
		unchanged = append(unchanged, fmt.Sprintf("NEW.%s <=> OLD.%[1]s", name))
	}
	return fmt.Errorf("a trigger %s, so the update was rolled back; let the trigger ignore updates of the counts, "+
		"as in IF %s THEN ... END IF", effect, strings.Join(unchanged, " AND "))
}
