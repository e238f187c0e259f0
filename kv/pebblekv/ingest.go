package pebblekv

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/lianadb/liana/kv"
)

// Ingest implements kv.Store. Pebble links the SSTable into the lowest level at which it overlaps
// no other data, so rows that fill an empty key range are written only once.
func (s *Store) Ingest(rows []kv.Row) error {
	if err := s.gate.enter(); err != nil {
		return err
	}
	defer s.gate.leave()

	if err := kv.CheckAscending(rows); err != nil {
		return err
	}
	if len(rows) == 0 {
		return nil
	}

	path := s.fs.PathJoin(s.replacementDir(), fmt.Sprintf("%d.sst", s.replacements.Add(1)))
	err := s.writeTable(path, rows)
	if err == nil {
		err = s.db.Ingest(context.Background(), []string{path})
	}
	if err != nil {
		_ = s.fs.Remove(path) // If this fails, the next Open removes the file.
		return fmt.Errorf("pebblekv: ingest %d rows into %s: %w", len(rows), s.dir, markCorruption(err))
	}

	return nil
}

func (s *Store) writeTable(path string, rows []kv.Row) error {
	if err := s.fs.MkdirAll(s.replacementDir(), 0o755); err != nil {
		return err
	}
	table, err := s.createTable(path)
	if err != nil {
		return err
	}
	for i := 0; i < len(rows) && err == nil; i++ {
		err = table.Set(rows[i].Key, escape(rows[i].Value))
	}
	return errors.Join(err, table.Close())
}

// createTable creates an SSTable with the options of the bottom level.
func (s *Store) createTable(path string) (*sstable.Writer, error) {
	f, err := s.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: bytesPerSync})
	return sstable.NewWriter(objstorageprovider.NewFileWritable(f),
		s.options.MakeWriterOptions(6, s.db.TableFormat())), nil
}
