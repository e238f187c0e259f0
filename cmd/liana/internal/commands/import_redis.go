package commands

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/rediskeys"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// keyFlags say which keys of a Redis are read, and what they hold.
type keyFlags struct {
	sourceFlags
	sets, zsets, hashes, bitmaps, counters []string
	score, noTime, expiring                string

	// Read from the above.
	keys    []*keyMapping
	instead int64
	scale   float64 // microseconds of a score's unit; 0: scores are no times
}

func (f *keyFlags) register(cmd *cobra.Command) {
	f.sourceFlags.register(cmd)
	flags := cmd.Flags()
	flags.StringArrayVar(&f.sets, "set", nil, "sets of edges, as PATTERN=FROM:TYPE:TO: 'likes:{user}=user:like:note' or 'likers:{note}=user:like:note'")
	flags.StringArrayVar(&f.zsets, "zset", nil, "the same for sorted sets; the score is the time")
	flags.StringArrayVar(&f.bitmaps, "bitmap", nil, "the same for bitmaps: a bit's place is the id of the other end")
	flags.StringArrayVar(&f.hashes, "hash", nil, "the same for hashes (field: the other end, value: the time), or metrics: 'stats:{note}=note:views,shares'")
	flags.StringArrayVar(&f.counters, "counter", nil, "strings that are counters: 'views:{note}=note:views', or under their own names 'quota:*'")
	flags.StringVar(&f.score, "score", "s", "unit of scores and times: s, ms or us; none where they are no times")
	flags.StringVar(&f.noTime, "no-time", "1970-01-02", "the time of edges that have none")
	flags.StringVar(&f.expiring, "expiring", "keep", "edges of keys that expire: keep them for good, or skip them; counters keep their expiry")
}

// HasEdges reports whether any compiled pattern holds edges.
func (f *keyFlags) HasEdges() bool {
	return slices.ContainsFunc(f.keys, func(k *keyMapping) bool { return k.edges != nil })
}

// HasCounters reports whether any compiled pattern holds counters.
func (f *keyFlags) HasCounters() bool {
	return slices.ContainsFunc(f.keys, func(k *keyMapping) bool { return k.edges == nil })
}

// Compile validates and parses the options. It must be called once, before they are used.
func (f *keyFlags) check(now time.Time) error {
	for _, group := range []struct {
		flag  string
		kind  rediskeys.Kind
		texts []string
	}{{"--set", rediskeys.Set, f.sets}, {"--zset", rediskeys.SortedSet, f.zsets}, {"--hash", rediskeys.Hash, f.hashes},
		{"--bitmap", rediskeys.Bitmap, f.bitmaps}, {"--counter", rediskeys.Counter, f.counters}} {
		for _, text := range group.texts {
			var key *keyMapping
			var err error
			if group.kind == rediskeys.Counter {
				key, err = parseCounterKeys(group.flag, group.kind, text)
			} else {
				key, err = parseEdgeKeys(group.flag, group.kind, text, now)
			}
			if err != nil {
				return err
			}
			f.keys = append(f.keys, key)
		}
	}
	if len(f.keys) == 0 {
		return usagef("one of --set, --zset, --hash, --bitmap and --counter is needed: they say which keys are read")
	}
	if f.expiring != "keep" && f.expiring != "skip" {
		return usagef("--expiring: want keep or skip, got %q", f.expiring)
	}
	if f.score != "none" {
		unit, known := microseconds(f.score, false)
		if !known || f.score == "" {
			return usagef("--score: want s, ms, us or none, got %q", f.score)
		}
		f.scale = float64(unit)
	}
	var err error
	f.instead, err = parseEdgeTime("--no-time", f.noTime, now)
	return err
}

func (c *cli) importRedisCommand() *cobra.Command {
	flags := new(keyFlags)
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Add edges and counters of a Redis, or of a Redis Cluster",
		Long: `Add what keys of a Redis hold, while it is in use. Keys are found by SCAN; long values
are read in small steps, so that no command of the import holds up others.

Patterns say what a key holds: {user} is where the id stands, and says which end of
the edge that is ({src} and {dst} where both ends have one type). The members are the
other ends. Keys that fit no pattern are passed over.

Each key that is there from the beginning to the end is read. Some may be read twice:
their edges then count as already there. Where slots of a cluster move meanwhile, their
keys are read again. Keys that expire or are deleted before their turn are counted in a
warning, and named in the file of --rejects.

Counters are brought to the value of the Redis by adding the difference, so that what
is counted on both sides meanwhile is not lost; run it again, it changes what differs.

The password is in the environment variable ` + passwordVariable + `, or in the file
that --password-file names.`,
		Example: `  liana import redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana import redis rediss://app@cache.example --zset 'likers:{note}=user:like:note' --score ms --counter 'views:{note}=note:views' --counter 'quota:*'`,
	}
	flags.register(cmd)
	c.configureImport(cmd, "redis", func(ctx context.Context, url string) (Source, error) {
		if err := flags.check(time.Now()); err != nil {
			return nil, err
		}
		return OpenRedis(ctx, url, flags, c.complain)
	})
	return cmd
}

// keyOrigin is a Redis in use.
type keyOrigin struct {
	source  *rediskeys.Source
	flags   *keyFlags
	address string
}

// OpenRedis connects to the Redis server or cluster at a redis:// or rediss:// URL. The options
// must have been compiled. logf receives notices about retries and rescans.
func OpenRedis(ctx context.Context, address string, flags *keyFlags, say func(string, ...any)) (otherSide, error) {
	u, password, err := flags.address("redis", address)
	if err != nil {
		return nil, err
	}
	source, err := rediskeys.Open(ctx, u, password, say)
	if err != nil {
		return nil, err
	}
	return &keyOrigin{source: source, flags: flags, address: u.Host + u.Path}, nil
}

func (o *keyOrigin) Close() error { return o.source.Close() }

func (o *keyOrigin) info() sourceInfo {
	opts := o.flags
	info := sourceInfo{
		identity: o.address, noun: "Redis address", rowNoun: "member", progressFile: "redis.liana-progress",
		settings:    []any{opts.sets, opts.zsets, opts.hashes, opts.bitmaps, opts.counters, opts.score, opts.noTime, opts.expiring},
		defaultTime: opts.instead, readCounters: o.read,
	}
	for _, key := range opts.keys {
		if key.edges != nil {
			info.mappings = append(info.mappings, key.edges)
		}
	}
	return info
}

// keyPlace is behind a member, and how many there were up to it.
type keyPlace struct {
	Members uint64           `json:"members"`
	Place   *rediskeys.Place `json:"place"`
}

func (o *keyOrigin) patterns() []rediskeys.Pattern {
	var out []rediskeys.Pattern
	for _, key := range o.flags.keys {
		out = append(out, key.Pattern)
	}
	return out
}

func (o *keyOrigin) rows(_ context.Context, after json.RawMessage, _ int) (rowReader, error) {
	at, err := decodePosition[keyPlace](after)
	if err != nil {
		return nil, err
	}
	return &keyRows{flags: o.flags, members: at.Members, reader: o.source.Read(o.patterns(), at.Place)}, nil
}

// keyRows are the members of all values as rows.
type keyRows struct {
	reader interface {
		Next(ctx context.Context) (*rediskeys.Item, error)
	}
	flags   *keyFlags
	members uint64
}

func (r *keyRows) share() float64 { return -1 } // nobody knows how many members there are

func (r *keyRows) next(ctx context.Context) (row, error) {
	for {
		item, err := r.reader.Next(ctx)
		if err != nil {
			return row{}, err
		}
		key := r.flags.keys[item.Pattern]
		if key.edges == nil && key.Kind == rediskeys.Hash && !slices.Contains(key.metrics, item.Member) && !item.Gone && item.Err == nil {
			continue // a field that is no metric
		}
		if key.edges != nil && item.ExpireAt != 0 && r.flags.expiring == "skip" {
			continue
		}
		r.members++
		out := row{number: r.members, after: keyPlace{r.members, item.After}, text: []byte(item.Key + " " + item.Member), gone: item.Gone}
		switch {
		case item.Err != nil:
			return out, rejectf("%s: %v", item.Key, item.Err)
		case item.Gone:
			return out, nil
		case key.edges == nil:
			out.counter, err = key.counter(item)
			return out, err
		}
		r.edge(&out, key, item)
		return out, nil
	}
}

// edge fills in what the mapping reads: source, destination and time.
func (r *keyRows) edge(out *row, key *keyMapping, item *rediskeys.Item) {
	src, dst := []byte(item.ID), []byte(item.Member)
	if key.inbound {
		src, dst = dst, src
	}
	moment := []byte(item.Value)
	if score, err := strconv.ParseFloat(item.Value, 64); err == nil && r.flags.scale != 0 && math.Abs(score) < 1e18/r.flags.scale {
		moment = strconv.AppendInt(nil, int64(math.Round(score*r.flags.scale)), 10)
	}
	if item.Value == "" || r.flags.scale == 0 {
		moment = strconv.AppendInt(nil, r.flags.instead, 10)
		out.remark = "they have no time of their own: the edge has the time " + timeText(r.flags.instead)
	}
	if item.ExpireAt != 0 {
		out.remark = "their key expires, which edges do not: they stay (--expiring skip leaves them out)"
	}
	out.mapping, out.fields = key.edges, [][]byte{src, dst, moment}
}

// counter is a number of Redis as a counter. Its value is read when its turn comes.
func (k *keyMapping) counter(item *rediskeys.Item) (*counterRow, error) {
	out := &counterRow{key: item.Key, ref: &lianav1.CounterRef{Key: item.Key}}
	if k.Kind == rediskeys.Hash {
		out.field = item.Member
	}
	if k.vertex == "" {
		return out, nil
	}
	id, err := parseID(item.ID)
	if err != nil {
		return nil, rejectf("%s: %v", item.Key, err)
	}
	out.ref = &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: k.vertex, Id: id}, Metric: k.metrics[0]}
	if out.field != "" {
		out.ref.Metric = out.field
	}
	return out, nil
}

// read asks the Redis for the values of counters as they are now.
func (o *keyOrigin) read(ctx context.Context, rows []*counterRow) error {
	keys, fields := make([]string, len(rows)), make([]string, len(rows))
	for i, row := range rows {
		keys[i], fields[i] = row.key, row.field
	}
	readings, err := o.source.Numbers(ctx, keys, fields)
	if err != nil {
		return err
	}
	for i, row := range rows {
		row.gone, row.expireAt, row.fault = readings[i].Gone, readings[i].ExpireAt, readings[i].Err
		if row.gone || row.fault != nil {
			continue
		}
		if row.value, err = strconv.ParseInt(readings[i].Value, 10, 64); err != nil {
			row.fault = fmt.Errorf("%q is no integer of 64 bits", readings[i].Value)
		}
	}
	return nil
}
