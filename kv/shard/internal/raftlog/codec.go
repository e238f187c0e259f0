package raftlog

import (
	"encoding/binary"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// KeyPrefix is the first byte of every key that this package writes.
const KeyPrefix = 0x01

const rowVersion = 1

// ShardPrefix returns the key prefix of all entries of a shard.
func ShardPrefix(shard uint32) []byte { return binary.BigEndian.AppendUint32([]byte{KeyPrefix}, shard) }

// appendEntry appends the encoding of an entry. It omits AppendedAt, which Raft uses only for a
// metric.
func appendEntry(b []byte, log *raft.Log) []byte {
	b = append(b, rowVersion, byte(log.Type))
	b = binary.AppendUvarint(b, log.Term)
	b = wire.AppendBytes(b, log.Extensions)
	return append(b, log.Data...)
}

// decodeEntry decodes b into log, which then aliases b. It rejects unknown types and invalid
// configurations, on which Raft would panic.
func decodeEntry(b []byte, index uint64, log *raft.Log) error {
	if len(b) < 2 || b[0] != rowVersion {
		return kv.Corruptionf("stored entry of %d bytes has an unknown version", len(b))
	}

	d := wire.Decoder{Rest: b[2:]}
	*log = raft.Log{Index: index, Type: raft.LogType(b[1]), Term: d.Uvarint()}
	if ext := d.Bytes(); len(ext) > 0 {
		log.Extensions = ext
	}
	log.Data = d.Rest

	switch {
	case d.Err != nil || log.Term == 0:
		return kv.Corruptionf("stored entry of %d bytes has an invalid header", len(b))
	case log.Type == raft.LogConfiguration:
		_, err := DecodeConfiguration(log.Data)
		return err
	case log.Type != raft.LogCommand && log.Type != raft.LogNoop && log.Type != raft.LogBarrier:
		return kv.Corruptionf("unknown entry type %d", log.Type)
	}
	return nil
}

// DecodeConfiguration is like raft.DecodeConfiguration, but returns an error instead of panicking.
// Empty input yields an empty configuration.
func DecodeConfiguration(b []byte) (c raft.Configuration, err error) {
	if len(b) == 0 {
		return c, nil
	}
	defer func() {
		if p := recover(); p != nil {
			err = kv.Corruptionf("invalid Raft membership configuration of %d bytes: %v", len(b), p)
		}
	}()
	return raft.DecodeConfiguration(b), nil
}
