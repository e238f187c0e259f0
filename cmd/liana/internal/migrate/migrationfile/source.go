package migrationfile

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/kv/datadir"
)

// Source is one entry of "sources", with the settings that it inherits.
type Source struct {
	Name string
	// URLs is not empty.
	URLs []string
	// Duplicates says which of several rows of an edge wins. It is "first", "last" or empty.
	Duplicates string

	// Exactly one of Table and Redis is set. Its options are compiled.
	Table *datasource.TableOptions
	Redis *datasource.RedisOptions
}

// Open connects to the source. logf receives notices for the user. A Source can be opened only once.
func (s *Source) Open(ctx context.Context, logf func(string, ...any)) (datasource.LiveSource, error) {
	if s.Redis != nil {
		return datasource.OpenRedis(ctx, s.URLs[0], s.Redis, logf)
	}

	scheme := "mysql"
	if strings.HasPrefix(s.URLs[0], "postgres") {
		scheme = "postgres"
	}
	return datasource.OpenTable(ctx, scheme, s.URLs, s.Table, logf)
}

// Contents returns what the source holds.
func (s *Source) Contents() datasource.Contents {
	if s.Redis != nil {
		return s.Redis.Contents()
	}
	return s.Table.Contents()
}

// commaList is a list that may also be written as one value with commas.
type commaList []string

// tableFields maps each key of a source in SQL to the field that receives its value.
func tableFields(s *Source, o *datasource.TableOptions) map[string]any {
	return map[string]any{
		"urls":           &s.URLs,
		"password_file":  &o.PasswordFile,
		"exact_ids":      &o.ExactIDs,
		"assume_primary": &o.AssumePrimary,
		"table":          &o.Table,
		"tables":         &o.Tables,
		"sharded_by":     &o.ShardedBy,
		"key_columns":    (*commaList)(&o.KeyColumns),
		"columns":        (*commaList)(&o.Columns),
		"where":          &o.Where,
		"edge_type":      &o.Mapping.Type,
		"from":           &o.Mapping.From,
		"to":             &o.Mapping.To,
		"label":          &o.Mapping.Label,
		"vertex_type":    &o.VertexType,
		"time_zone":      &o.TimeZone,
		"time_format":    &o.TimeFormat,
		"default_time":   &o.DefaultTime,
		"duplicates":     &s.Duplicates,
		"ignore_columns": (*commaList)(&o.IgnoreColumns),
		"id_wrapper":     &o.IDWrappers,
		"allow_1970":     &o.Allow1970,
		"allow_damaged":  &o.AllowDamaged,
	}
}

// redisFields is like tableFields for a source in Redis.
func redisFields(s *Source, o *datasource.RedisOptions) map[string]any {
	return map[string]any{
		"urls":           &s.URLs,
		"password_file":  &o.PasswordFile,
		"set":            &o.Sets,
		"zset":           &o.SortedSets,
		"hash":           &o.Hashes,
		"bitmap":         &o.Bitmaps,
		"counter":        &o.Counters,
		"chunk_size":     &o.ChunkSize,
		"score":          &o.ScoreUnit,
		"where":          &o.Where,
		"expiring":       &o.Expiring,
		"default_time":   &o.DefaultTime,
		"duplicates":     &s.Duplicates,
		"ignore_columns": (*commaList)(&o.IgnoreColumns),
		"id_wrapper":     &o.IDWrappers,
		"allow_1970":     &o.Allow1970,
		"allow_damaged":  &o.AllowDamaged,
	}
}

// IsKey reports whether a source of any kind can have a key.
func IsKey(key string) bool {
	return tableFields(new(Source), new(datasource.TableOptions))[key] != nil ||
		redisFields(new(Source), new(datasource.RedisOptions))[key] != nil
}

// decodeSource returns the source that has its own settings, and the shared ones that it does not override.
func decodeSource(name string, own, shared []entry) (*Source, error) {
	settings := slices.Clone(own)
	for _, e := range shared {
		if indexOf(own, e.key) < 0 {
			settings = append(settings, e)
		}
	}

	s := &Source{Name: name}
	i := indexOf(settings, "urls")
	if i < 0 {
		return nil, fmt.Errorf("source %s needs urls, such as [mysql://liana@db1/shop]", name)
	}
	if err := settings[i].decode(&s.URLs); err != nil {
		return nil, err
	}

	kind := "SQL"
	var fields map[string]any
	if strings.HasPrefix(s.URLs[0], "redis") {
		kind = "Redis"
		s.Redis = &datasource.RedisOptions{ScoreUnit: "s"}
		fields = redisFields(s, s.Redis)
	} else {
		s.Table = &datasource.TableOptions{}
		fields = tableFields(s, s.Table)
	}

	for i, e := range settings {
		switch field := fields[e.key]; {
		case field != nil:
			if err := e.decode(field); err != nil {
				return nil, err
			}
		case !IsKey(e.key):
			return nil, e.unknownKeyError()
		case i < len(own): // A shared key may be meant for the sources of the other kind.
			return nil, e.errorf("the key does not apply to a source in %s", kind)
		}
	}

	if err := s.compile(); err != nil {
		return nil, fmt.Errorf("source %s: %w", name, err)
	}

	for _, e := range own {
		if !s.uses(e.key) {
			return nil, e.errorf("the key has no effect on the columns or patterns of source %s; "+
				"correct them, or remove the key", name)
		}
	}
	return s, nil
}

// uses reports whether a key can have an effect on the source, which must have been compiled.
func (s *Source) uses(key string) bool {
	if s.Redis != nil {
		return redisFields(s, s.Redis)[key] != nil && !slices.Contains(s.Redis.IgnoredKeys(), key)
	}
	return tableFields(s, s.Table)[key] != nil && !slices.Contains(s.Table.IgnoredKeys(), key)
}

// compile checks the settings without connecting to the source.
func (s *Source) compile() error {
	if !slices.Contains([]string{"", "first", "last"}, s.Duplicates) {
		return fmt.Errorf("duplicates: want first or last, got %q", s.Duplicates)
	}

	if s.Table != nil {
		if err := datadir.CheckLocalPath("password_file", s.Table.PasswordFile); err != nil {
			return err
		}
		return s.Table.Compile(time.Now())
	}

	if len(s.URLs) > 1 {
		return fmt.Errorf("urls: want one URL for Redis, even for a cluster; got %d", len(s.URLs))
	}
	if err := datadir.CheckLocalPath("password_file", s.Redis.PasswordFile); err != nil {
		return err
	}
	return s.Redis.Compile(time.Now())
}
