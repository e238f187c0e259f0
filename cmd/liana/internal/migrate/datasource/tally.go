package datasource

import (
	"context"
	"hash/crc64"
)

// CountedSource can count its contents without its reader, which reveals a reader that skips some of them.
type CountedSource interface {
	// CountAll returns the server's own count of the items that a complete Scan sees.
	CountAll(ctx context.Context) (uint64, error)
	// Scan is like Rows from the start, but the reader also updates tally.
	Scan(ctx context.Context, pageRows int, tally *Tally) (RowReader, error)
}

// Tally describes the items that a scan has seen. They are the selected rows of a table, or all keys in Redis.
type Tally struct {
	Items uint64
	// Digest is equal for two scans that have seen the same items, in any order.
	Digest uint64
	// Noun is the word for an item. Remedy says what the user can do if items are missing.
	Noun, Remedy string
}

func (t *Tally) add(item []byte) {
	t.Items++
	t.Digest += crc64.Checksum(item, crc64.MakeTable(crc64.ECMA))
}

func (s *redisSource) CountAll(ctx context.Context) (uint64, error) { return s.client.CountKeys(ctx) }

func (s *redisSource) Scan(_ context.Context, _ int, tally *Tally) (RowReader, error) {
	tally.Noun = "key"
	tally.Remedy = "give the address of a primary instead of a proxy or a replica; " +
		"on Kvrocks, update its count with DBSIZE SCAN"
	reader := s.client.ReadAndList(s.patterns(), func(key string) { tally.add([]byte(key)) })
	return &redisRows{opts: s.opts, reader: reader}, nil
}

func (s *tableSource) CountAll(ctx context.Context) (uint64, error) { return s.CountRows(ctx) }

func (s *tableSource) Scan(ctx context.Context, pageRows int, tally *Tally) (RowReader, error) {
	tally.Noun = "row"
	tally.Remedy = "give the address of the server itself instead of a proxy, " +
		"or name other columns that identify a row in key_columns"
	rows, err := s.Rows(ctx, nil, pageRows)
	return talliedRows{rows, tally}, err
}

func (t *counterTable) Scan(ctx context.Context, pageRows int, tally *Tally) (RowReader, error) {
	rows, err := t.tableSource.Scan(ctx, pageRows, tally)
	return &metricRows{RowReader: rows, source: t}, err
}

// talliedRows adds each row of a table to a Tally.
type talliedRows struct {
	RowReader
	tally *Tally
}

func (r talliedRows) Next(ctx context.Context) (Row, error) {
	row, err := r.RowReader.Next(ctx)
	if err == nil {
		r.tally.add(row.Text)
	}
	return row, err
}
