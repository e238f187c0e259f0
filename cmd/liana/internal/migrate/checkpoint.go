package migrate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

// Counts are the rows of an import. Read is counted where rows are read, the others
// where they are settled; they must add up.
type Counts struct {
	Read     uint64 `json:"read"`
	Created  uint64 `json:"created"`
	Existing uint64 `json:"already_there"`
	Rejected uint64 `json:"rejected"`
}

func (c Counts) Balanced() bool { return c.Read == c.Created+c.Existing+c.Rejected }

// checkpoint is the progress of an import: all rows before At are settled. It is kept
// in a file.
type checkpoint struct {
	Source  string `json:"source"`
	Mapping string `json:"mapping"`
	// The cluster that holds the edges: another one must get all rows.
	Cluster string `json:"cluster"`
	// A token of the cluster from when the import began: one that was restored from a backup
	// since refuses it.
	Token string `json:"token,omitempty"`
	// As the source tells it; absent: the beginning.
	Position json.RawMessage `json:"at,omitempty"`
	Counts   Counts          `json:"counts"`
	// The number of the last row before At.
	LastRow  uint64            `json:"last"`
	Warnings map[string]uint64 `json:"remarks,omitempty"`
	// Size of the rejects file: what stands behind belongs to rows that come again.
	RejectsSize int64 `json:"rejects_size"`
}

// mismatch says whether an import that begins as `now` can go on from c. If not, it says why.
func (c *checkpoint) mismatch(now *checkpoint, noun string) (reason string) {
	switch {
	case c.Source != now.Source:
		return "the " + noun + " has changed"
	case c.Mapping != now.Mapping:
		return "the mapping of the columns is another one"
	case c.Cluster != now.Cluster:
		return "it belongs to another cluster"
	}
	return ""
}

// loadCheckpoint reads a progress file; nil where there is none.
func loadCheckpoint(name string) (*checkpoint, error) {
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	c := new(checkpoint)
	if err := json.Unmarshal(text, c); err != nil {
		return nil, fmt.Errorf("it cannot be read: %w", err)
	}
	return c, nil
}

// decodePosition decodes a source position from a checkpoint. Nil decodes to the zero value.
func decodePosition[T any](encoded json.RawMessage) (pos T, err error) {
	if encoded == nil {
		return pos, nil
	}
	if err := json.Unmarshal(encoded, &pos); err != nil {
		return pos, fmt.Errorf("invalid position in the progress file: %w", err)
	}
	return pos, nil
}

// saveInterval is how often the progress is written. What was settled since then is
// sent again after a crash, and counts as already there.
const saveInterval = time.Second

// progressFile keeps the newest checkpoint on disk. With an empty name it keeps nothing.
type progressFile struct {
	name      string
	lastSaved time.Time
}

// tempName is where the file is written, before it is renamed; empty where nothing
// is kept.
func (f *progressFile) tempName() string {
	if f.name == "" {
		return ""
	}
	return f.name + ".tmp"
}

func (f *progressFile) save(c *checkpoint) error {
	f.lastSaved = time.Now()
	if f.name == "" {
		return nil
	}
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return fmt.Errorf("writing %s: %w", f.name, err)
	}
	// Renamed into place, so that a crash leaves this one or the one before.
	if err := os.WriteFile(f.tempName(), append(text, '\n'), 0o644); err != nil {
		return fmt.Errorf("writing the progress file: %w", err)
	}
	if err := os.Rename(f.tempName(), f.name); err != nil {
		return fmt.Errorf("writing the progress file: %w", err)
	}
	return nil
}

func (f *progressFile) due() bool { return time.Since(f.lastSaved) >= saveInterval }

func (f *progressFile) remove() error {
	if f.name == "" {
		return nil
	}
	if err := os.Remove(f.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing the progress file: %w", err)
	}
	return nil
}
