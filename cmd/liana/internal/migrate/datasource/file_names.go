package datasource

import (
	"fmt"
	"slices"
	"strings"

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
