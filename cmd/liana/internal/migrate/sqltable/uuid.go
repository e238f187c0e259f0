package sqltable

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// An IDFormat says what the bytes of an ID in a binary column stand for.
type IDFormat string

const (
	// formatUUID is the order of java.util.UUID, Hibernate and RFC 9562.
	formatUUID IDFormat = "uuid"
	// formatSwapped is the order of MySQL's UUID_TO_BIN(id, 1), which exchanges the first and the third group.
	formatSwapped IDFormat = "swapped_uuid"
	// formatBytes takes the bytes as the text of the ID.
	formatBytes IDFormat = "bytes"
)

const (
	uuidBytes = 16
	// uuidSampleRows is the number of rows of each table from which the format of a column is determined.
	uuidSampleRows = 1000
)

// IDColumn returns the column of IDs for NAME or NAME:FORMAT, where FORMAT is uuid, swapped_uuid or bytes.
func IDColumn(text string) Column {
	for _, format := range []IDFormat{formatUUID, formatSwapped, formatBytes} {
		if name, found := strings.CutSuffix(text, ":"+string(format)); found {
			return Column{Name: name, IsID: true, Format: format}
		}
	}
	return Column{Name: text, IsID: true}
}

// binaryIDs converts between the values of a binary column and the text of UUIDs. Its methods are exact inverses, so
// a lookup finds every row that a scan has read. The zero value converts nothing.
type binaryIDs struct {
	format IDFormat
	// width is the length of a stored UUID, or 0 if the column is not binary. BINARY(255), which Hibernate 5
	// generates, pads it with zeros.
	width int
}

// newBinaryIDs returns the conversion for a column with a declared type such as "binary(16)".
func newBinaryIDs(format IDFormat, sqlType string) binaryIDs {
	name, length, _ := strings.Cut(strings.TrimSuffix(sqlType, ")"), "(")
	width, _ := strconv.Atoi(length)
	switch {
	case name == "binary" && width >= uuidBytes:
		return binaryIDs{format, width}
	case name == "varbinary" && width >= uuidBytes, name == "bytea":
		return binaryIDs{format, uuidBytes}
	}
	return binaryIDs{}
}

// hasUUIDLength reports whether a stored value consists of 16 bytes and the column's padding.
func (b binaryIDs) hasUUIDLength(value []byte) bool {
	return len(value) == b.width && len(bytes.TrimRight(value, "\x00")) <= uuidBytes
}

func (b binaryIDs) converts() bool { return b.format == formatUUID || b.format == formatSwapped }

// decode returns the ID for a stored value. A value of another length is unchanged.
func (b binaryIDs) decode(v []byte) []byte {
	if !b.converts() || !b.hasUUIDLength(v) {
		return v
	}
	if b.format == formatSwapped {
		v = slices.Concat(v[4:8], v[2:4], v[:2], v[8:])
	}
	return fmt.Appendf(nil, "%x-%x-%x-%x-%x", v[:4], v[4:6], v[6:8], v[8:10], v[10:uuidBytes])
}

// encode returns the stored values that decode to an ID.
func (b binaryIDs) encode(id string) (values []string) {
	if b.converts() && uuidText.MatchString(id) {
		v, _ := hex.DecodeString(strings.ReplaceAll(id, "-", "")) // The expression has checked the digits.
		if b.format == formatSwapped {
			v = slices.Concat(v[6:8], v[4:6], v[:4], v[8:])
		}
		values = append(values, string(v)+strings.Repeat("\x00", b.width-uuidBytes))
	}
	if !b.converts() || !b.hasUUIDLength([]byte(id)) {
		values = append(values, id)
	}
	return values
}

func isText(value string) bool {
	return utf8.ValidString(value) && !strings.ContainsFunc(value, unicode.IsControl)
}

// chooseFormats sets the format of each binary ID column for which the selection states none.
func (s *Set) chooseFormats(ctx context.Context) error {
	for i, column := range s.Tables[0].columns {
		if column.Format != "" {
			continue
		}
		tables := slices.DeleteFunc(slices.Clone(s.Tables), func(t *Table) bool { return t.ids[i].width == 0 })
		if len(tables) == 0 {
			continue
		}

		sample := make(map[string]bool)
		for _, t := range tables {
			statement := fmt.Sprintf("SELECT %s%s LIMIT %d", t.names[i], t.from(""), uuidSampleRows)
			records, err := t.db.query(ctx, statement)
			if err != nil {
				return fmt.Errorf("reading table %s: %w", t.name, err)
			}

			for _, values := range records {
				if v := values[0]; t.ids[i].hasUUIDLength(v) {
					sample[string(v[:uuidBytes])] = true
				} else if v != nil {
					sample[string(v)] = true
				}
			}
		}

		format, err := evidentFormat(column.Name, slices.Sorted(maps.Keys(sample)))
		if err != nil {
			return err
		}
		if format == formatUUID {
			tables[0].db.logf("reading the column %s as UUIDs, in the byte order of Java", column.Name)
		}
		for _, t := range tables {
			t.ids[i].format = format
		}
	}
	return nil
}

// evidentFormat returns the format of a column from its distinct values, or an error that asks the user for it. Only
// one in eight hashes, ULIDs or addresses has the version and the variant of a UUID.
func evidentFormat(column string, sample []string) (IDFormat, error) {
	var opaque, standard, swapped int
	var example []byte
	for _, v := range sample {
		if len(v) != uuidBytes || isText(strings.TrimRight(v, "\x00")) {
			continue
		}
		opaque++
		example = []byte(v)

		version := v[6] >> 4
		if version >= 1 && version <= 8 && v[8]>>6 == 2 {
			standard++
		}

		// UUID_TO_BIN moves the version to the start, and leaves in its place digits that may look like a version.
		// Applications generate their keys with these three versions.
		if first := v[0] >> 4; first == 1 || first == 4 || first == 7 {
			swapped++
		}
	}

	// A few odd values, such as the nil UUID, do not decide.
	isUsual := func(n int) bool { return 10*n >= 9*len(sample) }
	switch {
	case len(sample) == 0:
		return "", fmt.Errorf("the binary column %s has no values that show its format; "+
			"write %[1]s:uuid, %[1]s:swapped_uuid or %[1]s:bytes in the columns", column)
	case !isUsual(opaque):
		return formatBytes, nil
	case isUsual(standard) && !isUsual(swapped):
		return formatUUID, nil
	}
	return "", fmt.Errorf("the values of the binary column %s, such as 0x%X, do not show which IDs they stand for; "+
		"in the columns, write %[1]s:uuid if the application calls that ID %[3]s, or %[1]s:swapped_uuid if it uses "+
		"UUID_TO_BIN(id, 1) and calls it %[4]s; write %[1]s:bytes for text in an id_wrapper; "+
		"for any other encoding, read a view that returns the IDs as text", column, example,
		binaryIDs{formatUUID, uuidBytes}.decode(example), binaryIDs{formatSwapped, uuidBytes}.decode(example))
}
