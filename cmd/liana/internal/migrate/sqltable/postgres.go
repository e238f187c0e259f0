package sqltable

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

type postgresDialect struct{}

func openPostgres(address *url.URL, password string) (*sql.DB, error) {
	config, err := pgx.ParseConfig(address.String())
	if err != nil {
		return nil, err
	}
	if password != "" {
		config.Password = password
	}
	if config.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		// Lookups are large statements that rarely repeat, so the server should not keep their plans.
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}
	config.RuntimeParams["client_encoding"] = "UTF8" // The default is the encoding of the database.
	return stdlib.OpenDB(*config), nil
}

// postgresSettings returns the statements that prepare a transaction. zone may be nil.
func postgresSettings(zone *time.Location) string {
	settings := "SET LOCAL row_security = off" // A query then fails if a policy would hide some rows from it.
	if zone != nil {
		settings += "; SET LOCAL TimeZone = " + pgx.Identifier{postgresZone(zone.String())}.Sanitize()
	}
	return settings
}

// postgresZone returns the value of the setting TimeZone for a name or an offset such as +08:00. PostgreSQL reads
// an offset with a colon as POSIX does, where a positive one is west of Greenwich.
func postgresZone(zone string) string {
	if offset, ok := strings.CutPrefix(zone, "+"); ok {
		return "UTC-" + offset
	}
	if offset, ok := strings.CutPrefix(zone, "-"); ok {
		return "UTC+" + offset
	}
	return zone
}

func (postgresDialect) quote(name string) string { return pgx.Identifier{name}.Sanitize() }

func (postgresDialect) currentSchema() string { return "current_schema()" }

func (postgresDialect) locationQuery() string {
	return `SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database()),
			n.nspname, c.relkind = 'f', c.relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid = to_regclass(concat_ws('.', quote_ident($1::text), quote_ident($2::text)))`
}

func (postgresDialect) placeholder(n int) string { return "$" + strconv.Itoa(n) }

func (d postgresDialect) keyAfter(key []string, values []any) (string, []any) {
	placeholders := make([]string, len(key))
	for i := range key {
		placeholders[i] = d.placeholder(i + 1)
	}
	return "(" + strings.Join(key, ", ") + ") > (" + strings.Join(placeholders, ", ") + ")", values
}

// selectValue reads a date without a zone as JSON, which ignores the setting DateStyle. The driver would claim that
// the date is in UTC.
func (postgresDialect) selectValue(column, sqlType string) (string, bool) {
	if sqlType == "TIMESTAMP" || sqlType == "DATE" {
		return "to_json(" + column + ") #>> '{}'", true
	}
	return column, false
}

func (postgresDialect) toText(column, _ string) string { return column + "::text" }

// argument rejects numbers that overflow the column, because the server would reject the query.
func (postgresDialect) argument(sqlType string, value []byte) (any, error) {
	switch strings.ToLower(sqlType) {
	case "bigint", "int8":
		return strconv.ParseInt(string(value), 10, 64)
	case "integer", "int4":
		return strconv.ParseInt(string(value), 10, 32)
	case "smallint", "int2":
		return strconv.ParseInt(string(value), 10, 16)
	case "bytea":
		return value, nil
	case "real", "double precision", "float4", "float8":
		return nil, errInexactType
	}
	return string(value), nil
}

// These expressions match the text that the server produces for UUID and NUMERIC values.
var (
	uuidText    = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	numericText = regexp.MustCompile(`^(-?[0-9]+(\.[0-9]+)?|NaN|-?Infinity)$`)
)

func (d postgresDialect) lookupArgument(sqlType, value string) (any, error) {
	var valid bool
	switch sqlType {
	case "UUID":
		valid = uuidText.MatchString(value)
	case "NUMERIC":
		valid = numericText.MatchString(value)
	case "BYTEA":
		valid = true
	default:
		valid = !strings.ContainsRune(value, 0)
	}
	if !valid {
		return nil, strconv.ErrSyntax
	}
	return d.argument(sqlType, []byte(value))
}

// bytewise returns the column unchanged, because PostgreSQL's default collations already test
// equality byte by byte.
func (postgresDialect) bytewise(column, _ string) string { return column }

// uniqueKeysQuery does not trust attnotnull alone. Version 18 also sets it for a constraint that is NOT VALID, which
// old rows need not satisfy.
func (postgresDialect) uniqueKeysQuery() string {
	return `SELECT i.indexrelid::regclass::text, coalesce(a.attname, ''), coalesce(format_type(a.atttypid, NULL), ''),
		NOT coalesce(a.attnotnull, false) OR EXISTS (SELECT FROM pg_constraint n
			WHERE n.conrelid = i.indrelid AND n.contype = 'n' AND NOT n.convalidated AND k.number = ANY (n.conkey))
		FROM pg_index i
		CROSS JOIN LATERAL unnest(i.indkey::int2[]) WITH ORDINALITY k(number, place)
		LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.number
		WHERE i.indrelid = to_regclass(concat_ws('.', quote_ident($1::text), quote_ident($2::text)))
			AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND k.place <= i.indnkeyatts
		ORDER BY NOT i.indisprimary, 1, k.place`
}

// columnsQuery recognizes citext by a function of the type, because a domain inherits that.
func (postgresDialect) columnsQuery() string {
	return `SELECT attname, format_type(atttypid, atttypmod), NULLIF(attcollation, 0)::text,
			t.typsend::text LIKE '%citextsend' OR c.collisdeterministic IS FALSE
		FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_collation c ON c.oid = attcollation
		WHERE attrelid = to_regclass(concat_ws('.', quote_ident($1::text), quote_ident($2::text)))
			AND attnum > 0 AND NOT attisdropped
		ORDER BY attnum`
}

func (postgresDialect) rowEstimateQuery() string {
	return `SELECT reltuples::bigint FROM pg_class
		WHERE oid = to_regclass(concat_ws('.', quote_ident($1::text), quote_ident($2::text)))`
}

func (postgresDialect) timeZoneQuery() string { return `SELECT current_setting('TimeZone')` }

func (postgresDialect) isDenied(err error) bool {
	serverErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && serverErr.Code == "42501"
}

// explainRowSecurity adds the remedy to the error of a query to which row-level security applies. The message of the
// server may be translated, but the name of the routine that reports it is not.
func explainRowSecurity(err error) error {
	if serverErr, ok := errors.AsType[*pgconn.PgError](err); !ok || serverErr.Routine != "check_enable_rls" {
		return err
	}
	return fmt.Errorf("row-level security could hide rows from this account; run ALTER ROLE NAME BYPASSRLS for the "+
		"account, or for the owner of a view, and select the rows with the key where instead: %w", err)
}

// isTransient matches server restarts, connection limits, lost connections and lock conflicts.
func (postgresDialect) isTransient(err error) bool {
	if serverErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return slices.Contains([]string{"08", "53", "57", "40"}, serverErr.Code[:2])
	}
	return isConnectionError(err)
}

func isConnectionError(err error) bool {
	var network *net.OpError
	var connect *pgconn.ConnectError
	return errors.As(err, &network) || errors.As(err, &connect) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, driver.ErrBadConn)
}
