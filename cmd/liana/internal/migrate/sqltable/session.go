package sqltable

import (
	"context"
	"database/sql"
	"fmt"
)

// inSession calls read with a connection whose settings let a query see all rows.
//
// PgBouncer discards the parameters of a connection, and may run each of its transactions in another session. The
// settings of PostgreSQL are therefore made in the transaction of each query.
func (d *Database) inSession(ctx context.Context, read func(context.Context, querier) error) error {
	if d.dialect == (mysqlDialect{}) {
		return read(ctx, d.db)
	}

	tx, err := d.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return err
	}
	defer tx.Rollback() // Nothing was written.

	if _, err := tx.ExecContext(ctx, postgresSettings(d.zone)); err != nil {
		return err
	}
	return explainRowSecurity(read(ctx, tx))
}

// checkSession connects to the server, and confirms that the session has the settings on which a reader relies.
func (d *Database) checkSession(ctx context.Context) error {
	return d.inSession(ctx, func(ctx context.Context, q querier) error {
		if d.dialect == (mysqlDialect{}) {
			return d.checkMySQLSession(ctx, q)
		}

		records, err := queryAll(ctx, q, "SELECT current_setting('row_security'), current_setting('server_encoding')")
		if err != nil {
			return err
		}
		if len(records) != 1 || string(records[0][0]) != "off" {
			return discardedSettingError("row_security")
		}

		encoding := string(records[0][1])
		d.convertsText = encoding != "UTF8" && encoding != "SQL_ASCII"
		return nil
	})
}

func (d *Database) checkMySQLSession(ctx context.Context, q querier) error {
	settings := [][2]string{
		{"sql_select_limit", noSelectLimit},
		{"character_set_client", "utf8mb4"},
		{"character_set_results", "utf8mb4"},
	}
	if d.Offset != "" {
		settings = append(settings, [2]string{"time_zone", d.Offset})
	}

	for _, setting := range settings {
		name, want := setting[0], setting[1]
		records, err := queryAll(ctx, q, "SELECT @@session."+name+" LIMIT 1")
		if err != nil {
			return err
		}
		if len(records) != 1 || string(records[0][0]) != want {
			return discardedSettingError(name)
		}
	}
	return nil
}

func discardedSettingError(name string) error {
	return fmt.Errorf("the session has not kept the setting %s, so rows could be missed or misread; "+
		"give the address of the server itself instead of a proxy", name)
}
