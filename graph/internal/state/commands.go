package state

import (
	"errors"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// command describes one kind of log command.
type command struct {
	// apply applies the command's body and returns its result. An error stops the replica.
	apply func(m *Machine, body []byte) (any, error)
	flags commandFlags
	// remote validates the body of a command from another node. It is nil if only the shard's leader
	// may propose the command.
	remote func(body []byte) error
}

type commandFlags uint8

const (
	// deferrable means that views can show the command's effects before they are in the store.
	deferrable commandFlags = 1 << iota
	// droppedInRestore means that a shard ignores the command while it is closed for a restore.
	// That is safe only for a command that needs no result and is proposed again later.
	droppedInRestore
	// beforeInit means that a shard applies the command even if it is not initialized.
	beforeInit
	// droppedBeforeInit means that an uninitialized shard ignores the command, which recovery sends
	// to all shards.
	droppedBeforeInit
	// fromPeers makes decoded set command.remote.
	fromPeers
	// fromClients means that the clients' account of the workBudget pays for the command, and that its result may
	// be codec.Postponed.
	fromClients
)

// commands describes the log commands, indexed by kind. CmdGuard is absent because it only wraps
// another command.
var commands = [256]command{
	codec.CmdInit: {
		apply: func(m *Machine, b []byte) (any, error) { return nil, m.applyInit(b) },
		flags: beforeInit | droppedInRestore,
	},
	codec.CmdSetOwners: {
		apply: func(m *Machine, b []byte) (any, error) { return nil, m.applySetOwners(b) },
		flags: droppedBeforeInit | droppedInRestore,
	},
	codec.CmdSetRetention: decoded(0, func(m *Machine, c codec.SetRetention) (any, error) {
		m.log.setRetention(c, m.meta.clock.Now)
		return nil, nil
	}),
	codec.CmdRaiseLevel: decoded(0, func(m *Machine, level uint32) (any, error) {
		return nil, m.raiseLevel(level)
	}),
	codec.CmdSplit: decoded(0, func(m *Machine, c codec.Split) (any, error) {
		return m.applySplit(c), nil
	}),
	codec.CmdRecover: decoded(beforeInit, func(m *Machine, c codec.Recover) (any, error) {
		m.applyRecover(c)
		return nil, nil
	}),
	codec.CmdMutate: {
		apply: func(m *Machine, b []byte) (any, error) { return m.edges.applyMutate(b) },
		flags: deferrable | fromClients,
	},
	codec.CmdIntern: {
		apply: func(m *Machine, b []byte) (any, error) { return m.ids.applyIntern(b) },
		flags: deferrable | fromClients,
	},
	codec.CmdSweepIDs: decoded(droppedInRestore, func(m *Machine, c codec.StringIDSweep) (any, error) {
		return nil, m.ids.applySweep(c)
	}),
	codec.CmdEdit: {
		apply: func(m *Machine, b []byte) (any, error) { return m.counters.applyEdits(b) },
		flags: deferrable | fromClients,
	},
	codec.CmdExpire: {
		apply: func(m *Machine, b []byte) (any, error) { return m.applyExpire(b) },
		flags: deferrable | droppedInRestore,
	},
	codec.CmdDeliver: {
		apply:  func(m *Machine, b []byte) (any, error) { return m.applyDeliver(b) },
		flags:  deferrable,
		remote: checkWith(codec.DeliveryVersion),
	},
	codec.CmdTrim: decoded(deferrable, func(m *Machine, c codec.Trim) (any, error) {
		return nil, m.streams.applyTrim(c)
	}),
	codec.CmdStreamEnd: decoded(deferrable|fromPeers, func(m *Machine, c graph.Slot) (any, error) {
		return m.applyStreamEnd(c), nil
	}),
	codec.CmdBarrier: decoded(deferrable|fromPeers, func(m *Machine, c codec.Barrier) (any, error) {
		m.log.clock.observe(c.EdgeTime, m.meta.clock.Now)
		return m.applyBarrier(c.Position)
	}),
	codec.CmdSkip: decoded(fromPeers, func(m *Machine, c codec.Skip) (any, error) {
		return m.applySkip(c), nil
	}),
	codec.CmdBackfill: decoded(droppedInRestore, func(m *Machine, c codec.BackfillStep) (any, error) {
		return nil, m.derived.applyBackfill(c)
	}),
	codec.CmdAnnounce: decoded(droppedInRestore, func(m *Machine, c codec.AnnouncementStep) (any, error) {
		return nil, m.derived.applyAnnouncement(c)
	}),
	codec.CmdFanOut: decoded(deferrable|droppedInRestore, func(m *Machine, c codec.FanOutKey) (any, error) {
		return nil, m.derived.applyFanOut(c)
	}),
	codec.CmdPurge: decoded(droppedInRestore, func(m *Machine, c codec.PurgeStep) (any, error) {
		return nil, m.purge.applyStep(c)
	}),
	codec.CmdTrimPeriods: decoded(deferrable|droppedInRestore, func(m *Machine, keys [][]byte) (any, error) {
		return nil, m.counters.applyTrimPeriods(keys)
	}),
	codec.CmdMark: decoded(fromClients, func(m *Machine, c codec.MarkCommands) (any, error) {
		return m.jobs.applyMarks(c)
	}),
	codec.CmdJobStep: decoded(droppedInRestore, func(m *Machine, c []codec.JobStep) (any, error) {
		return nil, applyEach(c, m.jobs.applyStep)
	}),
	codec.CmdJobEnd: decoded(droppedInRestore, func(m *Machine, c []codec.JobEnd) (any, error) {
		return nil, applyEach(c, m.jobs.applyEnd)
	}),
	codec.CmdRepairInverse: decoded(fromPeers, func(m *Machine, c []graph.EdgeName) (any, error) {
		return m.repairResult(m.edges.applyRepairInverse(c))
	}),
	codec.CmdClearList: decoded(fromPeers, func(m *Machine, c codec.ClearList) (any, error) {
		return m.repairResult(m.edges.applyClearList(c.List))
	}),
	codec.CmdAdjust: decoded(fromPeers, func(m *Machine, c codec.Adjustment) (any, error) {
		return m.repairResult(m.applyAdjust(c))
	}),
	codec.CmdErase: decoded(fromPeers, func(m *Machine, c []codec.Erasure) (any, error) {
		return m.repairResult(applyEach(c, m.edges.applyErasure))
	}),
	codec.CmdCorrect: decoded(fromPeers, func(m *Machine, c codec.Corrections) (any, error) {
		return m.repairResult(m.applyCorrections(c))
	}),
	codec.CmdSetStage: decoded(fromPeers, func(m *Machine, c codec.StageChange) (any, error) {
		m.applySetStage(c)
		return m.repairResult(nil)
	}),
	codec.CmdCheckpoint: decoded(fromPeers, func(m *Machine, c codec.Checkpoint) (any, error) {
		return m.applyCheckpoint(c), nil
	}),
	codec.CmdUpload: decoded(fromPeers, (*Machine).applyUpload),
}

// decoded describes a command whose body is a T in the field encoding of package codec.
func decoded[T any](flags commandFlags, apply func(*Machine, T) (any, error)) command {
	c := command{
		flags: flags,
		apply: func(m *Machine, body []byte) (any, error) {
			v, err := codec.Decode[T](body)
			if err != nil {
				return nil, err
			}
			return apply(m, v)
		},
	}
	if flags&fromPeers != 0 {
		c.remote = checkWith(codec.Decode[T])
	}
	return c
}

func applyEach[T any](items []T, apply func(T) error) error {
	for _, item := range items {
		if err := apply(item); err != nil {
			return err
		}
	}
	return nil
}

func checkWith[T any](decode func([]byte) (T, error)) func([]byte) error {
	return func(body []byte) error {
		_, err := decode(body)
		return err
	}
}

// CheckRemoteCommand validates a command from another node before it is proposed to Raft. Once
// committed, a malformed command would stop every replica.
func CheckRemoteCommand(cmd []byte) error {
	if len(cmd) == 0 {
		return errors.New("the command is empty")
	}
	if check := commands[cmd[0]].remote; check != nil {
		return check(cmd[1:])
	}
	return errors.New("this command kind cannot be sent between nodes")
}

func (m *Machine) applyCommand(cmd []byte) (any, error) {
	if len(cmd) == 0 {
		return nil, kv.Corruptionf("empty command")
	}

	kind := cmd[0]
	initialized := m.meta.schema != nil
	if kind == codec.CmdGuard && initialized {
		version, guarded, err := codec.DecodeGuard(cmd[1:])
		if err != nil {
			return codec.GuardRejected{}, err
		}
		if m.meta.schema.CheckVersion(version) != nil {
			return codec.GuardRejected{}, nil
		}
		return m.applyCommand(guarded)
	}

	c := commands[kind]
	m.batch.deferrable = m.batch.deferrable && c.flags&deferrable != 0
	switch {
	case c.flags&droppedInRestore != 0 && m.meta.closed(), c.flags&droppedBeforeInit != 0 && !initialized:
		return nil, nil
	case c.flags&beforeInit == 0 && !initialized:
		return nil, kv.Corruptionf("received a command of kind %d before the shard was initialized", kind)
	case c.apply == nil:
		return nil, codec.ErrUnknownCommand(kind)
	}

	m.work.account = backgroundAccount
	if c.flags&fromClients != 0 {
		if m.cfg.OnClientWrite != nil && kind != codec.CmdMark {
			m.cfg.OnClientWrite()
		}

		m.work.account = clientAccount
		if !m.work.allows(0) {
			return codec.Postponed{}, nil
		}
	}

	result, err := c.apply(m, cmd[1:])
	if err != nil {
		return nil, err
	}
	return result, m.derived.finishCommand()
}
