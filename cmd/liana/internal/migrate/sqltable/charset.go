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

// encodable returns the filters whose values exist in the encoding of a database of PostgreSQL. That server has no
// conversion that tolerates a missing character, so it must be asked about each value.
func (t *Table) encodable(ctx context.Context, filters ...Filter) (kept []Filter, _ error) {
	if !t.db.convertsText {
		return filters, nil
	}

	const untranslatableCharacter = "22P05"
	for _, filter := range filters {
		var text string
		for column, value := range filter { // any order: only the characters matter
			if t.types[column] != "BYTEA" {
				text += strings.ReplaceAll(value, "\x00", "")
			}
		}

		if !isASCII(text) {
			_, err := t.db.query(ctx, "SELECT $1::text", text)
			if serverErr, ok := errors.AsType[*pgconn.PgError](err); ok && serverErr.Code == untranslatableCharacter {
				continue
			}
			if err != nil {
				return nil, err
			}
		}
		kept = append(kept, filter)
	}
	return kept, nil
}
