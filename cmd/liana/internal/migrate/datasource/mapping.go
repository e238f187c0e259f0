package datasource

import (
	"cmp"
	"encoding/json/v2"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/graph"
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
	Type    string `json:"type"`
	From    string `json:"from"`
	To      string `json:"to"` // comma-separated TYPE or TYPE=VALUE entries
	Columns string `json:"columns"`
	Label   string `json:"label,omitempty"` // the label of every row, or LABEL=VALUE pairs for the label column

	zone   *time.Location // see timeParser.zone
	format dateFormat
	// assumesUTC is true if the user has not chosen the zone. zoneUser then names what needs that choice, or is empty.
	assumesUTC bool
	zoneUser   string
	ids        idFormat
	syntax     optionSyntax
	// labelOf translates the values of the label column. It is nil if they are the labels.
	labelOf map[string]string
	// allowDamaged accepts text that looks as if another tool had damaged it.
	allowDamaged bool
	// allow1970 accepts times in 1970. defaultTime, which stands in for a missing time, is always accepted.
	allow1970   bool
	defaultTime int64
	// hasChosenDefault is true if the user has set defaultTime. It then also stands in for a missing time column.
	hasChosenDefault bool
	unitAdvice       string // overrides columnUnitAdvice
	vertices         vertexColumns
	def              graph.EdgeTypeDef // set by bindSchema
	duplicates       string            // the value of --duplicates, set by prepare
	hasTime          bool
	provides         Attributes
	columns          []columnParser
	typeIndex        int   // index of the type column, or -1
	maxTime          int64 // latest accepted time, in microseconds
}

// FileColumnRoles lists the valid entries of Mapping.Columns, for help and error messages.
const FileColumnRoles = "src, dst, time, time_s, time_ms, time_us, time_ns, type, src_type, dst_type, properties, " +
	"prop:NAME, " + attributeRoles + " or - (no role)"

// compile validates the mapping and builds its column parsers.
func (m *Mapping) compile(now time.Time) error {
	s := m.syntax
	for _, option := range [][2]string{{"edge-type", m.Type}, {"from", m.From}, {"to", m.To}} {
		if option[1] == "" {
			return cli.Usagef("%s is required: specify the edge type with %s, and its vertex types with %s and %s",
				s.name(option[0]), s.mention("edge-type"), s.mention("from"), s.mention("to"))
		}
	}

	columns := s.name("columns")
	roles := FileColumnRoles
	if s == asKeys {
		roles = TableColumnRoles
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
			return cli.Usagef("%s: %q is given twice", columns, name)
		}

		column := m.parserFor(name)
		if column == nil {
			return cli.Usagef("%s: want roles such as %s; got %q", columns, roles, name)
		}
		m.columns = append(m.columns, column)
	}

	if times > 1 || !slices.Contains(names, "src") || !slices.Contains(names, "dst") {
		return cli.Usagef("%s: want src and dst once each, and at most one time column; got %q; "+
			"list all roles, because none is then taken from a column's name", columns, m.Columns)
	}
	m.hasTime = times > 0

	err := m.compileAttributes(names)
	if err != nil {
		return err
	}
	m.vertices, err = newVertexColumns(m.From, m.To, names, m.syntax)
	return err
}

// parserFor returns the parser for a column role, or nil if the role is unknown.
func (m *Mapping) parserFor(name string) columnParser {
	switch name {
	case "-", "src", "dst", "dst_type", "type": // The apply method reads the vertices and the type.
		return func(*lianav1.Mutation, []byte) error { return nil }
	case "src_type":
		return m.checkSourceType
	case "properties":
		return propertiesColumn
	case "label":
		return m.labelColumn
	case "labels":
		return labelsColumn
	}

	if suffix, ok := strings.CutPrefix(name, "expire_at"); ok && isTimeRole("time"+suffix) {
		return m.expiryColumn(name, timeUnits["time"+suffix])
	}
	if unit, ok := timeUnits[name]; ok {
		return m.timeColumn(name, unit)
	}
	if property, ok := strings.CutPrefix(name, "prop:"); ok && property != "" && utf8.ValidString(property) {
		return propertyColumn(property)
	}
	return nil
}

func (m *Mapping) checkSourceType(_ *lianav1.Mutation, field []byte) error {
	if string(field) != m.From {
		return rejectf("src_type: want %s, got %q", m.From, field)
	}
	return nil
}

func (m *Mapping) newTimeParser(unit timeUnit) *timeParser {
	return &timeParser{unit: unit, zone: m.zone, format: m.format, syntax: m.syntax, allow1970: m.allow1970}
}

// timeColumn returns a parser for dates, and for numbers in the given unit.
func (m *Mapping) timeColumn(name string, unit timeUnit) columnParser {
	parser := m.newTimeParser(unit)
	return func(mutation *lianav1.Mutation, field []byte) error {
		if field == nil {
			return rejectf("%s: must not be NULL", name)
		}

		micros, err := parser.parse(field)
		if err != nil {
			return rejectf("%s: %v", name, err)
		}
		if parser.usedZone && m.zoneUser != "" {
			return errNeedsZone(name, field, m.zoneUser)
		}
		return m.setTime(mutation, name, micros)
	}
}

// earlyTimeError rejects a row whose time is in 1970. A present-day time ends up there if it is read
// in a unit that is too small. So does a compact date, such as 20240607, that is read as seconds.
type earlyTimeError struct {
	error
	micros int64
}

func (e *earlyTimeError) Unwrap() error { return e.error }

// setTime validates and stores a time. It rejects 0, which the server would read as the current
// time.
func (m *Mapping) setTime(mutation *lianav1.Mutation, name string, micros int64) error {
	if micros <= 0 {
		return rejectf("%s: the time is not after 1970-01-01T00:00:00Z", name)
	}
	if micros < graph.StartOf1971 && !m.allow1970 && micros != m.defaultTime {
		return &earlyTimeError{
			rejectf("%s: the time %s is in 1970; check the unit, or use %s",
				name, cli.FormatTime(micros), m.syntax.enable("allow-1970")),
			micros,
		}
	}
	if micros > m.maxTime {
		return rejectf("%s: the time %s is in the future; check the unit (%s)",
			name, cli.FormatTime(micros), cmp.Or(m.unitAdvice, columnUnitAdvice))
	}
	mutation.Time = micros
	return nil
}

// propertiesColumn parses a JSON object of strings. An empty field sets no properties.
func propertiesColumn(m *lianav1.Mutation, field []byte) error {
	if len(field) == 0 {
		return nil
	}
	var properties map[string]string
	if err := json.Unmarshal(field, &properties); err != nil {
		return rejectf("properties: want a JSON object of strings: %s", datafile.DescribeJSONError(err))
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
		return rejectf("property %s: not valid UTF-8; export the original data as UTF-8", name)
	}
	if m.Properties == nil {
		m.Properties = make(map[string]string)
	}
	m.Properties[name] = value
	return nil
}

// applyColumns sets the time and the attributes of mutation from the fields of a row.
func (m *Mapping) applyColumns(mutation *lianav1.Mutation, fields [][]byte) error {
	for i, column := range m.columns {
		if err := column(mutation, fields[i]); err != nil {
			return err
		}
	}
	return nil
}

// Apply fills mutation from the fields of a row. It sets the source and destination first, because
// a comparison must identify the edge even if another field is invalid.
func (m *Mapping) Apply(mutation *lianav1.Mutation, fields [][]byte) error {
	if len(fields) != len(m.columns) {
		return rejectf("the row has %s, want %d", cli.Plural(len(fields), "field"), len(m.columns))
	}

	mutation.Op = lianav1.MutationOp_ADD
	mutation.Type = m.Type
	err := m.vertices.apply(mutation, fields)
	// Another edge type usually has other vertex types too, so its error takes precedence.
	if m.typeIndex >= 0 && string(fields[m.typeIndex]) != m.Type {
		return rejectf("type: want %s, got %q; to import all edge types of a file, omit --edge-type, --from and --to; "+
			"if the column does not hold edge types, list only the other columns in --columns",
			m.Type, fields[m.typeIndex])
	}
	if err != nil {
		return err
	}

	if !m.ids.keepOthers && m.vertices.hasPrefixedID(mutation) {
		return m.ids.prefixError()
	}

	if err := m.applyColumns(mutation, fields); err != nil {
		return err
	}

	var size int
	for name, value := range mutation.Properties {
		size += len(name) + len(value)
	}
	if size > maxPropertyBytes {
		return rejectf("the properties are %d bytes long; the limit is %d", size, maxPropertyBytes)
	}

	if !m.allowDamaged {
		if err := m.rejectDamagedEdge(mutation); err != nil {
			return err
		}
	}
	return m.applyOptions(mutation)
}
