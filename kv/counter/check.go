package counter

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv"
)

// CheckSlot verifies that each entry in a slot's expiry queue matches its counter. It passes
// inconsistencies to report and returns only read errors. A complete check also calls CheckRow for
// every counter row.
func CheckSlot(cfg Config, view kv.Reader, slot uint16, report func(error)) error {
	return cfg.Expiry.CheckEntries(view, slot, report, func(_ uint16, time int64, name []byte) error {
		field, key, err := parseExpiryName(name)
		if err != nil {
			report(err)
			return nil
		}

		var row Row
		if value, err := view.Get(nil, key); err == nil {
			if row, err = ParseRow(value); err != nil {
				return nil // CheckRow reports malformed counter rows.
			}
		} else if !errors.Is(err, kv.ErrNotFound) {
			return err
		}

		if at := row.expireAt(int(field)); at != time {
			report(errExpiryMismatch(key, field, at, time))
		}
		return nil
	})
}

// CheckRow verifies that a counter row is well formed and that each counter with an expiry time has
// an entry in the slot's expiry queue.
func CheckRow(cfg Config, view kv.Reader, slot uint16, key, value []byte, report func(error)) error {
	row, err := ParseRow(value)
	if err != nil {
		report(fmt.Errorf("counter row %x: %w", key, err))
		return nil
	}
	for field := 0; field < row.n && err == nil; field++ {
		if at := row.expireAt(field); at != 0 {
			name := append([]byte{byte(field)}, key...)
			what := fmt.Sprintf("counter row %x field %d", key, field)
			err = cfg.Expiry.RequireEntry(view, slot, at, name, what, report)
		}
	}
	return err
}
