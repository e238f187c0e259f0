package datasource

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
)

// recordKind describes the columns of either edge files or counter files.
type recordKind struct {
	// exports holds the --columns value that reads each format of "liana export".
	exports map[datafile.Format]string
	// exportExtras lists the columns that follow in some exports.
	exportExtras []string
	// csvExtras lists the columns that follow exportExtras in the latest version of CSV exports.
	csvExtras []string
	// aliases maps each role to the normalized column names that select it if --columns is omitted.
	aliases map[string][]string
	// required lists the roles that must be found among the column names.
	required []string
	// withoutHeader is the default of --columns for delimited text that has two columns and no header, or "".
	withoutHeader string
	// example is the --columns value that errors suggest.
	example string
}

// edgeKind returns the columns of an edge file. from and to are the values of --from and --to.
func edgeKind(from, to string) recordKind {
	src := []string{"src", "srcid", "source", "sourceid", "from", "fromid", "fromnodeid", "follower", "followerid"}
	dst := []string{
		"dst", "dstid", "destination", "target", "targetid", "to", "toid", "tonodeid", "followee", "followeeid",
	}

	// A vertex type identifies a column only if it occurs at one end of the edges.
	var toNames []string
	for entry := range strings.SplitSeq(to, ",") {
		name, _, _ := strings.Cut(entry, "=")
		toNames = append(toNames, normalizeName(name))
	}
	from = normalizeName(from)
	if from != "" && !slices.Contains(toNames, from) {
		src = append(src, from, from+"id")
		if len(toNames) == 1 {
			dst = append(dst, toNames[0], toNames[0]+"id")
		}
	}

	return recordKind{
		exports: map[datafile.Format]string{
			datafile.Delimited: export.EdgeColumns,
			datafile.JSONLines: "src_type=src.type,src=src.id,type,dst_type=dst.type,dst=dst.id,time,properties",
			datafile.Parquet:   "src_type,src=src_id,type,dst_type,dst=dst_id,time,properties",
		},
		exportExtras: strings.Split(export.AttributeColumns, ","),
		aliases: map[string][]string{
			"label":      {"label"},
			"labels":     {"labels"},
			"expire_at":  {"expireat", "expiresat"},
			"src":        src,
			"dst":        dst,
			"type":       {"type", "edgetype"},
			"properties": {"properties"},
			"src_type":   {"srctype"},
			"dst_type":   {"dsttype", "targettype"},
			"time":       {"time", "timestamp", "ts", "date", "datetime", "created", "createdat", "creationdate"},
			"time_s":     {"times"},
			"time_ms":    {"timems"},
			"time_us":    {"timeus"},
			"time_ns":    {"timens"},
		},
		required:      []string{"src", "dst"},
		withoutHeader: "src,dst",
		example:       "src=NAME,dst=NAME",
	}
}

// counterKind returns the columns of a counter file. Its example suggests a key only if the flags name
// no vertex type or metric, because an ID that is read as a key would silently become a free-form counter.
func counterKind(vertexType, metric string) recordKind {
	example := "vertex_id=NAME,value=NAME"
	if vertexType == "" {
		example += " --vertex-type TYPE"
	}
	if metric == "" {
		example += " --metric METRIC"
	}
	if vertexType == "" && metric == "" {
		example += " for the counters of vertices, or with --columns key=NAME,value=NAME for free-form counters"
	}

	kind := recordKind{
		exports: map[datafile.Format]string{
			datafile.Delimited: export.CounterColumns,
			datafile.JSONLines: "vertex_type=vertex.type,vertex_id=vertex.id,metric,key,binary_key,value,expire_at",
			datafile.Parquet:   "vertex_type,vertex_id,metric,key,binary_key,value,expire_at",
		},
		exportExtras: strings.Split(export.PeriodColumns, ","),
		csvExtras:    []string{export.ExactKeyColumn},
		aliases: map[string][]string{
			"vertex":      {"vertex"},
			"vertex_type": {"vertextype"},
			"vertex_id":   {"vertexid"},
			"metric":      {"metric"},
			"key":         {"key"},
			"binary_key":  {"binarykey"},
			"value":       {"value", "count"},
			"expire_at":   {"expireat"},

			"day":           {}, // Only --columns selects it, because the rows of a file of totals may have a day too.
			"period_start":  {"periodstart"},
			"period_end":    {"periodend"},
			"periods_since": {"periodssince"},
		},
		required:      []string{"value"},
		withoutHeader: "key,value",
		example:       example,
	}
	if vertexType != "" {
		kind.required = []string{"vertex_id", "value"}
		kind.withoutHeader = ""
	}
	return kind
}

// normalizeName makes user_id, user-id, userId and User.id equal.
func normalizeName(name string) string {
	return strings.NewReplacer("_", "", "-", "", ".", "", " ", "").Replace(strings.ToLower(name))
}

// roleOf returns the role that a column name suggests, or "".
func (k recordKind) roleOf(name string) (found string) {
	name = normalizeName(name)
	for role, aliases := range k.aliases {
		if slices.Contains(aliases, name) {
			if found != "" { // A vertex type has a name such as "target".
				return ""
			}
			found = role
		}
	}
	return found
}

// idColumnName matches names such as id, user_id, Person.id and userId.
var idColumnName = regexp.MustCompile(`^([A-Za-z_. -]*([_. -](?i:id)|[a-z]I[dD])|(?i:id))$`)

// looksLikeHeader reports whether at least two values are column names, and none is a number.
// Otherwise a header would be imported as an edge if the IDs are strings. If roles is not nil, only
// the columns that never hold a type name are considered.
func (k recordKind) looksLikeHeader(values, roles []string) bool {
	var names int
	for i, value := range values {
		if i < len(roles) && (roles[i] == "-" || strings.HasSuffix(roles[i], "type")) {
			continue
		}
		if k.roleOf(value) != "" || idColumnName.MatchString(value) {
			names++
		}
	}
	return names >= 2 && !slices.ContainsFunc(values, isNumber)
}

// columnName matches text that could name a column: it is empty, or has letters and at most a small
// number, as in node1.
var columnName = regexp.MustCompile(`^$|^\D*\pL(\D*|[_ .-]?\d\d?\D*)$`)

func isNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789.") == "" }

// exportColumns returns the entries of --columns that read the file if it is an export. Any line of
// JSON Lines may have the extra keys.
func (k recordKind) exportColumns(file *datafile.File) []string {
	entries := strings.Split(k.exports[file.Format], ",")
	if file.Format == datafile.JSONLines || len(file.Names) > len(entries) {
		entries = append(entries, k.exportExtras...)
	}
	if file.Format == datafile.Delimited && len(file.Names) > len(entries) {
		entries = append(entries, k.csvExtras...)
	}
	return entries
}

// isExport reports whether the file has the columns that "liana export" writes.
func (k recordKind) isExport(file *datafile.File) bool {
	entries := k.exportColumns(file)
	if file.Format != datafile.JSONLines && len(entries) != len(file.Names) {
		return false
	}
	return !slices.ContainsFunc(entries, func(entry string) bool {
		optional := file.Format == datafile.JSONLines && slices.Contains(k.exportExtras, entry)
		return !optional && lacksExportColumn(file, entry)
	})
}

// lacksExportColumn reports whether the file lacks the column of an entry of recordKind.exports.
func lacksExportColumn(file *datafile.File, entry string) bool {
	_, name := splitColumn(entry)
	if parent, _, _ := strings.Cut(name, "."); parent == "vertex" { // It is null if the counter has a key.
		name = parent
	}
	return !slices.Contains(file.Names, name)
}

// splitColumn splits ROLE=NAME. Without a name, the column is named after its role or property.
func splitColumn(entry string) (role, name string) {
	role, name, found := strings.Cut(entry, "=")
	if !found {
		name = strings.TrimPrefix(role, "prop:")
	}
	return role, name
}

// fileColumns assigns roles to the columns of a file.
type fileColumns struct {
	// roles has one element for each selected column that has a role, and then one for each constant.
	roles     []string
	constants [][]byte
	selection datafile.Selection
	// spec is a --columns value that selects the same columns.
	spec []string
	// isExport is true if the file has the columns of "liana export".
	isExport bool
	// notices describe the decisions that the user did not make explicitly.
	notices []string
	// mayBeHeader is true if the first row is read as data although it could be a header.
	mayBeHeader bool
	// explicit is true if --columns assigned the roles.
	explicit bool
	// conditions has one element for each column of selection after those that have a role.
	conditions [][]condition
}

func (c *fileColumns) hasTime() bool { return slices.ContainsFunc(c.roles, isTimeRole) }

// fromFile returns the number of roles whose values are in the file.
func (c *fileColumns) fromFile() int { return len(c.roles) - len(c.constants) }

// cutConstant splits an entry of --columns that has the form ROLE:=VALUE.
func cutConstant(entry string) (role, value string, ok bool) {
	role, value, found := strings.Cut(entry, "=")
	role, isConstant := strings.CutSuffix(role, ":")
	return role, value, found && isConstant
}

// resolveColumns interprets --columns and --header for a file. header is nil if the flag is omitted.
func resolveColumns(file *datafile.File, kind recordKind, spec string, header *bool) (*fileColumns, error) {
	var entries, constants []string
	for entry := range strings.SplitSeq(spec, ",") {
		if _, _, ok := cutConstant(entry); ok {
			constants = append(constants, entry)
		} else if spec != "" {
			entries = append(entries, entry)
		}
	}
	if len(constants) > 0 && len(entries) == 0 {
		return nil, cli.Usagef("--columns: want the columns of the file beside the constants, got only %q", spec)
	}

	c, err := selectColumns(file, kind, entries, header)
	if err != nil {
		return nil, err
	}

	for _, entry := range constants {
		role, value, _ := cutConstant(entry)
		if value == "" { // An unset shell variable must not be imported.
			return nil, cli.Usagef("--columns: want a value after %s", entry)
		}
		c.roles = append(c.roles, role)
		c.constants = append(c.constants, []byte(value))
		c.spec = append(c.spec, entry)
	}
	return c, nil
}

// selectColumns is like resolveColumns for the entries of --columns that are not constants.
func selectColumns(file *datafile.File, kind recordKind, entries []string, header *bool) (*fileColumns, error) {
	spec := strings.Join(entries, ",")
	emptyExport := file.Empty && spec == ""
	c := &fileColumns{isExport: kind.isExport(file) || emptyExport, explicit: spec != ""}
	c.selection = datafile.Selection{Width: len(file.Names), Verbatim: c.isExport}
	named := file.Format != datafile.Delimited || strings.Contains(spec, "=")

	if header != nil {
		c.selection.Header = *header
	} else {
		c.selection.Header = named || c.isExport || kind.looksLikeHeader(file.Names, entries)
		hasOneColumn := len(file.Names) == 1 && len(entries) == 1 // The other roles have constants.
		c.mayBeHeader = !c.selection.Header && (len(file.Names) > 1 || hasOneColumn) &&
			!slices.ContainsFunc(file.Names, func(value string) bool { return !columnName.MatchString(value) })
	}

	hasThirdColumn := len(file.Names) > 2 && strings.Join(file.Names[2:], "") != ""
	switch hasNames := c.selection.Header || file.Format != datafile.Delimited; {
	case named && !hasNames:
		return nil, cli.Usagef("--columns: ROLE=NAME requires a header, but --header is false")
	case spec == "" && c.isExport:
		return c, c.byName(file, kind, kind.exportColumns(file))
	case spec == "" && hasNames:
		return c, c.infer(file, kind)
	case named:
		return c, c.byName(file, kind, entries)
	case spec == "" && (hasThirdColumn || kind.withoutHeader == ""):
		return nil, kind.undecided("the columns have no names that tell their roles")
	}

	if header == nil && c.selection.Header {
		c.notices = append(c.notices, fmt.Sprintf("skipping the header %q (use --header=false if it is data)",
			file.Names))
	}
	return c, c.byPosition(file, kind, strings.Split(cmp.Or(spec, kind.withoutHeader), ","))
}

// undecided returns the error for columns whose roles are unclear for the given reason.
func (k recordKind) undecided(reason string) error {
	return cli.Usagef("%s; choose with --columns %s; without a header, list the role of each field in order",
		reason, k.example)
}

func (c *fileColumns) add(role, name string, index int) {
	c.roles = append(c.roles, role)
	nested := role == "properties" || role == "labels" || strings.HasPrefix(role, "prop:")
	c.selection.Columns = append(c.selection.Columns, datafile.Column{Name: name, Index: index, Nested: nested})
}

// byPosition assigns one role to each field. It rejects a header that has src and dst the other way around.
func (c *fileColumns) byPosition(file *datafile.File, kind recordKind, roles []string) error {
	c.spec = roles
	c.selection.Width = len(roles)
	for i, role := range roles {
		if role == "-" {
			continue
		}
		c.add(role, "", i)

		if !c.selection.Header || i >= len(file.Names) {
			continue
		}
		name := file.Names[i]
		if areOppositeEnds(role, kind.roleOf(name)) {
			return cli.Usagef("--columns: column %d is read as %s, but the header calls it %q; "+
				"omit --columns, or select the columns by name, as in %s", i+1, role, name, kind.example)
		}
	}
	return nil
}

// findColumn returns the index of a column, or -1. An exact match takes precedence over one that ignores case.
func findColumn(names []string, name string) (int, error) {
	matches := func(other string) bool { return other == name }
	if !slices.Contains(names, name) {
		matches = func(other string) bool { return strings.EqualFold(other, name) }
	}
	index := slices.IndexFunc(names, matches)
	if index >= 0 && slices.ContainsFunc(names[index+1:], matches) {
		return 0, cli.Usagef(
			"--columns: several columns are named %q; list the roles by position instead, as in src,dst,-,time", name)
	}
	return index, nil
}

// byName selects columns by ROLE=NAME entries.
func (c *fileColumns) byName(file *datafile.File, kind recordKind, entries []string) error {
	for _, entry := range entries {
		role, name := splitColumn(entry)
		c.spec = append(c.spec, role+"="+name)

		index, err := findColumn(file.Names, name)
		switch {
		case err != nil:
			return err
		case index >= 0:
			name = file.Names[index]
		case file.Empty, file.Format == datafile.JSONLines && c.isExport &&
			(slices.Contains(file.Names, strings.Split(name, ".")[0]) || slices.Contains(kind.exportExtras, name)):
		case file.Format == datafile.JSONLines && !slices.Contains(kind.required, role):
			// Writers omit empty keys. A misspelled one is noticed, because the right one then has no role.
		default:
			return cli.Usagef("--columns: the file has no column %q; its columns are %s", name, quoteAll(file.Names))
		}
		c.add(role, name, index)
	}
	return nil
}

// infer selects the columns whose names suggest a role.
func (c *fileColumns) infer(file *datafile.File, kind recordKind) error {
	for i, name := range file.Names {
		role := kind.roleOf(name)
		switch {
		case file.Format == datafile.JSONLines && isParent(name, file.Names) && role != "properties",
			strings.HasPrefix(name, "properties."):
		case role == "":
		case slices.ContainsFunc(c.roles, func(other string) bool { return setSameField(role, other) }):
			return kind.undecided(fmt.Sprintf("several of the columns %s could be %s", quoteAll(file.Names), role))
		default:
			c.add(role, name, i)
			c.spec = append(c.spec, role+"="+name)
		}
	}

	for _, role := range kind.required {
		if !slices.Contains(c.roles, role) {
			return kind.undecided(
				fmt.Sprintf("it is unclear which of the columns %s is %s", quoteAll(file.Names), role))
		}
	}

	c.notices = append(c.notices, "reading the columns "+cli.Escape(strings.Join(c.spec, ",")))
	return nil
}

func isTimeRole(role string) bool { return timeUnits[role].nanos != 0 }

// maxQuoted is the number of columns that a message shows.
const maxQuoted = 30

// quoteAll formats column names or values for a message.
func quoteAll(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), maxQuoted)] {
		quoted = append(quoted, strconv.Quote(name[:min(len(name), MaxRowTextBytes)]))
	}
	if len(names) > maxQuoted {
		quoted = append(quoted, "...")
	}
	return strings.Join(quoted, ", ")
}

// areOppositeEnds reports whether one role is src and the other is dst.
func areOppositeEnds(a, b string) bool {
	if a == "src" {
		return b == "dst"
	}
	return a == "dst" && b == "src"
}

// setSameField reports whether two roles are equal, apart from the unit of a time.
func setSameField(a, b string) bool {
	if isTimeRole(a) {
		return isTimeRole(b)
	}
	return a == b
}
