package datasource

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
)

// This file has the checks that need only the names of a file's columns. They precede all others.

// maxColumns limits the columns of a file, and the distinct keys at the start of JSON Lines. It is the limit of a
// table in MySQL.
const maxColumns = 4096

// checkWidth returns an error if the file has too many columns. The keys within properties or within an ignored object
// are data, and do not count.
func checkWidth(file *datafile.File, opts FileOptions) error {
	if file.Format != datafile.JSONLines {
		if len(file.Names) > maxColumns {
			return fmt.Errorf("the file has %d columns, and the limit is %d; check --delimiter, "+
				"or write a file with only the columns to import", len(file.Names), maxColumns)
		}
		return nil
	}

	// The keys of a line that is cut off are unknown, and so is their number.
	if len(file.Names) == 0 {
		return fmt.Errorf("no line within the first %d KiB is a complete JSON object with keys; write one object "+
			"per line, with only the keys to import, for which the limit is %d", datafile.HeadBytes>>10, maxColumns)
	}

	objects := append([]string{"properties"}, opts.IgnoreColumns...)
	for entry := range strings.SplitSeq(opts.Columns, ",") {
		if role, name := splitColumn(entry); role == "properties" || strings.HasPrefix(role, "prop:") {
			objects = append(objects, name)
		}
	}

	keys := 0
	for _, name := range file.Names {
		if !slices.ContainsFunc(objects, func(object string) bool { return isNested(name, object) }) {
			keys++
		}
	}
	if keys > maxColumns {
		return fmt.Errorf("the first lines have %d distinct keys, and the limit is %d; if the keys of an object "+
			"vary, name it in --ignore-columns, or write a file with only the keys to import", keys, maxColumns)
	}
	return nil
}

// maxTitleLines is the number of lines within which checkTitle looks for a header.
const maxTitleLines = 20

// checkTitle returns an error if delimited text has a header further down. Call it if the first row is none.
func (k recordKind) checkTitle(file *datafile.File, opts FileOptions) error {
	if file.Format != datafile.Delimited || file.Empty {
		return nil
	}

	for n := range uint16(maxTitleLines) {
		rest, err := file.Skipping(uint16(file.FirstLine) + n)
		if err != nil || rest.FirstLine <= file.FirstLine {
			continue
		}

		if c, err := resolveColumns(rest, k, opts.Columns, nil); err == nil && c.selection.Header {
			return cli.Usagef("line %d looks like the header, because it has the names %s; skip the lines above it "+
				"with --skip-lines %d, or use --header=false if they are all data",
				rest.FirstLine, quoteAll(rest.Names), rest.FirstLine-1)
		}
	}
	return nil
}

// checkExportVersion returns an error if the file has the columns of an export, and also some for which neither an
// export nor the options account. That is how an export of a later version differs.
func (k recordKind) checkExportVersion(file *datafile.File, opts FileOptions) error {
	entries := strings.Split(k.exports[file.Format], ",")
	if opts.Columns != "" || slices.ContainsFunc(entries, func(e string) bool { return lacksExportColumn(file, e) }) {
		return nil
	}

	isKnown := func(name string) bool {
		inExport := slices.ContainsFunc(slices.Concat(entries, k.exportExtras), func(entry string) bool {
			_, column := splitColumn(entry)
			return name == column || isNested(column, name)
		})
		inCondition := slices.ContainsFunc(opts.Where, func(condition string) bool {
			return strings.HasPrefix(condition, name+"=") || strings.HasPrefix(condition, name+"!=")
		})
		inIgnored := slices.ContainsFunc(opts.IgnoreColumns, func(object string) bool { return isNested(name, object) })
		return inExport || inCondition || inIgnored || opts.ignores(name) || isNested(name, "properties")
	}

	// Only delimited text is read by the common names of columns once it has more than those of an export.
	unknown := slices.DeleteFunc(slices.Clone(file.Names), func(name string) bool {
		hasRole := file.Format == datafile.Delimited && (name == "" || k.roleOf(name) != "")
		return hasRole || isKnown(name)
	})
	if len(unknown) == 0 {
		return nil
	}
	return fmt.Errorf("nothing was written, because the file looks like an export of a later version of Liana: "+
		"it also has the columns %s; import it with the liana command of that version, or if another program has "+
		"added them, %s", quoteAll(unknown), asFlags.unmappedAdvice())
}
