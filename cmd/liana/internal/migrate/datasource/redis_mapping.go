package datasource

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/rediskeys"
)

// keyMapping maps the Redis keys that match a pattern to edges or counters.
type keyMapping struct {
	rediskeys.Pattern
	// setting is the key and the value that gave the pattern.
	setting string
	// edges converts the members of a key to edges. It is nil if the keys hold counters.
	edges *Mapping
	// inbound is set if the ID in the key is the destination and the members are sources.
	inbound bool
	// vertex is the vertex type of the ID in the Redis key. It is empty for counters that belong to
	// no vertex.
	vertex string
	// metrics lists the vertex counters to import: one per field for a Redis hash, or just one for a
	// Redis string.
	metrics []metricMapping
	ids     idFormat
	// conditions select members by their values.
	conditions []condition
}

const (
	edgePatternUsage    = "want PATTERN=FROM:TYPE:TO[:LABEL], such as 'likes:{user}=user:like:note'"
	counterPatternUsage = "want PATTERN=VERTEX:METRIC, such as 'views:{note}=note:views', or a prefix such as 'quota:*'"
)

// placeholder matches the part of a key pattern that stands for the ID, such as "{id}". Other
// braces are literal.
var placeholder = regexp.MustCompile(`\{(\w+)\}`)

// parseEdgeKeys parses PATTERN=FROM:TYPE:TO[:LABEL]. For hashes it also accepts
// PATTERN=VERTEX:METRIC[=FIELD],...
func parseEdgeKeys(option string, kind rediskeys.Kind, text string, now time.Time) (*keyMapping, error) {
	pattern, role, _ := strings.Cut(text, "=")
	parts := strings.SplitN(role, ":", 4)
	at := placeholder.FindStringSubmatchIndex(pattern)
	if before, after, chunked := strings.Cut(pattern, rediskeys.Chunk); chunked && kind == rediskeys.Bitmap {
		// The chunk number may precede the ID, so hide its placeholder.
		at = placeholder.FindStringSubmatchIndex(before + strings.Repeat(" ", len(rediskeys.Chunk)) + after)
	}

	if _, metrics, _ := strings.Cut(role, ":"); kind == rediskeys.Hash &&
		(len(parts) == 2 || strings.Contains(metrics, "=")) { // The name of a field may contain a colon.
		return parseCounterKeys(option, kind, text)
	}
	if at == nil || len(parts) < 3 || strings.ContainsAny(role, ",=") {
		return nil, cli.Usagef("%s: %s, got %q", option, edgePatternUsage, text)
	}

	out := &keyMapping{Kind: kind, Prefix: pattern[:at[0]], Suffix: pattern[at[1]:],
		edges: &Mapping{
			From:       parts[0],
			Type:       parts[1],
			To:         parts[2],
			Columns:    "src,dst,time",
			syntax:     asKeys,
			unitAdvice: scoreUnitAdvice,
			Label:      strings.Join(parts[3:], ""),
		}}

	switch id := pattern[at[2]:at[3]]; {
	case id == "src", id == parts[0] && parts[0] != parts[2]:
		out.vertex = parts[0]
	case id == "dst", id == parts[2] && parts[0] != parts[2]:
		out.vertex = parts[2]
		out.inbound = true
	default:
		return nil, cli.Usagef("%s: {%s} in %q does not identify the source or the destination; use {src} or {dst}",
			option, id, text)
	}
	return out, out.edges.compile(now)
}

func parseCounterKeys(option string, kind rediskeys.Kind, text string) (*keyMapping, error) {
	pattern, role, found := strings.Cut(text, "=")
	if prefix, freeForm := strings.CutSuffix(pattern, "*"); freeForm && !found && prefix != "" {
		return &keyMapping{Kind: kind, Prefix: prefix, AnyText: true}, nil
	}

	vertex, metrics, named := strings.Cut(role, ":")
	at := placeholder.FindStringIndex(pattern)
	if at == nil || !named || vertex == "" || metrics == "" {
		return nil, cli.Usagef("%s: %s, got %q", option, counterPatternUsage, text)
	}

	out := &keyMapping{
		Kind: kind, Prefix: pattern[:at[0]], Suffix: pattern[at[1]:],
		vertex: vertex,
	}

	for entry := range strings.SplitSeq(metrics, ",") {
		metric, field, renamed := strings.Cut(entry, "=")
		m := metricMapping{option, vertex, metric, cmp.Or(field, metric)}
		emptyField := renamed && field == ""
		repeated := out.metric(m.field) != "" || slices.ContainsFunc(out.metrics, m.sameMetric)
		switch {
		case kind != rediskeys.Hash && metric != metrics:
			return nil, cli.Usagef("%s: %s, got %q", option, counterPatternUsage, text)
		case emptyField || repeated:
			return nil, cli.Usagef("%s: want METRIC or METRIC=FIELD, such as views=viewnum, "+
				"with each metric and each field only once; got %q", option, metrics)
		}
		out.metrics = append(out.metrics, m)
	}
	return out, nil
}

// metric returns the metric that a hash field holds, or "" if the field is not selected.
func (k *keyMapping) metric(field string) string {
	if i := slices.IndexFunc(k.metrics, func(m metricMapping) bool { return m.field == field }); i >= 0 {
		return k.metrics[i].metric
	}
	return ""
}

// useChunks applies chunk_size to a bitmap whose pattern has a chunk number.
func (k *keyMapping) useChunks(size uint64) error {
	switch chunks := strings.Count(k.Prefix+" "+k.Suffix, rediskeys.Chunk); {
	case k.Kind != rediskeys.Bitmap || chunks == 0:
		return nil
	case chunks > 1 || strings.HasSuffix(k.Prefix, rediskeys.Chunk) || strings.HasPrefix(k.Suffix, rediskeys.Chunk):
		return cli.Usagef("%s: want one {chunk}, with a separator between it and the ID", k.setting)
	case size < 1 || size > rediskeys.MaxBits: // There is no default, because a wrong size yields valid IDs.
		return cli.Usagef("chunk_size: %s needs the number of bits per chunk, such as 32768; want 1 to %d, got %d",
			k.setting, uint64(rediskeys.MaxBits), size)
	}
	k.ChunkSize = size
	return nil
}
