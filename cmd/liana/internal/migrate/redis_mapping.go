package migrate

import (
	"regexp"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/rediskeys"
)

// keyMapping says what the keys of one pattern are.
type keyMapping struct {
	rediskeys.Pattern
	// Edges: the other ends are the members. Nil for counters.
	edges *Mapping
	// The key's id is that of the destination.
	inbound bool
	// Counters: the type of the vertex, and the metric; a free-form one has neither.
	vertex string
	// Of a hash the fields that are metrics of the vertex; of a string the one.
	metrics []string
}

const (
	edgePatternUsage    = "want PATTERN=FROM:TYPE:TO, such as 'likes:{user}=user:like:note'"
	counterPatternUsage = "want PATTERN=VERTEX:METRIC, such as 'views:{note}=note:views', or a prefix such as 'quota:*'"
)

// placeholder is where the id stands in a key. Further braces are the key's own.
var placeholder = regexp.MustCompile(`\{(\w+)\}`)

// parseEdgeKeys reads the mapping of keys whose members are ends of edges. A hash may have
// metrics instead: 'stats:{note}=note:views,shares'.
func parseEdgeKeys(flag string, kind rediskeys.Kind, text string, now time.Time) (*keyMapping, error) {
	pattern, role, _ := strings.Cut(text, "=")
	parts := strings.Split(role, ":")
	at := placeholder.FindStringSubmatchIndex(pattern)
	if kind == rediskeys.Hash && len(parts) == 2 {
		return parseCounterKeys(flag, kind, text)
	}
	if at == nil || len(parts) != 3 {
		return nil, cli.Usagef("%s: %s, got %q", flag, edgePatternUsage, text)
	}
	out := &keyMapping{Pattern: rediskeys.Pattern{Kind: kind, Prefix: pattern[:at[0]], Suffix: pattern[at[1]:]},
		edges: &Mapping{From: parts[0], Type: parts[1], To: parts[2], Columns: "src,dst,time", Delimiter: ","}}
	switch id := pattern[at[2]:at[3]]; {
	case id == "src", id == parts[0] && parts[0] != parts[2]:
	case id == "dst", id == parts[2] && parts[0] != parts[2]:
		out.inbound = true
	default:
		return nil, cli.Usagef("%s: the {%s} of %q is not one end of the edge: want {src} or {dst}", flag, id, text)
	}
	return out, out.edges.compile(now)
}

func parseCounterKeys(flag string, kind rediskeys.Kind, text string) (*keyMapping, error) {
	pattern, role, found := strings.Cut(text, "=")
	if prefix, free := strings.CutSuffix(pattern, "*"); free && !found && prefix != "" {
		return &keyMapping{Pattern: rediskeys.Pattern{Kind: kind, Prefix: prefix, AnyText: true}}, nil
	}
	vertex, metrics, named := strings.Cut(role, ":")
	at := placeholder.FindStringIndex(pattern)
	if at == nil || !named || vertex == "" || metrics == "" {
		return nil, cli.Usagef("%s: %s, got %q", flag, counterPatternUsage, text)
	}
	return &keyMapping{Pattern: rediskeys.Pattern{Kind: kind, Prefix: pattern[:at[0]], Suffix: pattern[at[1]:]},
		vertex: vertex, metrics: strings.Split(metrics, ",")}, nil
}
