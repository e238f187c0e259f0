package matrix

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// copyCells copy the whole store to other nodes. The answer is the number of likes of some notes in the last copy.
func (b *Bench) copyCells() []cell {
	size := counted(b.data.edges(), "edges")
	return []cell{
		{
			feature: "Restore of a verified backup", via: "CLI", size: size, cost: b.commandCPU(), procedure: true,
			writes: true, setup: b.backUp, prepareLiana: b.startEmptyNode, liana: b.restore, peer: b.baseBackups(1),
		},
		b.replicasCell(),
	}
}

func (b *Bench) replicasCell() cell {
	return cell{
		feature: "Two new replicas", via: "Go", size: counted(b.data.edges(), "edges"), cost: elapsedTime,
		procedure: true, setup: b.backUp, prepareLiana: b.startRestoredNode, liana: b.replicate, peer: b.baseBackups(2),
	}
}

func (b *Bench) backupDir() string { return filepath.Join(b.h.Dir, "backups") }

// backUp lets the backup service create and verify a backup, unless an earlier cell has.
func (b *Bench) backUp(ctx context.Context) error {
	if _, err := os.Stat(b.backupDir()); err == nil {
		return nil
	}
	if _, err := measure.RunCommand(b.liana.Command(ctx, "backup", "run", b.backupDir(), "--once")); err != nil {
		return err
	}

	// Otherwise the node would keep the changes of later cells for the archive.
	_, err := measure.RunCommand(b.liana.Command(ctx, "backup", "retire"))
	return err
}

// startNode starts a Liana node that is stopped at the end of the turn.
func (b *Bench) startNode(
	ctx context.Context, name string, start func(ctx context.Context, name, dir string) (target.Server, error),
) error {
	dir, err := b.h.NewDir(name)
	if err != nil {
		return err
	}
	node, err := start(ctx, name, dir)
	if err != nil {
		return err
	}

	b.otherNodes = append(b.otherNodes, b.h.Register(node, dir))
	return nil
}

// startIdleNode starts a node with the schema, without data, and with further settings in YAML.
func (b *Bench) startIdleNode(ctx context.Context, name, settings string) error {
	err := b.startNode(ctx, name, func(ctx context.Context, name, dir string) (target.Server, error) {
		return b.liana.StartNew(ctx, name, dir, settings)
	})
	if err != nil {
		return err
	}
	return awaitIdle(ctx, b.newestNode())
}

func (b *Bench) newestNode() target.LianaNode {
	return target.AsLianaNode(b.otherNodes[len(b.otherNodes)-1].Server)
}

func (b *Bench) startEmptyNode(ctx context.Context, _ int) error {
	return b.startNode(ctx, "liana-restored", b.liana.StartEmpty)
}

func (b *Bench) restore(ctx context.Context, _ int) (answer, error) {
	_, err := b.runCommand(nil, b.newestNode().Command(ctx, "restore", b.backupDir()))
	return b.likesOfNewestNode(ctx), err
}

// startRestoredNode starts a node that can get replicas, so that the other cells keep their single node.
func (b *Bench) startRestoredNode(ctx context.Context, input int) error {
	if err := b.startEmptyNode(ctx, input); err != nil {
		return err
	}
	if _, err := b.restore(ctx, input); err != nil {
		return err
	}
	return awaitIdle(ctx, b.newestNode())
}

func (b *Bench) replicate(ctx context.Context, _ int) (answer, error) {
	first := b.newestNode()
	for range 2 {
		if err := b.startNode(ctx, "liana-replica", first.StartMember); err != nil {
			return nil, err
		}
	}
	return b.likesOfNewestNode(ctx), first.Replicate(ctx, 5*pollInterval, cellTimeout)
}

func (b *Bench) likesOfNewestNode(ctx context.Context) answer {
	return func() ([]string, error) {
		var lists []client.List
		for _, note := range b.data.notes.page(0, sampledVertices).vertices {
			lists = append(lists, note.In("like"))
		}
		return counts(ctx, b.newestNode(), lists...)
	}
}

// baseBackups returns a call that copies PostgreSQL's files n times, one after the other.
func (b *Bench) baseBackups(n int) call {
	return func(ctx context.Context, _ int) (answer, error) {
		dirs := make([]string, n)
		for i := range dirs {
			var err error
			if dirs[i], err = b.h.NewDir("postgres-copy"); err != nil {
				return nil, err
			}

			cmd, err := b.postgres.BaseBackup(ctx, dirs[i])
			if err != nil {
				return nil, err
			}
			if _, err := b.runPostgresCommand(nil, cmd); err != nil {
				return nil, err
			}
		}

		return func() ([]string, error) {
			rows, err := b.likesOfCopy(ctx, dirs[n-1])
			for _, dir := range dirs {
				err = errors.Join(err, os.RemoveAll(dir))
			}
			return rows, err
		}, nil
	}
}

func (b *Bench) likesOfCopy(ctx context.Context, dir string) (_ []string, err error) {
	server, err := target.Start(ctx, "postgres", dir, b.h.Config.Options)
	if err != nil {
		return nil, fmt.Errorf("open the copy: %w", err)
	}
	defer func() { err = errors.Join(err, server.Stop()) }()

	rows, err := query(ctx, target.AsPostgres(server).Pool(),
		"SELECT (SELECT count(*) FROM like_edges WHERE dst = note) FROM unnest($1::bigint[]) note",
		b.data.notes.page(0, sampledVertices).ids)
	if err != nil {
		return nil, err
	}
	return rows()
}
