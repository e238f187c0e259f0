package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/pebblekv"
)

// openScratchStore opens a store for the rows of a backup.
func openScratchStore(dir string) (kv.Store, error) {
	return pebblekv.Open(dir, pebblekv.Options{Profile: pebblekv.State, Merger: store.Merger()})
}

func newBackupVerifyCommand(env *cli.Env) *cobra.Command {
	var scratch string
	var quick bool
	cmd := &cobra.Command{
		Use:   "verify DIR [BACKUP]",
		Short: "Prove a backup, without a server",
		Long: `Prove a backup, without a server: the newest of a directory, or the one that is named.

Every byte of it is read and compared with its checksum. Then its rows are put together in
a store of its own, under --scratch, as a restore does, and checked as 'liana check' checks
a server. --quick leaves the second part out.`,
		Example: `  liana backup verify /backup/liana
  liana backup verify /backup/liana 2026-12-17T06-01-02.345Z --quick`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, m, err := openBackup(args)
			if err != nil {
				return err
			}
			defer dir.Close()
			info := newBackupInfo(m)
			if quick {
				err = verifyChecksums(cmd.Context(), env, dir, m)
			} else {
				var a *unpackedBackup
				if a, err = unpackBackup(cmd.Context(), env, dir, m, scratch); err == nil {
					info.Lists, info.Edges, info.Counters = a.report.Lists, a.report.Edges, a.report.Counters
					err = a.close()
				}
			}
			if err != nil {
				return fmt.Errorf("backup %s cannot be restored: %w", m.Name, err)
			}
			return env.Out.Value(info, func(w io.Writer) {
				fmt.Fprintf(w, "backup\t%s\nrows\t%d\n", info.Name, info.Rows)
				if !quick {
					fmt.Fprintf(w, "lists\t%d\nedges\t%d\ncounters\t%d\n", info.Lists, info.Edges, info.Counters)
				}
				fmt.Fprintln(w, "verdict\tclean")
			})
		},
	}
	addScratchFlag(cmd, &scratch)
	cmd.Flags().BoolVar(&quick, "quick", false, "only compare checksums")
	return cmd
}

func addScratchFlag(cmd *cobra.Command, scratch *string) {
	cmd.Flags().StringVar(scratch, "scratch", os.TempDir(), "directory with room for all rows of the backup, uncompressed")
}

// openBackup opens the backup that arguments name: a directory, and one in it or the newest.
func openBackup(args []string) (*backup.Dir, *backup.Manifest, error) {
	dir, err := backup.Open(args[0], backup.ReadOnly)
	if err != nil {
		return nil, nil, err
	}
	name := ""
	if len(args) > 1 {
		name = args[1]
	} else if names, err := dir.Names(); err != nil || len(names) == 0 {
		return nil, nil, errors.Join(fmt.Errorf("there is no backup in %s", args[0]), err, dir.Close())
	} else {
		name = names[len(names)-1]
	}
	m, err := dir.Load(name)
	if err == nil && m.FeatureLevel > catalog.CurrentLevel {
		err = fmt.Errorf("backup %s needs a program of feature level %d, and this one is of %d: use a newer one", name, m.FeatureLevel, catalog.CurrentLevel)
	}
	if err != nil {
		return nil, nil, errors.Join(err, dir.Close())
	}
	return dir, m, nil
}

// blockReader tells how far a backup was read.
type blockReader struct {
	bar        *cli.Progress
	done, size uint64
}

func newBlockReader(env *cli.Env, m *backup.Manifest) *blockReader {
	r := &blockReader{bar: env.NewProgress("MiB")}
	_, r.size, _ = m.Size()
	return r
}

// read reads a block, and has add take its rows. They must be those of the manifest.
func (r *blockReader) read(ctx context.Context, dir *backup.Dir, b *backup.Block, add func(key, value []byte) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	content, err := dir.Read(b)
	if err != nil {
		return err
	}
	rows, last := 0, []byte(nil)
	err = backup.EachRow(content, func(key, value []byte) error {
		rows, last = rows+1, key
		return add(key, value)
	})
	if err == nil && (rows != b.Rows || string(last) != string(b.LastKey)) {
		err = kv.Corruptionf("block %s has other rows than its manifest says", b.Digest)
	}
	r.done += uint64(len(content))
	r.bar.Update(r.done>>20, cli.Fraction(r.done, r.size))
	return err
}

// verifyChecksums compares all checksums of a backup.
func verifyChecksums(ctx context.Context, env *cli.Env, dir *backup.Dir, m *backup.Manifest) error {
	r := newBlockReader(env, m)
	defer r.bar.Clear()
	for _, s := range m.Shards {
		for i := range s.Blocks {
			if err := r.read(ctx, dir, &s.Blocks[i], func(_, _ []byte) error { return nil }); err != nil {
				return err
			}
		}
	}
	return nil
}

// unpackedBackup is a backup that was unpacked and found to be sound.
type unpackedBackup struct {
	*store.Archive
	report store.CheckReport
	dir    string
	store  kv.Store
}

func (a *unpackedBackup) close() error {
	var err error
	if a.store != nil {
		err = a.store.Close()
	}
	return errors.Join(err, os.RemoveAll(a.dir))
}

// unpackBackup puts a backup together in a store of its own, and proves it. Whatever is wrong with
// it shows here, before a cluster is touched.
func unpackBackup(ctx context.Context, env *cli.Env, dir *backup.Dir, m *backup.Manifest, scratch string) (a *unpackedBackup, err error) {
	a = &unpackedBackup{}
	defer func() {
		if err != nil {
			err = errors.Join(err, a.close())
		}
	}()
	if a.dir, err = os.MkdirTemp(scratch, "liana-backup-"); err != nil {
		return a, err
	}
	if a.store, err = openScratchStore(a.dir + "/rows"); err != nil {
		return a, err
	}
	a.Archive = store.NewArchive(a.store)
	r := newBlockReader(env, m)
	defer r.bar.Clear()
	for _, s := range m.Shards {
		shard := store.ArchivedShard{ID: s.ID, First: graph.Slot(s.FirstSlot), Last: graph.Slot(s.LastSlot), Time: s.Time}
		err := a.Load(shard, func(add func(key, value []byte) error) error {
			for i := range s.Blocks {
				if err := r.read(ctx, dir, &s.Blocks[i], add); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return a, err
		}
	}
	if err := a.Settle(ctx); err != nil {
		return a, err
	}
	if a.report, err = a.Check(ctx, nil); err == nil && a.report.Faults > 0 {
		err = fmt.Errorf("%d faults, the first: %s", a.report.Faults, a.report.Findings[0])
	} else if err == nil && a.report.Skipped > 0 {
		err = fmt.Errorf("%d items could not be verified", a.report.Skipped)
	}
	return a, err
}
