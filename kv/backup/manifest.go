package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
)

// Manifest describes the content of a backup.
type Manifest struct {
	// Name is the manifest's file name. See NameAt.
	Name string `json:"name"`
	// StartTime is when the backup was requested, by the client's clock. The backup contains every
	// write that was acknowledged before then.
	StartTime time.Time `json:"start_time"`
	ClusterID string    `json:"cluster_id"`
	// RestoredFrom is the ID of the cluster from whose backup this cluster was created, if any.
	RestoredFrom string `json:"restored_from,omitempty"`
	// RestoredAt is when that restore began, in Unix microseconds.
	RestoredAt int64 `json:"restored_at,omitempty"`
	// Epoch is the cluster's epoch. Only the segments of the same epoch can roll the backup forward.
	Epoch epoch.Epoch `json:"epoch,omitzero"`
	// FeatureLevel is the cluster's feature level, which versions its data formats. A binary with a
	// lower level cannot read the backup.
	FeatureLevel uint32  `json:"feature_level"`
	Shards       []Shard `json:"shards"`
	// Verified is true if the backup passed the checks of a restore before its manifest was written.
	Verified bool `json:"verified,omitempty"`
	// Totals is set if the backup is verified, and its check found nothing to repair. The manifest has the digests
	// of all blocks, so that result holds for any copy whose checksums match. It is set only from verdictLevel on.
	Totals *Totals `json:"totals,omitempty"`
	// Rejected is true if the backup was verified, and has been found damaged since. It is set only from
	// verdictLevel on.
	Rejected bool `json:"rejected,omitempty"`
}

// verdictLevel is the lowest feature level whose binaries accept the fields Totals and Rejected of a Manifest.
const verdictLevel = 2

// Totals holds what the check of a backup has counted. Forward and inverse edges count separately.
type Totals struct {
	Lists    uint64 `json:"lists"`
	Edges    uint64 `json:"edges"`
	Counters uint64 `json:"counters"`
}

// MarkVerified records that the backup has passed the checks of a restore. totals must be nil if they have found
// faults, even if a restore can repair those.
func (m *Manifest) MarkVerified(totals *Totals) {
	m.Verified = true
	if m.FeatureLevel >= verdictLevel {
		m.Totals = totals
	}
}

// IsFromService reports whether the backup service is known to have created the backup. Only the service verifies a
// backup before it writes the manifest.
func (m *Manifest) IsFromService() bool { return m.Verified || m.Rejected }

// Shard describes the snapshot of one shard.
type Shard struct {
	ID        uint32 `json:"id"`
	FirstSlot uint16 `json:"first_slot"`
	LastSlot  uint16 `json:"last_slot"`
	// Position is that of the shard's last change. Time is the shard's clock, which the
	// leader assigns through the Raft log, in microseconds since the Unix epoch.
	Position uint64 `json:"position"`
	Time     int64  `json:"time"`
	// History shows whether a segment or a cluster has the same changes as the snapshot.
	History timeline.History `json:"history,omitempty"`
	// Rows and Bytes are the totals of the data blocks. StoredBytes also includes the index blocks.
	Rows        uint64 `json:"rows"`
	Bytes       uint64 `json:"bytes"`
	StoredBytes int64  `json:"stored_bytes"`
	// Index lists the index blocks, which in turn list the data blocks in key order.
	Index []Block `json:"index"`
}

// Block describes a data block, which holds consecutive rows of a shard, or an index block. The rows
// of an index block are its entries, and it has no LastKey.
type Block struct {
	Digest      Digest `json:"digest"`
	Rows        int    `json:"rows"`
	Bytes       int    `json:"bytes"`        // uncompressed size
	StoredBytes int64  `json:"stored_bytes"` // file size
	LastKey     []byte `json:"last_key,omitempty"`
}

const (
	manifestMagic = "LIANABAK"
	// The blocks hold rows as a data directory does, so both have the same version. With separate ones, a change of
	// the rows could leave that of backups unchanged, and an older backup would then appear corrupt.
	manifestFormat     = datadir.Format
	manifestHeaderSize = len(manifestMagic) + 1
	// maxManifest limits the size of a manifest. It allows about 130,000 index blocks, or 500
	// million data blocks.
	maxManifest = 16 << 20
)

// ErrFormat means that an incompatible version of Liana wrote the backup.
var ErrFormat = errors.New("unsupported backup format")

func formatError(got, want byte) error {
	age := "an older"
	if got > want {
		age = "a newer"
	}
	return fmt.Errorf("%w %d, written by %s version of Liana (this version requires format %d); "+
		"use the version that created the backup", ErrFormat, got, age, want)
}

func (m *Manifest) encode() ([]byte, error) {
	text, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := append(append([]byte(manifestMagic), manifestFormat), text...)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...), nil
}

func decodeManifest(file []byte) (*Manifest, error) {
	if len(file) < manifestHeaderSize+sha256.Size || string(file[:len(manifestMagic)]) != manifestMagic {
		return nil, kv.Corruptionf("file of %d bytes is not a backup manifest", len(file))
	}
	body := file[:len(file)-sha256.Size]
	if sum := sha256.Sum256(body); !bytes.Equal(sum[:], file[len(body):]) {
		return nil, kv.Corruptionf("manifest checksum mismatch")
	}
	if f := file[len(manifestMagic)]; f != manifestFormat {
		return nil, formatError(f, manifestFormat)
	}
	m := &Manifest{}
	if err := decodeJSON(body[manifestHeaderSize:], m); err != nil {
		return nil, err
	}
	return m, nil
}

// decodeJSON is like json.Unmarshal, but rejects unknown fields with ErrFormat, so that Prune does not take
// the files of a newer version for corrupt ones. Its other errors match kv.ErrCorruption.
func decodeJSON(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil && strings.Contains(err.Error(), "unknown field") {
		return fmt.Errorf("%w: %w; use the version of Liana that wrote the file", ErrFormat, err)
	} else if err != nil {
		return kv.Corruptionf("%w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return kv.Corruptionf("trailing data after the JSON value")
	}
	return nil
}

// Time returns the latest clock of any shard, in microseconds since the Unix epoch. The backup has no
// change with a later commit time.
func (m *Manifest) Time() (t int64) {
	for _, s := range m.Shards {
		t = max(t, s.Time)
	}
	return t
}

// Positions returns the positions of the shards in slot order.
func (m *Manifest) Positions() []LogPosition {
	var positions []LogPosition
	for _, s := range m.Shards {
		positions = append(positions, LogPosition{s.FirstSlot, s.LastSlot, s.Position, s.History})
	}
	slices.SortFunc(positions, func(a, b LogPosition) int { return int(a.FirstSlot) - int(b.FirstSlot) })
	return positions
}

// Follows reports whether the backup has all changes up to the given positions.
func (m *Manifest) Follows(positions []LogPosition) bool {
	return !anyOverlap(m.Positions(), positions, isBefore)
}

// exceeds reports whether the backup is ahead of the given positions in any slot.
func (m *Manifest) exceeds(positions []LogPosition) bool {
	return anyOverlap(positions, m.Positions(), isBefore)
}

func isBefore(a, b LogPosition) bool { return a.Position < b.Position }

// Size returns the total rows, uncompressed bytes and stored bytes. A block that appears several
// times in the backup is counted each time.
func (m *Manifest) Size() (rows, size uint64, stored int64) {
	for _, s := range m.Shards {
		rows += s.Rows
		size += s.Bytes
		stored += s.StoredBytes
	}
	return rows, size, stored
}
