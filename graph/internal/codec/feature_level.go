package codec

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// Every release must be able to read the level of any later one, so these formats never change.
const featureLevelVersion = 1

// EncodeRaiseLevel returns the command that raises a shard's feature level. A shard that has at least that
// level ignores it.
func EncodeRaiseLevel(level uint32) []byte { return encode(CmdRaiseLevel, level) }

// EncodeFeatureLevel returns the row that holds a shard's feature level.
func EncodeFeatureLevel(level uint32) []byte { return encode(featureLevelVersion, level) }

// DecodeFeatureLevel is the inverse of EncodeFeatureLevel.
func DecodeFeatureLevel(row []byte) (uint32, error) {
	return decodeRow[uint32](featureLevelVersion, row)
}

// ReadFeatureLevel returns the stored feature level of a shard.
func ReadFeatureLevel(r kv.Reader, shard uint32) (uint32, error) {
	row, err := ReadLocal(r, shard, LocalLevel)
	if err != nil {
		return graph.FirstFeatureLevel, err
	}
	if row == nil {
		return graph.FirstFeatureLevel, nil
	}
	return DecodeFeatureLevel(row)
}
