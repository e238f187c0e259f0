package sqlsync

import (
	"context"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
)

// tables holds the open tables of a session.
type tables struct {
	*sqltable.Writer
	set       *sqltable.Set
	databases []*sqltable.Database
}

func (w *worker) openTables(ctx context.Context) (_ *tables, err error) {
	t := new(tables)
	defer func() {
		if err != nil {
			t.close()
		}
	}()

	password, err := w.config.Password()
	if err != nil {
		return nil, err
	}

	// All processes take the locks in the same order, so one of them gets all.
	for _, u := range slices.SortedFunc(slices.Values(w.config.URLs), compareURLs) {
		database, err := sqltable.Open(ctx, u, password, nil, w.logf)
		if err != nil {
			return nil, err
		}
		t.databases = append(t.databases, database)
	}

	t.set, err = sqltable.OpenSet(ctx, t.databases, sqltable.Selection{
		Table:      w.config.Table,
		Columns:    w.layout.columns,
		Where:      w.config.Where,
		KeyColumns: w.config.KeyColumns,
	})
	if err != nil {
		return nil, err
	}
	if !w.config.AssumePrimary {
		if err := t.set.RequirePrimary(ctx); err != nil {
			return nil, err
		}
	}

	t.Writer, err = sqltable.NewWriter(ctx, t.set, sqltable.WriteOptions{
		ShardRule: w.config.ShardRule,
		Reject:    w.reject,
	})
	return t, err
}

func (t *tables) close() {
	if t.Writer != nil {
		t.Writer.Close()
	}
	for _, database := range t.databases {
		_ = database.Close() // Every write has been committed or has failed.
	}
}

// names returns the names of the tables. They omit the servers, whose addresses may change in a failover.
func (t *tables) names() []string {
	var names []string
	for _, table := range t.set.Tables {
		names = append(names, table.Name())
	}
	slices.Sort(names)
	return names
}
