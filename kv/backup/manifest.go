package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/lianadb/liana/kv"
)

// Manifest says what a backup consists of.
type Manifest struct {
	// Name is that of its file.
	Name string `json:"name"`
	// StartTime is when the backup was asked for, by the clock of who did: every write that was
	// acknowledged before is in it.
	StartTime time.Time `json:"began"`
	ClusterID string    `json:"cluster_id"`
	// FeatureLevel is the feature level of the cluster: a program of a lower one cannot read the
	// rows.
	FeatureLevel uint32  `json:"level"`
	Shards       []Shard `json:"shards"`
}

// Shard is the state of one shard, at the moment that the backup stands at.
type Shard struct {
	ID        uint32 `json:"id"`
	FirstSlot uint16 `json:"first_slot"`
	LastSlot  uint16 `json:"last_slot"`
	// Position is that of its last change, and Time its log time, µs since 1970.
	Position uint64  `json:"position"`
	Time     int64   `json:"time"`
	Blocks   []Block `json:"blocks"`
}

// Block is a run of a shard's rows.
type Block struct {
	Digest      Digest `json:"digest"`
	Rows        int    `json:"rows"`
	Bytes       int    `json:"bytes"`  // of content
	StoredBytes int64  `json:"stored"` // bytes of its file
	LastKey     []byte `json:"last"`   // key of its last row
}

const (
	manifestMagic      = "LIANABAK"
	manifestFormat     = 1
	manifestHeaderSize = len(manifestMagic) + 1
	// maxManifest bounds a manifest: about a million blocks, 500 GB and more of rows.
	maxManifest = 256 << 20
)

func (m *Manifest) encode() ([]byte, error) {
	text, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := append(append(append([]byte(nil), manifestMagic...), manifestFormat), text...)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...), nil
}

func decodeManifest(file []byte) (*Manifest, error) {
	if len(file) < manifestHeaderSize+sha256.Size || string(file[:len(manifestMagic)]) != manifestMagic {
		return nil, kv.Corruptionf("%d bytes that are no manifest", len(file))
	}
	body := file[:len(file)-sha256.Size]
	if sum := sha256.Sum256(body); !bytes.Equal(sum[:], file[len(body):]) {
		return nil, kv.Corruptionf("its checksum differs")
	}
	if f := file[len(manifestMagic)]; f != manifestFormat {
		return nil, fmt.Errorf("format %d is unknown to this program: a newer one wrote it", f)
	}
	d := json.NewDecoder(bytes.NewReader(body[manifestHeaderSize:]))
	d.DisallowUnknownFields()
	m := &Manifest{}
	if err := d.Decode(m); err != nil {
		return nil, kv.Corruptionf("%w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, kv.Corruptionf("bytes behind its end")
	}
	return m, nil
}

// Size sums up all blocks; one that comes twice is counted twice.
func (m *Manifest) Size() (rows, size uint64, stored int64) {
	for _, s := range m.Shards {
		for _, b := range s.Blocks {
			rows, size, stored = rows+uint64(b.Rows), size+uint64(b.Bytes), stored+b.StoredBytes
		}
	}
	return rows, size, stored
}
