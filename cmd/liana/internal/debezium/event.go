package debezium

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"

	"github.com/lianadb/liana/cmd/liana/internal/datafile"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
)

// envelope is the value of a change event. If the converter includes schemas, Payload wraps the rest.
type envelope struct {
	Payload       *envelope
	Op            string
	Before, After map[string]json.RawMessage
	Source        sqltable.Origin
}

var errTruncated = errors.New(`the table was truncated; delete its edges with "liana verify" and --full --repair`)

// marker reports whether the event is for a marker table. The marker is empty if its row was deleted.
func (e *envelope) marker() (marker string, ok bool) {
	if e.After == nil {
		return "", e.Before[sqltable.MarkerColumn] != nil
	}

	value, ok := e.After[sqltable.MarkerColumn]
	if !ok || json.Unmarshal(value, &marker) != nil {
		return "", false
	}
	return marker, true
}

// decodeEnvelope returns an error unless value is a change event.
func decodeEnvelope(value []byte) (*envelope, error) {
	e := new(envelope)
	err := json.Unmarshal(value, e)
	if e.Payload != nil {
		e = e.Payload
	}

	isChange := e.Op == "t" || e.Before != nil || e.After != nil
	if err != nil || !isChange {
		return nil, errors.New("the record is not a Debezium change event in JSON; " +
			"use JsonConverter, and do not flatten the events with ExtractNewRecordState")
	}
	return e, nil
}

// keys returns the keys that the row of the event had before and after the change. It omits a
// key that has a NULL, which is not an edge. names lists the key columns, and locate finds their table.
func (e *envelope) keys(
	names []string, locate func(sqltable.Origin) (migrate.Location, error),
) (keys []migrate.Change, _ error) {
	location, err := locate(e.Source)
	if err != nil {
		return nil, err
	}
	if e.Op == "t" {
		return nil, errTruncated
	}

nextImage:
	for side, image := range []map[string]json.RawMessage{e.Before, e.After} {
		var key migrate.RowKey
		for i, name := range names {
			if image == nil || string(image[name]) == "null" {
				continue nextImage
			}
			if key[i], err = decodeValue(image[name], location.KeyTypes[i]); err != nil {
				return nil, fmt.Errorf("column %s: %w", name, err)
			}
		}
		keys = append(keys, migrate.Change{Key: key, Present: side == 1, Tables: location.Tables})
	}

	if len(keys) == 2 && keys[0].Key == keys[1].Key {
		return keys[1:], nil
	}
	return keys, nil
}

var (
	literal     = regexp.MustCompile(`^(-?\d+|true|false)$`)
	binaryType  = regexp.MustCompile(`BINARY|BLOB|BYTEA`)
	decimalType = regexp.MustCompile(`NUMERIC|DECIMAL|UNSIGNED BIGINT`)
)

// decodeValue converts a value of a column to the text that the database returns for it. It uses the
// column's type instead of the event's schema, which is optional.
func decodeValue(value json.RawMessage, sqlType string) (text string, err error) {
	var decimal struct { // PostgreSQL's NUMERIC without a precision
		Scale int
		Value json.RawMessage
	}
	switch {
	case value == nil:
		return "", errors.New("the event lacks it; check its case in --columns, and the connector's column filters")
	case literal.Match(value):
		// By default, Debezium stores an unsigned BIGINT in a signed integer.
		if n, err := strconv.ParseInt(string(value), 10, 64); err == nil && sqlType == "UNSIGNED BIGINT" {
			return strconv.FormatUint(uint64(n), 10), nil
		}
		return string(value), nil
	case value[0] == '{' && json.Unmarshal(value, &decimal) == nil && decimal.Scale == 0:
		return decodeValue(decimal.Value, sqlType)
	case json.Unmarshal(value, &text) != nil:
		return "", fmt.Errorf("want an integer or a string, got %.80s; decimal.handling.mode must not be double, "+
			"which rounds IDs", value)
	}

	if err := datafile.CheckJSONText(value); err != nil {
		return "", err
	}

	// A decimal is either digits or its two's complement in Base64, which starts with a letter if it is positive.
	isDecimal := decimalType.MatchString(sqlType) && !literal.MatchString(text)
	if !isDecimal && !binaryType.MatchString(sqlType) {
		return text, nil
	}

	data, err := base64.StdEncoding.DecodeString(text)
	if !isDecimal {
		return string(data), err
	}

	n := new(big.Int).SetBytes(data)
	if n.BitLen() == 8*len(data) {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(n.BitLen())))
	}
	return n.String(), err
}
