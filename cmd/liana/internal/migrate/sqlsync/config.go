package sqlsync

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	minInterval = 10 * time.Millisecond
	maxInterval = time.Hour
)

// Config describes a table, or the shards of one, whose columns are kept equal to Liana. The fields correspond to
// the flags of "liana sync mysql".
type Config struct {
	URLs []*url.URL
	// Password is called for each session, so that the password can change while the sync runs.
	Password      func() (string, error)
	AssumePrimary bool

	Table      string
	ShardRule  string
	Where      string
	KeyColumns []string
	VertexType string
	Columns    []string // ROLE=COLUMN

	Policy        string // "stop" or "skip"
	Full          bool
	TrustLiana    bool
	Interval      time.Duration
	UntilCaughtUp bool
	TempDir       string
	MetricsAddr   string
}

// A layout is the parsed form of Config.Columns.
type layout struct {
	vertexType string
	lists      []*lianav1.ListKind
	metrics    []string
	// columns holds the column of the ID, then one for each list, and then one for each metric.
	columns []sqltable.Column
}

// Validate returns a usage error if the fields are invalid.
func (c *Config) Validate() error {
	_, err := c.parse()
	return err
}

func (c *Config) parse() (*layout, error) {
	isSharded := len(c.URLs) > 1 || sqltable.IsPattern(c.Table)
	switch {
	case len(c.URLs) == 0 || c.Table == "" || c.VertexType == "" || len(c.Columns) == 0:
		return nil, cli.Usagef("a URL, --table, --vertex-type and --columns are required, for example: " +
			"mysql://app@db/shop --table notes --vertex-type note --columns vertex_id=id,count:like:in=like_count")
	case len(c.Columns) > sqltable.MaxWrittenColumns:
		return nil, cli.Usagef("--columns: got %d columns, but the limit is %d; divide them between two commands",
			len(c.Columns), sqltable.MaxWrittenColumns)
	case isSharded && c.ShardRule == "":
		return nil, cli.Usagef("--shard-rule is required with several URLs or a pattern in --table, " +
			`as in --shard-rule "CONCAT('notes_', id %% 256)"`)
	case c.Policy != "stop" && c.Policy != "skip":
		return nil, cli.Usagef("--policy: want stop or skip, got %q", c.Policy)
	case c.Interval < minInterval || c.Interval > maxInterval:
		return nil, cli.Usagef("--sync-interval: want %s to 1h, got %s", minInterval, c.Interval)
	}

	for i, u := range c.URLs {
		if slices.ContainsFunc(c.URLs[:i], func(other *url.URL) bool { return compareURLs(u, other) == 0 }) {
			return nil, cli.Usagef("URL: %s%s is given twice; give the URL of each shard once", u.Host, u.Path)
		}
	}
	return c.parseColumns()
}

func compareURLs(a, b *url.URL) int { return strings.Compare(a.String(), b.String()) }

func (c *Config) parseColumns() (*layout, error) {
	l := &layout{vertexType: c.VertexType}
	var ids, counts, metrics []sqltable.Column
	seen := map[string]bool{}
	for _, pair := range c.Columns {
		split := strings.LastIndexByte(pair, '=') // The role of a count may have a label after another "=".
		if split <= 0 || split == len(pair)-1 {
			return nil, cli.Usagef("--columns: want ROLE=COLUMN, such as vertex_id=id, got %q", pair)
		}

		kind, name, _ := strings.Cut(pair[:split], ":")
		column := sqltable.Column{Name: pair[split+1:]}
		if kind == "vertex_id" {
			column = sqltable.IDColumn(column.Name)
		}
		if seen[strings.ToLower(column.Name)] {
			return nil, cli.Usagef("--columns: the column %s is given twice", column.Name)
		}
		seen[strings.ToLower(column.Name)] = true

		switch kind {
		case "vertex_id":
			ids = append(ids, column)
		case "metric":
			l.metrics = append(l.metrics, name)
			metrics = append(metrics, column)
		case "count":
			list, err := cli.ParseListKind("--columns", name)
			if err != nil {
				return nil, err
			}
			l.lists = append(l.lists, list)
			counts = append(counts, column)
		}
	}

	l.columns = slices.Concat(ids, counts, metrics)
	if len(ids) != 1 || len(c.Columns) == 1 || len(l.columns) != len(c.Columns) {
		return nil, cli.Usagef("--columns: want one vertex_id, and the roles count:LIST or metric:NAME, " +
			"as in --columns vertex_id=id,count:like:in=like_count")
	}
	return l, nil
}

// storedName names the lock and the saved position. Commands that write other rows or columns of the same
// table have other names.
func (c *Config) storedName(l *layout) string {
	var names []string
	for _, column := range l.columns {
		names = append(names, column.Name+string(column.Format)) // Another format selects other rows.
	}
	return fmt.Sprintf("%.50s %s", c.Table, digest([]string{c.Table, c.Where}, names))
}

// digest is part of the stored format. If it changed, an upgrade would compare all rows, and the processes of
// two versions would not share a lock.
func digest(lists ...[]string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q", lists)))
}
