package sqlsync

import (
	"database/sql"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// attributeCodec converts an attribute of an edge, and the column that holds it, to the same text. The text
// is empty if the attribute is not set.
type attributeCodec struct {
	fromEdge func(*lianav1.Edge) string
	fromRow  func(string) string
	// absent is what the column stores if the attribute is not set.
	absent sql.NullString
}

// timeUnits maps the suffix of a role such as time_ms to the unit of its numbers.
var timeUnits = map[string]time.Duration{
	"":    time.Microsecond,
	"_s":  time.Second,
	"_ms": time.Millisecond,
	"_us": time.Microsecond,
	"_ns": time.Nanosecond,
}

func (l *edgeLayout) newCodec(def *graph.EdgeTypeDef, c column, t sqltable.ColumnType) (attributeCodec, error) {
	if suffix, ok := strings.CutPrefix(c.role, "time"); ok {
		return timeCodec(t, suffix, (*lianav1.Edge).GetTime, l.defaultTime)
	}
	if suffix, ok := strings.CutPrefix(c.role, "expire_at"); ok {
		return timeCodec(t, suffix, (*lianav1.Edge).GetExpireAt, 0)
	}

	codec := attributeCodec{
		fromRow: func(text string) string { return text },
		absent:  sql.NullString{Valid: !t.Nullable},
	}
	switch kind, name, _ := strings.Cut(c.role, ":"); kind {
	case "prop":
		codec.fromEdge = func(e *lianav1.Edge) string { return e.GetProperties()[name] }
	case "properties":
		codec.fromEdge = func(e *lianav1.Edge) string { return l.formatProperties(e.GetProperties()) }
		codec.fromRow = l.normalizeProperties
		codec.absent.String = "{}"
	case "labels":
		codec.fromEdge = func(e *lianav1.Edge) string { return export.FormatLabels(e.GetLabels()) }
		codec.fromRow = normalizeLabels
		codec.absent.String = "[]"
	case "label":
		if def.Labels == graph.ManyLabels {
			return codec, errors.New("an edge with several labels would need several rows; use the role labels, " +
				"or one target with --label and --where for each label")
		}
		codec.fromEdge = func(e *lianav1.Edge) string { return strings.Join(e.GetLabels(), "") }
	default:
		// The roles type and src_type select rows. Rows with other values would be mistaken for edges.
		return codec, errors.New("this role cannot be written; omit it, select the rows with --where, " +
			"and set the column with --insert-value")
	}
	return codec, nil
}

// timeCodec truncates a time to what its column can hold. missing stands for a row's NULL or invalid time.
func timeCodec(
	t sqltable.ColumnType, suffix string, get func(*lianav1.Edge) int64, missing int64,
) (attributeCodec, error) {
	isDate := t.Precision > 0 && suffix == ""
	if !isDate && !t.IsInteger {
		return attributeCodec{}, errors.New("want an integer column, or a DATETIME or TIMESTAMP column and a role " +
			"without a unit; omit any other column, so that new rows get its default")
	}

	unit := timeUnits[suffix]
	step := max(t.Precision, unit, time.Microsecond).Microseconds()
	format := func(micros int64) string {
		if micros <= 0 {
			return ""
		}
		micros -= micros % step
		if unit == time.Nanosecond {
			return strconv.FormatInt(micros, 10) + "000"
		}
		return strconv.FormatInt(micros/unit.Microseconds(), 10)
	}

	fromRow := func(text string) string {
		n, err := strconv.ParseInt(text, 10, 64)
		switch {
		case err != nil || n <= 0:
			return format(missing)
		case unit == time.Nanosecond:
			return format(n / 1000)
		}
		return text
	}

	return attributeCodec{
		fromEdge: func(e *lianav1.Edge) string { return format(get(e)) },
		fromRow:  fromRow,
		absent:   sql.NullString{String: "0", Valid: !t.Nullable},
	}, nil
}

// formatProperties returns a JSON object of the properties that have no column of their own.
func (l *edgeLayout) formatProperties(properties map[string]string) string {
	properties = maps.Clone(properties)
	for _, c := range l.attributes {
		if name, ok := strings.CutPrefix(c.role, "prop:"); ok {
			delete(properties, name)
		}
	}
	if len(properties) == 0 {
		return ""
	}

	text, _ := json.Marshal(properties) // Encoding strings cannot fail.
	return string(text)
}

func (l *edgeLayout) normalizeProperties(text string) string {
	var properties map[string]string
	if json.Unmarshal([]byte(text), &properties) != nil {
		return text
	}
	return l.formatProperties(properties)
}

func normalizeLabels(text string) string {
	var labels []string
	if json.Unmarshal([]byte(text), &labels) != nil {
		return text
	}
	slices.Sort(labels)
	return export.FormatLabels(slices.Compact(labels))
}
