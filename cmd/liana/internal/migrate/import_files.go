package migrate

import (
	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
)

// addFileFlags adds the flags that describe a file. Call the returned function after they are parsed.
func addFileFlags(f *datasource.FileOptions, cmd *cobra.Command, roles string) (finish func()) {
	flags := cmd.Flags()
	flags.StringVar(&f.Columns, "columns", "",
		"comma-separated ROLE=NAME pairs, or the role of each field in order (default: from the column names); "+
			"ROLE:=VALUE gives all rows the same value; the roles are "+roles)
	header := flags.Bool("header", false, "whether the first row holds the column names (default: detect it)")
	flags.StringVar(&f.Delimiter, "delimiter", "",
		`text between fields, such as ';', '\t' or '::', or whitespace `+
			`for any run of spaces and tabs (default: detect it)`)
	flags.StringVar(&f.Quoting, "quoting", "",
		"csv, backslash (PostgreSQL COPY and MySQL INTO OUTFILE), "+
			"enclosed (INTO OUTFILE with ENCLOSED BY '\"') or none "+
			"(default: csv, or none for a delimiter such as '::')")
	flags.StringVar(&f.Comment, "comment", "",
		"prefix of comment lines, or none (default: # or %, if the file starts with such a line)")
	flags.Uint16Var(&f.SkipLines, "skip-lines", 0, "number of lines to skip at the start, such as a title")
	flags.StringSliceVar(&f.Nulls, "null", []string{`\N`, "NULL"},
		"unquoted values that mean NULL in delimited text; '' for none")
	flags.StringVar(&f.Encoding, "encoding", "",
		"text encoding, such as gb18030, shift_jis or windows-1252 (default: UTF-8, or what a byte order mark says)")
	flags.StringVar(&f.TimeZone, "time-zone", "",
		"time zone of dates that do not have one, such as Europe/Berlin or +05:30 "+
			"(default: UTC, but stop if an expiry, a period or a ranking depends on it)")
	flags.StringVar(&f.TimeFormat, "time-format", "",
		"format of all dates as in strftime, such as '%m/%d/%Y %H:%M' (default: any date that starts with the year)")
	flags.StringArrayVar(&f.Where, "where", nil,
		"read only the rows with COLUMN=VALUE or COLUMN!=VALUE; may be repeated, and several values of one column "+
			"are alternatives; without a header, COLUMN is a number starting at 1")
	flags.BoolVar(&f.Gzip, "gzip", false, "require gzip input (default: detect gzip, bzip2 and zstd)")
	addAllowDamagedFlag(&f.AllowDamaged, cmd)
	addAmbiguityFlags(&f.ReadOptions, cmd)

	return func() {
		if flags.Changed("header") {
			f.Header = header
		}
	}
}

const importEdgesHelp = `Import edges from a file with one edge per row. If FILE is "-", standard input is read.

The format (delimited text, JSON Lines or Parquet), compression, delimiter, comments and header are
detected. Use --dry-run to see how the first rows are interpreted.

A file from "liana export edges" needs no flags. For other files, give --edge-type, --from and --to.
Columns with common names, such as src, target or user_id, are found automatically. Otherwise select
them by name (--columns src=who,dst=post.id) or list the role of each field (--columns src,dst,-,time_s).
An entry ROLE:=VALUE gives all rows the same value, as in --columns src=login,dst:=42.

Every column must have a role, be used in --where, or be named in --ignore-columns. That includes a
field with a dash. Otherwise nothing is imported, and the error lists the columns with sample values.
A status or a kind may need a filter or a label, because every row is imported if it is ignored.

A time is a date, such as 2024-06-07 08:09:10, or a number since 1970 that may have a fraction. The
role gives the unit of a number: time_s, time_ms, time_us (or time) or time_ns. A date that does
not start with the year needs --time-format.

The role label or the flag --label gives an edge its label, and the role expire_at its expiry. With
"labels: many", the labels of all rows of an edge are merged. If the label column holds codes,
translate them as in --label up=1,down=-1.

Nothing is imported either if the IDs have a wrapper such as "7", if the times are in 1970, or if a
spreadsheet has added a row of totals or rounded the IDs. The spaces around an unquoted value are ignored.

--where selects rows. With --duplicates newest, only the row with the latest time counts for each
edge. It is chosen before --where applies, so a later dislike cancels a like.

Apart from --id-wrapper, string IDs are imported exactly, including leading zeros. If the rows have
several destination types, list them in --to and add a dst_type column. If there is a type column
but no dst_type column, src and dst have the form type:id.

The whole file is checked before the first write. With --policy stop, an invalid row ends the command
with code 1, and nothing is imported. Standard input cannot be checked in advance, and neither can a
row that the server rejects, for example because of max_out_degree. The earlier rows are then imported,
and so are later ones that were already sent. With --policy skip, the import reports each bad row with
its line number, continues, and exits with code 3, or with code 1 if every row is rejected. The summary
counts each row as created, existing, rejected or skipped.

To resume an interrupted import, run the same command again. Rows that were written after the
last checkpoint then count as existing. The progress file is deleted when the import completes.

` + bulkHelp + `

Without --mode, a file of 8 MiB or more is loaded in bulk if it has one edge type, and the cluster has
no data and no sink. To load a file with several types, run the command for each, as in --where type=like.
If the command is killed, its load stays unfinished. Repeat the command to upload what is missing, or
run "liana import abort".`

func newImportEdgesCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "edges FILE",
		Short: "Import edges from a CSV, JSON Lines or Parquet file",
		Long:  importEdgesHelp,
		Example: `  liana import edges export.parquet
  liana import edges likes.csv.gz --edge-type like --from user --to note \
    --columns src=user_id,dst=photo_id,time=created_at --time-zone Europe/Berlin --dry-run
  liana import edges votes.csv --edge-type like --from user --to note --where direction=up --duplicates newest
  liana import edges ratings.dat --edge-type like --from user --to note --columns src,dst,-,time_s \
    --ignore-columns 3
  liana import edges ratings.dat --edge-type rating --from user --to movie --columns src,dst,label,time_s
  liana import edges stars.jsonl --edge-type like --from user --to note --columns src=login,dst:=42
  liana import edges events.jsonl --edge-type like --from user --to note \
    --columns src=actor.id,dst=post.id,time_ms=at,prop:device=client --policy skip --rejects bad.csv`,
	}

	opts := new(datasource.EdgeFileOptions)
	addMappingFlags(&opts.Mapping, cmd)
	cmd.Flags().Lookup("label").Usage = "label of every edge, in which a comma is part of the label; " +
		"if a column has the role label, the label for each of its values, as in up=1,down=-1"
	finish := addFileFlags(&opts.FileOptions, cmd, datasource.FileColumnRoles)
	cmd.Flags().StringVar(&opts.DefaultTime, "default-time", "",
		"time for rows that have none (default: reject a NULL time, "+
			"and use the current time if there is no time column)")
	cmdutil.AddAllow1970Flag(&opts.Allow1970, cmd)

	configureImport(env, cmd, func(name string) (datasource.Source, error) {
		finish()
		return datasource.OpenEdgeFile(name, env.Stdin, *opts, env.Logf)
	})
	return cmd
}

func newImportCountersCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "counters FILE",
		Short: "Import counters from a CSV, JSON Lines or Parquet file",
		Long: `Set counters to the values in a file. If FILE is "-", standard input is read.

A file from "liana export counters" needs no flags. In other files, each row has a value and either
a key or a vertex and metric. expire_at, which needs a key, is a date or microseconds since 1970. If
each row is one event, count the rows with the constant value:=1 in --columns and --duplicates sum.

Every column must have a role, be used in --where, or be named in --ignore-columns.

With the role day, each row sets one day of a metric that has periods with a step of 1d. A date is in
the metric's time zone, and is rejected if --time-zone makes it start at another time. If the column has
times of day, each row instead counts in the period that contains it. The sum of a vertex's rows also
becomes its total. If the vertex already has another total, choose with --totals. Days that the metric
does not keep count only in the total.

A sum is written whole or not at all, so an invalid row stops such an import even with --policy skip.

A total without days counts in no period. The import stops at one if its metric would answer a window
that omits a part of it. If you have the days, set periods.since in the schema to the first one, import
them, and give the totals that day with --periods-since. Otherwise import the totals into a second
metric, or raise periods.since to the next period. Windows that start before periods.since are refused.

A counter that already has the value counts as existing, so it is safe to run the import again.
Expired counters are skipped. So are derived counters, because Liana computes them from the edges.

` + addHelp + `

See "liana import edges --help" for the formats, the summary, rejected rows and resuming.`,
		Example: `  liana import counters counters.parquet
  liana import counters views.csv --columns vertex_id=note_id,value=views --vertex-type note \
    --metric views --ignore-columns day --duplicates sum
  liana import counters views.csv --columns vertex_id=note_id,day=day,value=views --vertex-type note \
    --metric views --time-zone +08:00
  liana import counters visits.csv --columns vertex_id=note_id,value:=1 --vertex-type note \
    --metric views --duplicates sum
  liana import counters recovered.csv --add recovery-1`,
	}

	opts := new(datasource.CounterFileOptions)
	finish := addFileFlags(&opts.FileOptions, cmd, datasource.CounterColumnRoles)
	cmd.Flags().StringVar(&opts.VertexType, "vertex-type", "", "vertex type of the vertex_id column, such as note")
	cmd.Flags().StringVar(&opts.Metric, "metric", "",
		"metric of all rows, such as views, if the file has no metric column")
	cmd.Flags().StringVar(&opts.Totals, "totals", "",
		"with the role day, keep the totals, or write the sum of the days to them "+
			"(default: sum, but stop if that would replace a total)")

	configureImport(env, cmd, func(name string) (datasource.Source, error) {
		for _, flag := range edgeImportFlags {
			if cmd.Flags().Changed(flag) {
				return nil, cli.Usagef("--%s applies only to edges", flag)
			}
		}
		if cmd.Flags().Changed("add") && cmd.Flags().Changed("periods-since") && opts.Totals == "" {
			return nil, cli.Usagef("--add: a file of days also writes their totals, so these could count twice; " +
				"if you have imported the days with --totals keep, add --totals sum")
		}

		finish()
		return datasource.OpenCounterFile(name, env.Stdin, *opts, env.Logf)
	})

	cmd.Flags().Lookup("duplicates").
		Usage = "what to do if several rows set the same counter: sum, first or last (default: stop before writing)"
	for _, flag := range edgeImportFlags {
		cmd.Flags().Lookup(flag).Hidden = true
	}
	return cmd
}

// edgeImportFlags lists the flags of configureImport that do not apply to counters.
var edgeImportFlags = []string{"mode", "temp-dir", "ack", "skip-expired"}
