package migrate

import (
	"bytes"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxPropertyBytes is the API's limit on the total size of an edge's property names and values.
const maxPropertyBytes = 1024

// maxFutureTime is how far a row's time may be ahead of the local clock. The server allows only
// five minutes; the larger limit tolerates a wrong local clock.
const maxFutureTime = 24 * time.Hour

// columnParser stores one field of a row in m, or returns a *rowError.
type columnParser func(m *lianav1.Mutation, field []byte) error

// Mapping converts rows to mutations. Its exported fields are saved in checkpoints, so that an
// import restarts from the beginning if they change.
type Mapping struct {
	Type      string `json:"type"`
	From      string `json:"from"`
	To        string `json:"to"` // comma-separated TYPE or TYPE=VALUE entries
	Columns   string `json:"columns"`
	Delimiter string `json:"delimiter"`
	Header    bool   `json:"header"`

	vertices  vertexColumns
	symmetric bool // set by bindSchema
	columns   []columnParser
	typeIndex int   // index of the type column, or -1
	maxTime   int64 // latest accepted time, in microseconds
}

// FileColumnRoles lists the valid entries of Mapping.Columns, for help and error messages.
const FileColumnRoles = "src, dst, dst_type, time_s, time_ms, time_us, time, type, properties, prop:NAME or - (ignore)"

// compile validates the mapping and builds its column parsers.
func (m *Mapping) compile(now time.Time) error {
	for flag, value := range map[string]string{"--type": m.Type, "--from": m.From, "--to": m.To} {
		if value == "" {
			return cli.Usagef("%s is required: specify the edge type with --type, and its vertex types with --from and --to", flag)
		}
	}
	if unescaped, ok := strings.CutSuffix(m.Delimiter, `\t`); ok {
		m.Delimiter = unescaped + "\t"
	}
	if m.Delimiter == "" || strings.ContainsAny(m.Delimiter, "\"\r\n") || !utf8.ValidString(m.Delimiter) {
		return cli.Usagef("--delimiter: want one or more characters other than quotes and line breaks, got %q", m.Delimiter)
	}
	m.maxTime = now.Add(maxFutureTime).UnixMicro()
	names := strings.Split(m.Columns, ",")
	m.typeIndex = slices.Index(names, "type")
	var times int
	for i, name := range names {
		if strings.HasPrefix(name, "time") {
			times++
		}
		if name != "-" && slices.Contains(names[:i], name) {
			return cli.Usagef("--columns: %q is given twice", name)
		}
		column := m.parserFor(name)
		if strings.HasPrefix(name, "time") {
			column = rejectNull(name, column)
		}
		if column == nil {
			return cli.Usagef("--columns: want names separated by commas, each one of %s; got %q", FileColumnRoles, name)
		}
		m.columns = append(m.columns, column)
	}
	if times > 1 || !slices.Contains(names, "src") || !slices.Contains(names, "dst") {
		return cli.Usagef("--columns: want src and dst once each, and at most one time column; got %q", m.Columns)
	}
	var err error
	m.vertices, err = newVertexColumns(m.From, m.To, names)
	return err
}

// parserFor returns the parser for a column role, or nil if the role is unknown.
func (m *Mapping) parserFor(name string) columnParser {
	switch name {
	case "-", "src", "dst", "dst_type", "type": // The apply method reads the vertices and the type.
		return func(*lianav1.Mutation, []byte) error { return nil }
	case "time_s":
		return m.timeColumn(name, 1_000_000)
	case "time_ms":
		return m.timeColumn(name, 1000)
	case "time_us":
		return m.timeColumn(name, 1)
	case "time":
		return m.anyTimeColumn()
	case "properties":
		return propertiesColumn
	}
	if property, ok := strings.CutPrefix(name, "prop:"); ok && property != "" && utf8.ValidString(property) {
		return propertyColumn(property)
	}
	return nil
}

// rejectNull wraps c so that it rejects SQL NULL values.
func rejectNull(name string, c columnParser) columnParser {
	if c == nil {
		return nil
	}
	return func(m *lianav1.Mutation, field []byte) error {
		if field == nil {
			return rejectf("%s: must not be NULL", name)
		}
		return c(m, field)
	}
}

// timeColumn returns a parser for integer timestamps. scale is the number of microseconds per unit.
func (m *Mapping) timeColumn(name string, scale int64) columnParser {
	return func(mutation *lianav1.Mutation, field []byte) error {
		n, err := strconv.ParseInt(string(field), 10, 64)
		if err != nil {
			return rejectf("%s: %q is not a 64-bit integer", name, field)
		}
		if n > math.MaxInt64/scale {
			return rejectf("%s: %d is out of range", name, n)
		}
		return m.setTime(mutation, name, max(n, 0)*scale)
	}
}

// anyTimeColumn parses RFC 3339 or microseconds since 1970.
func (m *Mapping) anyTimeColumn() columnParser {
	micros := m.timeColumn("time", 1)
	return func(mutation *lianav1.Mutation, field []byte) error {
		if t, err := time.Parse(time.RFC3339Nano, string(field)); err == nil {
			return m.setTime(mutation, "time", t.UnixMicro())
		}
		if len(bytes.Trim(field, "-0123456789")) > 0 {
			return rejectf("time: %q is neither RFC 3339 nor microseconds since 1970", field)
		}
		return micros(mutation, field)
	}
}

// setTime validates and stores a time. It rejects 0, which the server would read as the current
// time.
func (m *Mapping) setTime(mutation *lianav1.Mutation, name string, micros int64) error {
	if micros <= 0 {
		return rejectf("%s: the time is not after 1970-01-01T00:00:00Z", name)
	}
	if micros > m.maxTime {
		return rejectf("%s: the time %s is in the future", name, cli.FormatTime(micros))
	}
	mutation.Time = micros
	return nil
}

// propertiesColumn parses a JSON object of strings. An empty field sets no properties.
func propertiesColumn(m *lianav1.Mutation, field []byte) error {
	if len(field) == 0 {
		return nil
	}
	if !utf8.Valid(field) {
		return rejectf("properties: not valid UTF-8")
	}
	var properties map[string]string
	if err := json.Unmarshal(field, &properties); err != nil {
		return rejectf("properties: want a JSON object of strings: %v", err)
	}
	for name, value := range properties {
		if err := setProperty(m, name, value); err != nil {
			return err
		}
	}
	return nil
}

// propertyColumn parses one property. An empty field leaves it unset.
func propertyColumn(name string) columnParser {
	return func(m *lianav1.Mutation, field []byte) error {
		if len(field) == 0 {
			return nil
		}
		return setProperty(m, name, string(field))
	}
}

func setProperty(m *lianav1.Mutation, name, value string) error {
	if !utf8.ValidString(value) {
		return rejectf("property %s: not valid UTF-8", name)
	}
	if m.Properties == nil {
		m.Properties = make(map[string]string)
	}
	m.Properties[name] = value
	return nil
}

// apply fills mutation from the fields of a row. It sets the source and destination first, because
// Verify must identify the edge even if another field is invalid.
func (m *Mapping) apply(mutation *lianav1.Mutation, fields [][]byte) error {
	if len(fields) != len(m.columns) {
		return rejectf("the row has %s, want %d", cli.Plural(len(fields), "field"), len(m.columns))
	}
	mutation.Op, mutation.Type = lianav1.MutationOp_ADD, m.Type
	err := m.vertices.apply(mutation, fields)
	// Another edge type usually has other vertex types too, so its error takes precedence.
	if m.typeIndex >= 0 && string(fields[m.typeIndex]) != m.Type {
		return rejectf("type: want %[1]s, got %[2]q; an import reads one edge type, so create the file with `liana export edges --type %[1]s`",
			m.Type, fields[m.typeIndex])
	}
	if err != nil {
		return err
	}
	for i, column := range m.columns {
		if err := column(mutation, fields[i]); err != nil {
			return err
		}
	}
	var size int
	for name, value := range mutation.Properties {
		size += len(name) + len(value)
	}
	if size > maxPropertyBytes {
		return rejectf("the properties are %d bytes long; the limit is %d", size, maxPropertyBytes)
	}
	return nil
}
