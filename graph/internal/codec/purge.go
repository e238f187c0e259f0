package codec

// Purge is a shard's progress in deleting the rows of dropped types. It is immutable once shared.
type Purge struct {
	Job   uint64 // position at which the purge started
	Since uint64 // the drops up to this schema version have been purged before
	Next  []byte // all smaller keys have been visited
}

const purgeVersion = 1

// Encode returns the encoded row value.
func (p *Purge) Encode() []byte { return encode(purgeVersion, p) }

// DecodePurge decodes a row written by Purge.Encode.
func DecodePurge(row []byte) (*Purge, error) { return decodeRow[*Purge](purgeVersion, row) }

// PurgeStep is the command that deletes data whose definition was dropped from the schema. It
// covers the keys in [From, To).
type PurgeStep struct {
	Job      uint64
	From, To []byte
	Keys     [][]byte // rows that hold dropped data; the key of a list's head stands for all its pages
}

// Encode returns the command encoded for the Raft log.
func (s PurgeStep) Encode() []byte { return encode(CmdPurge, s) }
