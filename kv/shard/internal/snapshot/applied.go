package snapshot

import (
	"encoding/binary"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/wire"
)

const appliedVersion = 2

// Applied identifies the last Raft log entry applied to a shard's state. It also holds the Raft
// configuration and the shard's timestamps as of that entry. The zero value means that nothing has
// been applied.
type Applied struct {
	Index, Term uint64
	Now         int64 // log time, µs
	Elapsed     int64 // clock that measures the request deduplication period, µs
	TermBase    int64 // value of Elapsed at the start of the current term

	// Terms describes the latest terms. See History.
	Terms []TermStart

	// Configuration is the latest applied Raft configuration, in the format of
	// raft.EncodeConfiguration. It is empty if none has been applied.
	Configuration      []byte
	ConfigurationIndex uint64
}

// History returns the history that ends at the applied entry.
func (p Applied) History() History { return History{Index: p.Index, Terms: p.Terms} }

// Encode returns the encoding described in the package comment.
func (p Applied) Encode() []byte {
	b := append(make([]byte, 0, 50+16*len(p.Terms)+len(p.Configuration)), appliedVersion)
	for _, v := range []uint64{
		p.Index, p.Term, uint64(p.Now), uint64(p.Elapsed), uint64(p.TermBase), p.ConfigurationIndex,
	} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = appendTerms(b, p.Terms)
	return append(b, p.Configuration...)
}

// DecodeApplied decodes the result of Applied.Encode. The result aliases b.
func DecodeApplied(b []byte) (Applied, error) {
	if len(b) == 0 || b[0] != appliedVersion {
		return Applied{}, kv.Corruptionf("applied index record of %d bytes has an unknown version", len(b))
	}
	d := wire.Decoder{Rest: b[1:]}
	p := Applied{Index: d.Fixed64(), Term: d.Fixed64()}
	p.Now, p.Elapsed, p.TermBase = int64(d.Fixed64()), int64(d.Fixed64()), int64(d.Fixed64())
	p.ConfigurationIndex = d.Fixed64()
	p.Terms = decodeTerms(&d)
	if d.Err != nil || min(p.Now, p.Elapsed, p.TermBase) < 0 {
		return Applied{}, kv.Corruptionf("applied index record of %d bytes is truncated or has a negative timestamp",
			len(b))
	}
	p.Configuration = d.Rest

	// The decoder accepts varints with padding. Encode writes none, so a record that has them is damaged.
	if len(p.Encode()) != len(b) {
		return Applied{}, kv.Corruptionf("applied index record of %d bytes has a padded varint", len(b))
	}

	_, err := raftlog.DecodeConfiguration(p.Configuration)
	return p, err
}
