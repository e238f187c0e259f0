package datasource

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/rediskeys"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// RedisOptions select Redis keys and map them to edges and counters. The fields correspond to the
// keys of a migration file.
type RedisOptions struct {
	Credentials
	ReadOptions
	Sets, SortedSets, Hashes, Bitmaps, Counters []string
	Where                                       []string
	ScoreUnit, DefaultTime, Expiring            string
	Allow1970, AllowDamaged                     bool
	ChunkSize                                   uint64

	// The remaining fields are set by Compile.
	keys        []*keyMapping
	ids         idFormat
	defaultTime int64
	scoreMicros float64 // microseconds per score unit, or 0 if scores are not times

}

// Contents returns what the keys hold. The options must have been compiled.
func (o *RedisOptions) Contents() (c Contents) {
	for _, key := range o.keys {
		switch {
		case key.edges != nil:
			c.Variants = append(c.Variants, key.edges.Variants()...)
		case key.vertex == "":
			c.KeyPrefixes = append(c.KeyPrefixes, key.Prefix)
		default:
			c.addMetrics(key.metrics)
		}
	}
	return c
}

// IgnoredKeys returns the keys of a migration file that can have no effect on the source. The options must have been
// compiled.
func (o *RedisOptions) IgnoredKeys() (keys []string) {
	if len(o.Contents().Variants) == 0 {
		keys = append(keys, "default_time", "duplicates")
	}
	if !slices.ContainsFunc(o.keys, (*keyMapping).hasValues) {
		keys = append(keys, "score", "allow_1970", "ignore_columns")
	}
	return keys
}

// Compile validates and parses the options. It must be called once, before they are used.
func (o *RedisOptions) Compile(now time.Time) error {
	for _, group := range []struct {
		option string
		kind   rediskeys.Kind
		texts  []string
	}{
		{"set", rediskeys.Set, o.Sets}, {"zset", rediskeys.SortedSet, o.SortedSets},
		{"hash", rediskeys.Hash, o.Hashes},
		{"bitmap", rediskeys.Bitmap, o.Bitmaps}, {"counter", rediskeys.Counter, o.Counters},
	} {
		for _, text := range group.texts {
			var key *keyMapping
			var err error
			if group.kind == rediskeys.Counter {
				key, err = parseCounterKeys(group.option, group.kind, text)
			} else {
				key, err = parseEdgeKeys(group.option, group.kind, text, now)
			}
			if err != nil {
				return err
			}

			key.setting = fmt.Sprintf("%s: %q", group.option, text)
			if err := key.useChunks(o.ChunkSize); err != nil {
				return err
			}
			o.keys = append(o.keys, key)
		}
	}

	if len(o.keys) == 0 {
		return cli.Usagef("select the keys to read with at least one of set, zset, hash, bitmap and counter")
	}
	if o.ChunkSize > 0 && !slices.ContainsFunc(o.keys, func(k *keyMapping) bool { return k.ChunkSize > 0 }) {
		return cli.Usagef("chunk_size: requires a bitmap pattern with {chunk}, such as 'likers:{note}:{chunk}'")
	}
	if o.Expiring != "" && o.Expiring != "keep" && o.Expiring != "skip" {
		return cli.Usagef("expiring: want keep or skip, got %q", o.Expiring)
	}

	if o.ScoreUnit != "none" {
		unit, known := cli.UnitMicros(o.ScoreUnit, false)
		if !known || o.ScoreUnit == "" {
			return cli.Usagef("score: want s, ms, us or none, got %q", o.ScoreUnit)
		}
		o.scoreMicros = float64(unit)
	}

	ids, err := parseIDFormat(o.IDWrappers, asKeys)
	if err != nil {
		return err
	}
	if err := o.compileWhere(); err != nil {
		return err
	}

	o.ids = ids
	o.defaultTime, err = cli.ParseEdgeTime("default_time", cmp.Or(o.DefaultTime, FallbackTime), now)
	for _, key := range o.keys {
		key.ids = ids
		key.AlsoID = ids.wrapsNumber // Skipping a key such as likes:"7" would lose its edges silently.
		if key.edges != nil {
			key.edges.ids = ids
			key.edges.allow1970 = o.Allow1970
			key.edges.defaultTime = o.defaultTime
			key.edges.allowDamaged = o.AllowDamaged
		}
	}
	return err
}

// bind updates the Redis key patterns from the schema. If a vertex type has string IDs, the ID in
// its pattern matches any text instead of only digits.
func (o *RedisOptions) bind(schema *graph.Schema) {
	for _, key := range o.keys {
		if key.vertex != "" {
			key.AnyText = cli.HasStringIDs(schema, key.vertex)
		}
	}
}

type redisSource struct {
	client  *rediskeys.Client
	opts    *RedisOptions
	address string
}

// OpenRedis connects to the Redis server or cluster at a redis:// or rediss:// URL. The options
// must have been compiled. logf receives notices about retries and rescans.
func OpenRedis(ctx context.Context, address string, opts *RedisOptions, logf func(string, ...any)) (LiveSource, error) {
	u, password, err := opts.ParseURL("redis", address)
	if err != nil {
		return nil, err
	}
	source, err := rediskeys.Open(ctx, u, password, logf)
	if err != nil {
		return nil, err
	}
	return &redisSource{client: source, opts: opts, address: u.Host + u.Path}, nil
}

func (s *redisSource) Close() error { return s.client.Close() }

func (s *redisSource) Info() Info {
	opts := s.opts
	info := Info{
		Identity:     s.address,
		Noun:         "Redis address",
		RowNoun:      "member",
		ProgressFile: "redis.liana-progress",
		Settings: []any{
			opts.Sets, opts.SortedSets, opts.Hashes, opts.Bitmaps, opts.Counters, opts.ScoreUnit,
			cmp.Or(opts.DefaultTime, FallbackTime), opts.Expiring, opts.ChunkSize, opts.Where, opts.IDWrappers,
		},
		DefaultTime:    opts.defaultTime,
		ReadCounters:   s.readCounters,
		bind:           opts.bind,
		ids:            opts.ids,
		ambiguities:    s.ambiguities,
		countersExpire: true,
		duplicates:     []string{"first", "last"},
		UnitAdvice:     scoreUnitAdvice,
		HasCounters:    opts.Contents().HasCounters(),
	}

	for i, key := range opts.keys {
		info.parts = append(info.parts, s.part(i, ""))
		if key.edges != nil {
			info.Mappings = append(info.Mappings, key.edges)
		}

		for _, m := range key.metrics {
			if m.field != m.metric { // The schema cannot reveal a typo in the name of this field.
				info.parts = append(info.parts, s.part(i, m.field))
			}
			if slices.ContainsFunc(info.metrics, m.sameMetric) {
				info.addConflict = fmt.Sprintf("several patterns select %s:%s, but a counter accepts a name only "+
					"once; import each pattern with its own name", m.vertex, m.metric)
			}
			info.metrics = append(info.metrics, m)
		}
	}

	return info
}

// part returns the keys of one pattern. If field is not empty, it returns only that field of each hash.
func (s *redisSource) part(index int, field string) sourcePart {
	key := s.opts.keys[index]
	part := sourcePart{
		name: key.setting,
		rows: func(context.Context, int) RowReader {
			return &redisRows{opts: s.opts, reader: s.client.ReadPattern(s.patterns(), index), field: field}
		},
	}
	if field != "" {
		part.name = fmt.Sprintf("the field %q of %s", field, key.setting)
	}
	if len(key.conditions) > 0 {
		part.name += " with the condition " + quoteAll(s.opts.Where)
	}
	if key.hasValues() && s.opts.scoreMicros != 0 {
		part.timeRole = "time_" + s.opts.ScoreUnit
	}
	return part
}

// redisBookmark records where a Redis scan resumes and how many collection members it has read.
type redisBookmark struct {
	Members  uint64              `json:"members"`
	Bookmark *rediskeys.Bookmark `json:"bookmark"`
}

func (s *redisSource) patterns() []rediskeys.Pattern {
	var out []rediskeys.Pattern
	for _, key := range s.opts.keys {
		out = append(out, key.Pattern)
	}
	return out
}

func (s *redisSource) Rows(_ context.Context, after json.RawMessage, _ int) (RowReader, error) {
	at, err := decodeBookmark[redisBookmark](after)
	if err != nil {
		return nil, err
	}
	return &redisRows{opts: s.opts, members: at.Members, reader: s.client.Read(s.patterns(), at.Bookmark)}, nil
}

// redisRows returns one row per collection member or counter.
type redisRows struct {
	reader interface {
		Next(ctx context.Context) (*rediskeys.Item, error)
	}
	opts    *RedisOptions
	members uint64
	field   string // if not empty, the only hash field to return
}

func (r *redisRows) Fraction() float64 { return -1 } // The total is unknown.

// selectsField reports whether a field of a hash holds a metric that r reads.
func (r *redisRows) selectsField(key *keyMapping, field string) bool {
	if key.metric(field) == "" {
		return false
	}
	return r.field == "" || r.field == field
}

func (r *redisRows) Next(ctx context.Context) (Row, error) {
	for {
		item, err := r.reader.Next(ctx)
		if err != nil {
			return Row{}, err
		}

		key := r.opts.keys[item.Pattern]
		isCounterField := key.edges == nil && key.Kind == rediskeys.Hash && !item.Vanished && item.Err == nil
		if isCounterField && !r.selectsField(key, item.Member) {
			continue
		}
		losesTTL := item.ExpireAt != 0 && (key.edges != nil || key.vertex != "") // Only free-form counters keep it.
		if losesTTL && r.opts.Expiring == "skip" {
			continue
		}

		if !item.Vanished && item.Err == nil && !key.selects(item) {
			continue
		}

		// This is no row error, because a repair would then delete the edges that an import with keep has added.
		if losesTTL && r.opts.Expiring == "" {
			return Row{}, fmt.Errorf("the key %q has a TTL, or a field with one, which an edge or a metric does not "+
				"inherit; add expiring: keep to import such data without it, or expiring: skip to omit it", item.Key)
		}

		r.members++
		out := Row{
			Number:   r.members,
			After:    redisBookmark{r.members, item.After},
			Text:     []byte(item.Key + " " + item.Member),
			Vanished: item.Vanished,
		}

		switch {
		case item.Err != nil:
			return out, rejectf("%s: %v", item.Key, item.Err)
		case item.Vanished:
			return out, nil
		case key.edges == nil:
			out.Counter, err = key.counter(item)
			if err == nil && !r.opts.AllowDamaged {
				err = key.ids.rejectDamagedCounter(out.Counter.Ref)
			}
			return out, err
		}

		if key.hasValues() && r.opts.scoreMicros != 0 && item.Value == "" && r.opts.DefaultTime == "" {
			return Row{}, fmt.Errorf("the field %q of the key %q has no time; give such edges one, as in "+
				"default_time: %s, or add score: none if the values are not times",
				item.Member, item.Key, FallbackTime)
		}

		r.fillEdge(&out, key, item)
		return out, nil
	}
}

// fillEdge sets the row's src, dst and time fields.
func (r *redisRows) fillEdge(out *Row, key *keyMapping, item *rediskeys.Item) {
	src, dst := []byte(item.ID), []byte(item.Member)
	if key.inbound {
		src, dst = dst, src
	}

	timestamp := []byte(item.Value)
	if score, err := strconv.ParseFloat(item.Value, 64); err == nil && !math.IsNaN(score) {
		const limit = 9e18 // This fits in an int64, and is rejected as a time in the future.
		timestamp = strconv.AppendInt(nil, int64(math.Round(min(max(score*r.opts.scoreMicros, -limit), limit))), 10)
	}
	if item.Value == "" || r.opts.scoreMicros == 0 {
		timestamp = strconv.AppendInt(nil, r.opts.defaultTime, 10)
	}

	out.Mapping = key.edges
	out.Fields = [][]byte{src, dst, timestamp}
}

// counter returns the counter that an item maps to. Its value is read later, by readCounters.
func (k *keyMapping) counter(item *rediskeys.Item) (*load.CounterRow, error) {
	out := &load.CounterRow{Key: item.Key}
	if k.Kind == rediskeys.Hash {
		out.Field = item.Member
	}

	if k.vertex == "" {
		var err error
		if out.Ref, err = namedCounter(item.Key); err != nil {
			return nil, err
		}
		return out, nil
	}

	id, err := k.ids.parse(item.ID, k.vertex, k.AnyText)
	if err != nil {
		return nil, rejectID(cli.Escape(item.Key), err)
	}
	out.Ref = &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: k.vertex, Id: id}, Metric: k.metrics[0].metric}
	if out.Field != "" {
		out.Ref.Metric = k.metric(out.Field)
	}
	return out, nil
}

// readCounters updates rows with their current values in Redis.
func (s *redisSource) readCounters(ctx context.Context, rows []*load.CounterRow) error {
	keys := make([]string, len(rows))
	fields := make([]string, len(rows))
	for i, row := range rows {
		keys[i], fields[i] = row.Key, row.Field
	}

	readings, err := s.client.ReadCounters(ctx, keys, fields)
	if err != nil {
		return err
	}

	for i, row := range rows {
		row.Vanished = readings[i].Vanished
		if row.Ref.GetVertex() == nil { // A metric never expires.
			row.ExpireAt = readings[i].ExpireAt
		}
		row.Err = readings[i].Err
		if !row.Vanished && row.Err == nil {
			row.Value, row.Err = parseCounterValue(readings[i].Value)
		}
	}
	return nil
}
