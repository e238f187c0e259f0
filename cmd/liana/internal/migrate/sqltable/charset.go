package sqltable

import (
	"context"
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
)

// An ID may have a character that a column cannot hold, such as an emoji in latin1. No row has that ID, but both
// servers would reject a query for it, together with all other IDs in that query.

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}

// inCharset returns an expression that converts a text to the character set of a column of MySQL. A character that
// the set lacks becomes a question mark, so an exact comparison must also use dialect.bytewise.
func (t *Table) inCharset(column int, text string) string {
	collation := t.collations[column]
	if t.db.dialect != (mysqlDialect{}) || collation == "" {
		return text
	}

	charset, _, _ := strings.Cut(collation, "_")
	return "CONVERT(" + text + " USING " + t.db.quote(charset) + ") COLLATE " + t.db.quote(collation)
}

// bindValues appends values to args, and returns the expressions that can be compared with a column.
func (t *Table) bindValues(column int, values, args []any) (expressions []string, _ []any) {
	for _, value := range values {
		args = append(args, value)
		expression := t.db.placeholder(len(args))
		if text, ok := value.(string); ok && !isASCII(text) {
			expression = t.inCharset(column, expression)
		}
		expressions = append(expressions, expression)
	}
	return expressions, args
}

// holdable returns the filters that PostgreSQL accepts. That server has no conversion that tolerates a missing
// character or an unknown member of an enum, so it is asked about each doubtful value.
func (t *Table) holdable(ctx context.Context, filters ...Filter) (kept []Filter, _ error) {
	if t.db.dialect == (mysqlDialect{}) {
		return filters, nil
	}

	for _, filter := range filters {
		holds := true
		for column, value := range filter { // any order: every column must hold its value
			ok, err := t.accepts(ctx, column, value)
			if err != nil {
				return nil, err
			}
			holds = holds && ok
		}
		if holds {
			kept = append(kept, filter)
		}
	}
	return kept, nil
}

// accepts reports whether PostgreSQL can compare a column with a value.
func (t *Table) accepts(ctx context.Context, column int, value string) (bool, error) {
	switch t.types[column] {
	case "INT2", "INT4", "INT8", "NUMERIC", "FLOAT4", "FLOAT8", "UUID", "BYTEA": // lookupArgument checks these.
		return true, nil
	}
	holdsText := t.collations[column] != ""
	if holdsText && (!t.db.convertsText || isASCII(value)) {
		return true, nil
	}

	_, err := t.db.query(ctx, "SELECT 1 FROM "+t.qualifiedName()+" WHERE "+t.names[column]+" = $1 LIMIT 0", value)
	const dataException = "22"
	if serverErr, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(serverErr.Code, dataException) {
		return false, nil
	}
	return err == nil, err
}
