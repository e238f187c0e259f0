package counter

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv"
)

// CheckSlot verifies that a slot's expiry queues, dedupe records and quota rows are consistent
// with each other and with the counter rows. It passes inconsistencies to report and returns only
// read errors. A complete check also calls CheckRow for every counter row.
func CheckSlot(cfg Config, view kv.Reader, slot uint16, report func(error)) error {
	c := checker{keys: cfg.keys(), view: view, slot: slot, report: report}
	if err := c.forEach(kindExpiry, c.checkExpiry); err != nil {
		return err
	}
	if err := c.forEach(kindDedupeExpiry, c.checkDedupeExpiry); err != nil {
		return err
	}
	if err := c.forEach(kindDedupe, c.checkDedupeRecord); err != nil {
		return err
	}
	return c.forEach(kindQuota, func(suffix, value []byte) error {
		return CheckRow(cfg, view, slot, append(c.keys.appendPrefix(nil, slot, kindQuota), suffix...), value, report)
	})
}

// CheckRow verifies that a counter row is well formed and that each counter with an expiry time has
// an entry in the slot's expiry queue.
func CheckRow(cfg Config, view kv.Reader, slot uint16, key, value []byte, report func(error)) error {
	c := checker{keys: cfg.keys(), view: view, slot: slot, report: report}
	row, err := ParseRow(value)
	if err != nil {
		report(fmt.Errorf("counter row %x: %w", key, err))
		return nil
	}
	for field := range row.n {
		at := row.expireAt(field)
		if at == 0 {
			continue
		}
		suffix := binary.BigEndian.AppendUint64(nil, uint64(at))
		suffix = append(append(suffix, byte(field)), key...)
		if err := c.requireRow(kindExpiry, suffix, "counter row %x field %d expires at %d", key, field, at); err != nil {
			return err
		}
	}
	return nil
}

type checker struct {
	keys   keySpace
	view   kv.Reader
	slot   uint16
	report func(error)
}

// forEach calls fn for each row of a kind. suffix is the part of the key after the kind byte.
func (c *checker) forEach(kind byte, fn func(suffix, value []byte) error) (err error) {
	lower := c.keys.appendPrefix(nil, c.slot, kind)
	it, err := c.view.NewIter(kv.Span{Lower: lower, Upper: c.keys.appendPrefix(nil, c.slot, kind+1)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		if err != nil {
			return err
		}
		if err := fn(it.Key()[len(lower):], value); err != nil {
			return err
		}
	}
	return it.Error()
}

func (c *checker) get(kind byte, suffix []byte) ([]byte, error) {
	value, err := c.view.Get([]byte{}, append(c.keys.appendPrefix(nil, c.slot, kind), suffix...))
	if errors.Is(err, kv.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

func (c *checker) requireRow(kind byte, suffix []byte, format string, args ...any) error {
	value, err := c.get(kind, suffix)
	if err == nil && value == nil {
		c.report(fmt.Errorf("slot %d: %s, but has no matching expiry queue entry or dedupe record (row kind %d); "+
			"kinds are 1 = counter expiry, 2 = request ID expiry, 3 = dedupe record", c.slot, fmt.Sprintf(format, args...), kind))
	}
	return err
}

func (c *checker) checkExpiry(suffix, _ []byte) error {
	if len(suffix) < 8 {
		c.report(fmt.Errorf("slot %d: key %x in the counter expiry queue is too short", c.slot, suffix))
		return nil
	}
	at := int64(binary.BigEndian.Uint64(suffix))
	field, key, err := parseExpirySuffix(suffix[8:])
	if err != nil {
		c.report(err)
		return nil
	}
	value, err := c.view.Get(nil, key)
	if err != nil && !errors.Is(err, kv.ErrNotFound) {
		return err
	}
	row := Row{}
	if err == nil {
		if row, err = ParseRow(value); err != nil {
			return nil // CheckRow reports malformed counter rows.
		}
	}
	if row.expireAt(int(field)) != at {
		c.report(fmt.Errorf("slot %d: counter row %x field %d expires at %d, but its expiry queue entry has time %d",
			c.slot, key, field, row.expireAt(int(field)), at))
	}
	return nil
}

func (c *checker) checkDedupeExpiry(suffix, _ []byte) error {
	if len(suffix) < 8 {
		c.report(fmt.Errorf("slot %d: key %x in the request ID expiry queue is too short", c.slot, suffix))
		return nil
	}
	return c.requireRow(kindDedupe, suffix[8:], "request %x is queued for expiry with time %x", suffix[8:], suffix[:8])
}

func (c *checker) checkDedupeRecord(suffix, value []byte) error {
	rec, err := parseDedupeRecord(value)
	if err != nil {
		c.report(fmt.Errorf("slot %d: dedupe record %x: %w", c.slot, suffix, err))
		return nil
	}
	order := binary.BigEndian.AppendUint64(nil, uint64(rec.elapsed))
	return c.requireRow(kindDedupeExpiry, append(order, suffix...), "dedupe record %x was created at %d", suffix, rec.elapsed)
}
