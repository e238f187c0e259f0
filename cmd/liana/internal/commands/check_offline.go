package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/shard"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// checkDirectoryOffline implements offlineChecker. It opens the directory read-only.
func checkDirectoryOffline(
	ctx context.Context, dir string, progress func(*lianav1.CheckResponse),
) (_ *lianav1.CheckResponse, err error) {
	d, err := datadir.Open(dir, datadir.Options{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()

	if _, err := os.Stat(d.RecoveryMarkerPath()); !errors.Is(err, fs.ErrNotExist) {
		return nil, cmp.Or(err,
			errors.New("a log recovery was interrupted; run `lianad recover log` on this directory to finish it"))
	}

	state, err := pebblekv.Open(d.StatePath(), pebblekv.Options{
		Profile:  pebblekv.State,
		Merger:   graph.Merger(),
		ReadOnly: true,
	})
	if err != nil {
		return nil, fmt.Errorf("reading the state store: %w", err)
	}
	defer func() { err = errors.Join(err, state.Close()) }()

	if err := checkStateNotLost(d, state); err != nil {
		return nil, err
	}
	unapplied, err := checkRaftFiles(d, state)
	if errors.Is(err, kv.ErrCorruption) {
		return nil, fmt.Errorf("%w; run `lianad recover log` on this directory to see what can be recovered", err)
	} else if err != nil {
		return nil, err
	}

	run := check.Offline
	if unapplied > 0 {
		run = check.OfflineRows
	}
	report, err := run(ctx, state, func(p check.Progress) {
		progress(&lianav1.CheckResponse{Lists: p.Lists, Edges: p.Edges, ListsTotal: p.ListsTotal})
	})
	if err != nil {
		return nil, err
	}

	if unapplied > 0 && report.Faults == 0 {
		return nil,
			fmt.Errorf("the check is incomplete: the state store (%d lists, %d edges) has no faults, "+
				"but %d commands are "+
				"only in the Raft log, which is normal after a crash; start the node to apply them, "+
				"then run `liana check`",
				report.Lists, report.Edges, unapplied)
	}

	return &lianav1.CheckResponse{
		Lists:      report.Lists,
		Edges:      report.Edges,
		ListsTotal: report.Lists,
		Counters:   report.Counters,
		Skipped:    report.Skipped,
		Faults:     report.Faults,
		Findings:   report.Findings,
		Done:       true,
	}, nil
}

// checkRaftFiles verifies the Raft log and raft.db. It returns the number of commands in the log
// that have not been applied to the state store.
func checkRaftFiles(d *datadir.Dir, state kv.Store) (int, error) {
	_, err := os.Stat(d.StablePath())
	if files, _ := os.ReadDir(d.LogPath()); len(files) == 0 && errors.Is(err, fs.ErrNotExist) {
		return 0, nil // No node has run on the directory.
	}
	if err := errors.Join(pebblekv.Verify(d.LogPath()), shard.VerifyStable(d.StablePath())); err != nil {
		return 0, err
	}
	log, err := pebblekv.Open(d.LogPath(), pebblekv.Options{Profile: pebblekv.Log, ReadOnly: true})
	if err != nil {
		return 0, fmt.Errorf("opening the Raft log store: %w", err)
	}
	n, err := shard.CountUnapplied(state, log)
	return n, errors.Join(err, log.Close())
}

// checkStateNotLost fails if the state store is empty although a node has used the directory. An
// empty store would otherwise pass the check.
func checkStateNotLost(d *datadir.Dir, state kv.Store) error {
	if _, err := os.Stat(d.StablePath()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	it, err := state.NewIter(kv.Span{})
	if err != nil {
		return err
	}
	hasData := it.First()
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return fmt.Errorf("reading the state store: %w", err)
	}
	if !hasData {
		return fmt.Errorf(
			"the state store %s is empty although a node has used this directory; restore it from a backup",
			d.StatePath())
	}
	return nil
}
