package state

import (
	"fmt"

	"github.com/lianadb/liana/graph/internal/codec"
)

// A shard's feature level is part of its replicated state. Code that applies a command may therefore use
// metadata.featureLevel to choose a format or an effect, and a replay of the log makes the same choice.
//
// Invariant: the level never falls, and it covers the formats of all rows that the shard holds. The leader
// proposes the cluster's level. Rows from elsewhere can arrive before that command, so deliveries and uploads
// carry a level too. A split passes the level to the new shard, and a recovery keeps it.

// checkLevel returns an error if this binary does not support a level. The error is not kv.ErrCorruption,
// because the replica must be opened by a newer binary instead of being rebuilt.
func (m *Machine) checkLevel(level uint32) error {
	if level > m.cfg.MaxFeatureLevel {
		return fmt.Errorf("the data requires feature level %d, but this binary supports level %d: upgrade Liana",
			level, m.cfg.MaxFeatureLevel)
	}
	return nil
}

// loadLevel must run before other rows are loaded, because those of a higher level would appear corrupt.
func (m *Machine) loadLevel() error {
	level, err := codec.ReadFeatureLevel(m.cfg.Store, m.cfg.ID)
	if err != nil {
		return err
	}
	m.meta.featureLevel = level
	return m.checkLevel(level)
}

// raiseLevel raises the shard's level if it is lower.
func (m *Machine) raiseLevel(level uint32) error {
	if level <= m.meta.featureLevel {
		return nil
	}
	if err := m.checkLevel(level); err != nil {
		return err
	}
	m.meta.featureLevel = level
	m.meta.dirty = true
	m.batch.deferrable = false

	// The change log of a restored shard starts at the commit.
	if !m.meta.closed() {
		m.log.appendState(m.log.rows.key(codec.LocalLevel), codec.EncodeFeatureLevel(level))
	}
	return nil
}
