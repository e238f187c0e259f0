package importer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// Counts holds the row counts of an import.
type Counts struct {
	Read     uint64 `json:"read"`
	Created  uint64 `json:"created"`
	Existing uint64 `json:"existing"`
	Rejected uint64 `json:"rejected"`
	// Overwritten counts the counters that had another value.
	Overwritten uint64 `json:"overwritten"`
	// Skipped counts the rows that were left out without an error, such as expired ones.
	Skipped uint64 `json:"skipped,omitempty"`
}

// Balanced reports whether the other counts add up to the number of rows read.
func (c Counts) Balanced() bool {
	return c.Read == c.Created+c.Overwritten+c.Existing+c.Rejected+c.Skipped
}

// checkpoint is the content of a progress file. All rows before Bookmark have been imported or rejected.
type checkpoint struct {
	Source  string `json:"source"`
	Mapping string `json:"mapping"`
	// Add is the value of --add. The server's receipts, not the checkpoint, prevent a second addition.
	Add string `json:"add,omitempty"`
	// History proves that the cluster still has the rows before Bookmark. See cli.History.
	History string `json:"history"`
	// Bookmark is where to resume reading, in a format specific to the source. Nil means the start.
	Bookmark json.RawMessage `json:"bookmark,omitempty"`
	Counts   Counts          `json:"counts"`
	// LastRow is the number of the last row before Bookmark.
	LastRow  uint64            `json:"last_row"`
	Warnings map[string]uint64 `json:"warnings,omitempty"`
	// RejectsSize is the size in bytes that the --rejects file had when the import reached Bookmark.
	RejectsSize int64 `json:"rejects_size"`
}

// mismatch returns the reason that the current run cannot resume from the saved checkpoint c, or ""
// if it can.
func (c *checkpoint) mismatch(now *checkpoint, noun string) (reason string) {
	switch {
	case c.Source != now.Source:
		return "the " + noun + " has changed"
	case c.Mapping != now.Mapping:
		return "the column mapping has changed, or a flag that affects how rows are read"
	case c.Add != now.Add:
		return "--add has changed"
	case c.History == "":
		return "it does not name the cluster's history"
	}
	return ""
}

// loadCheckpoint reads a progress file. It returns nil if the file does not exist or is empty.
func loadCheckpoint(name string) (*checkpoint, error) {
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(text) == 0 {
		return nil, nil
	}

	c := new(checkpoint)
	if err := json.Unmarshal(text, c); err != nil {
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
	if c.Source == "" && c.Mapping == "" {
		return nil, errors.New("no import has written it")
	}
	return c, nil
}

// saveInterval is the time between checkpoints. After a crash, the rows since the last checkpoint
// are resent and counted as existing.
const saveInterval = time.Second

// progressFile stores the latest checkpoint. It does nothing if name is empty.
type progressFile struct {
	name      string
	lastSaved time.Time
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
	return cli.ReplaceFile(f.name, append(text, '\n'), 0o600)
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
