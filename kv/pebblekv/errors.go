package pebblekv

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"github.com/lianadb/liana/kv"
)

// ErrFatal indicates a failure that Pebble cannot recover from, such as a failed write to the WAL
// or MANIFEST. The process must exit; see Options.OnFault.
var ErrFatal = errors.New("pebblekv: fatal")

// markCorruption adds kv.ErrCorruption to Pebble's corruption errors.
func markCorruption(err error) error {
	if err != nil && pebble.IsCorruptionError(err) && !errors.Is(err, kv.ErrCorruption) {
		return fmt.Errorf("%w: %w", kv.ErrCorruption, err)
	}
	return err
}

// CorruptTableError reports a corrupt SSTable. It wraps kv.ErrCorruption.
type CorruptTableError struct {
	Path string
	Span kv.Span // key range of the table
	Err  error
}

func (e *CorruptTableError) Error() string {
	return fmt.Sprintf("pebblekv: table %s: %v", e.Path, e.Err)
}
func (e *CorruptTableError) Unwrap() []error { return []error{kv.ErrCorruption, e.Err} }

func newCorruptTableError(i pebble.DataCorruptionInfo) *CorruptTableError {
	d := &CorruptTableError{Path: i.Path, Span: kv.Span{Lower: bytes.Clone(i.Bounds.Start)}, Err: i.Details}
	if end := i.Bounds.End; end.Key != nil {
		d.Span.Upper = bytes.Clone(end.Key)
		if end.IsUpperBoundFor(bytes.Compare, end.Key) { // Convert an inclusive bound to an exclusive one.
			d.Span.Upper = append(d.Span.Upper, 0)
		}
	}
	return d
}

// openError adds the matching kv error to an error from pebble.Open.
func openError(err error) error {
	// Detect a locked directory. A lock held by another process causes EAGAIN. Some systems return
	// EACCES instead, which is not matched because it could be a permission error. For a lock held by
	// this process, Pebble has no sentinel error, so match the message.
	if errors.Is(err, syscall.EAGAIN) || strings.Contains(err.Error(), "lock held by current process") {
		return fmt.Errorf("%w: %w", kv.ErrLocked, err)
	}
	if errors.Is(err, fs.ErrNotExist) { // a file that the MANIFEST references is missing
		return fmt.Errorf("%w: %w", kv.ErrCorruption, err)
	}
	return markCorruption(err)
}
