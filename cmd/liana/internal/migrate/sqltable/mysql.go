package sqltable

import (
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// mysqlDialect supports MySQL and MariaDB.
type mysqlDialect struct{}

// noSelectLimit is the value of sql_select_limit that limits nothing.
const noSelectLimit = "18446744073709551615"

func openMySQL(address *url.URL, password, offset string) (*sql.DB, error) {
	config := mysql.NewConfig()
	config.User = address.User.Username()
	config.Passwd = password
	config.Net = "tcp"
	config.Addr = address.Host
	if address.Port() == "" {
		config.Addr = net.JoinHostPort(address.Hostname(), "3306")
	}
	config.DBName = strings.TrimPrefix(address.Path, "/")
	config.Timeout = 10 * time.Second
	config.Logger = &mysql.NopLogger{} // Failures are also returned as errors.
	config.TLSConfig = "preferred"
	config.InterpolateParams = true // The server would otherwise resolve the tables of each statement twice.

	for name, values := range address.Query() {
		switch name {
		case "tls":
			config.TLSConfig = values[0]
		case "socket":
			config.Net = "unix"
			config.Addr = values[0]
		default:
			return nil, fmt.Errorf("unknown URL parameter %q (allowed: tls, socket)", name)
		}
	}

	if config.DBName == "" {
		return nil, errors.New("the URL must include a database: mysql://user@host:3306/DATABASE")
	}

	// A server's default limit would silently shorten the results of lookups.
	config.Params = map[string]string{"sql_select_limit": noSelectLimit}
	if offset != "" {
		config.Params["time_zone"] = "'" + offset + "'"
	}

	// A server may override the character set of the handshake with one that lacks some characters.
	if err := config.Apply(mysql.Charset("utf8mb4", "utf8mb4_general_ci")); err != nil {
		return nil, err
	}

	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

func (mysqlDialect) quote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

func (mysqlDialect) currentSchema() string { return "DATABASE()" }

func (mysqlDialect) locationQuery() string {
	return `SELECT CONCAT_WS(' ', @@hostname, @@port, @@datadir, @@server_id /*!50700 , @@server_uuid */),
			table_schema, FALSE, UPPER(engine) = 'MRG_MYISAM'
		FROM information_schema.tables WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?`
}

func (mysqlDialect) placeholder(int) string { return "?" }

// keyAfter builds the comparison from AND and OR terms, because MySQL uses no index for (a, b) > (?, ?).
func (mysqlDialect) keyAfter(key []string, values []any) (string, []any) {
	var alternatives []string
	var args []any
	for i := range key {
		var terms []string
		for _, column := range key[:i] {
			terms = append(terms, column+" = ?")
		}
		alternatives = append(alternatives, "("+strings.Join(append(terms, key[i]+" > ?"), " AND ")+")")
		args = append(args, values[:i+1]...)
	}
	return strings.Join(alternatives, " OR "), args
}

// selectValue reads a TIMESTAMP with UNIX_TIMESTAMP, which returns the stored moment in any session. A zero TIMESTAMP
// becomes NULL.
func (mysqlDialect) selectValue(column, sqlType string) (string, bool) {
	switch sqlType {
	case "TIMESTAMP":
		return "DATE_FORMAT(TIMESTAMPADD(MICROSECOND, NULLIF(UNIX_TIMESTAMP(" + column + "), 0) * 1000000, " +
			"TIMESTAMP '1970-01-01 00:00:00'), '%Y-%m-%dT%H:%i:%s.%fZ')", false
	case "BIT":
		return column + " + 0", false
	}
	return column, sqlType == "DATETIME" || sqlType == "DATE"
}

// isNumbered reports whether a key column is read and compared as a number. The index of an ENUM is in the order of
// its members, but a comparison with text is alphabetical.
func isNumbered(sqlType string) bool {
	return strings.EqualFold(sqlType, "ENUM") || strings.EqualFold(sqlType, "BIT")
}

func (mysqlDialect) toText(column, sqlType string) string {
	switch sqlType {
	case "BIT":
		return column + " + 0"
	case "GEOMETRY":
		return "ST_AsText(" + column + ")"
	}
	return column // String functions convert the other types.
}

// argument passes integers as numbers. MySQL would compare text with an integer column as floating
// point, which is exact only up to 2^53.
func (mysqlDialect) argument(sqlType string, value []byte) (any, error) {
	sqlType = strings.ToUpper(sqlType)
	switch {
	case strings.HasSuffix(sqlType, "INT"), isNumbered(sqlType):
		if len(value) > 0 && value[0] == '-' {
			return strconv.ParseInt(string(value), 10, 64)
		}
		return strconv.ParseUint(string(value), 10, 64)
	case strings.Contains(sqlType, "BINARY"):
		return value, nil
	case strings.Contains(sqlType, "CHAR"), strings.HasPrefix(sqlType, "DATE"), strings.HasPrefix(sqlType, "TIMESTAMP"),
		sqlType == "UUID":
		return string(value), nil
	}
	return nil, errInexactType
}

// lookupArgument is like argument, but takes the name of a member of an ENUM, and also accepts TEXT columns. Their
// sort order is unsuitable for pagination, but a lookup needs only equality.
func (d mysqlDialect) lookupArgument(sqlType, value string) (any, error) {
	if hasCollation(sqlType) {
		return value, nil
	}
	return d.argument(sqlType, []byte(value))
}

func (mysqlDialect) bytewise(column, sqlType string) string {
	if hasCollation(sqlType) {
		return "CAST(CONVERT(" + column + " USING utf8mb4) AS BINARY)"
	}
	return column
}

func hasCollation(sqlType string) bool {
	return strings.HasSuffix(sqlType, "CHAR") || strings.HasSuffix(sqlType, "TEXT") || sqlType == "ENUM"
}

func (mysqlDialect) uniqueKeysQuery() string {
	return `SELECT s.index_name, s.column_name, c.data_type, c.is_nullable = 'YES' OR s.sub_part IS NOT NULL
		FROM information_schema.statistics s
		LEFT JOIN information_schema.columns c
			ON c.table_schema = s.table_schema AND c.table_name = s.table_name AND c.column_name = s.column_name
		WHERE s.table_schema = COALESCE(?, DATABASE()) AND s.table_name = ? AND s.non_unique = 0
		ORDER BY s.index_name <> 'PRIMARY', s.index_name, s.seq_in_index`
}

func (mysqlDialect) columnsQuery() string {
	return `SELECT column_name, column_type, collation_name, RIGHT(collation_name, 3) = '_ci'
		FROM information_schema.columns WHERE table_schema = ? AND table_name = ? ORDER BY ordinal_position`
}

func (mysqlDialect) rowEstimateQuery() string {
	return `SELECT table_rows FROM information_schema.tables
		WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?`
}

func (mysqlDialect) timeZoneQuery() string {
	return `SELECT IF(@@session.time_zone = 'SYSTEM',
		CONCAT('the server''s system time zone, ', @@system_time_zone), @@session.time_zone)`
}

func (mysqlDialect) isDenied(err error) bool {
	const tableAccessDenied, columnAccessDenied = 1142, 1143
	return hasErrorNumber(err, tableAccessDenied, columnAccessDenied)
}

// isTransient matches server restarts, connection limits, lost connections and lock conflicts.
func (mysqlDialect) isTransient(err error) bool {
	return hasErrorNumber(err, 1040, 1053, 1077, 1152, 1158, 1159, 1160, 1161, 1203, 1205, 1213, 1317, 1927, 3169) ||
		errors.Is(err, mysql.ErrInvalidConn) || isConnectionError(err)
}
