package e2e

import (
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv/redistest"
)

// oracleLines is the number of random commands whose replies are compared between Liana and Redis.
const oracleLines = 5000

// oracleSeed makes the commands reproducible. LIANA_SEED overrides it.
const oracleSeed = 20261201

// exclusions lists the differences from Redis that docs/resp.md documents. Liana must reject these
// commands. They are not sent to Redis, so both servers keep the same state.
var exclusions = []struct {
	what      string
	commands  []string
	applies   func(o *respOracle, args []string) bool
	errPrefix string
}{
	{
		"values that are not integers",
		[]string{"set", "setnx", "getset", "setex", "psetex", "mset", "hset", "hmset", "hsetnx"}, hasNonInteger,
		"ERR value is not an integer",
	},
	{
		"hash writes to keys that are not vertices", []string{"hincrby", "hset", "hmset", "hsetnx"}, isHashOnPlainKey,
		"ERR a hash key must be a vertex",
	},
	{
		"fields that the schema does not have", []string{"hincrby", "hset", "hmset", "hsetnx"}, hasUnknownMetric,
		"ERR unknown metric",
	},
	{"expiry of a whole vertex", expireCommands, targetsVertex, "ERR expiry is not supported on the hash"},
	{
		"an expiry past the year 9999", append([]string{"set", "setex", "psetex", "getex"}, expireCommands...),
		hasHugeExpiry, "ERR invalid expire time",
	},
	{
		"an absolute expiry in 1970", []string{"set", "getex", "expireat", "pexpireat"}, hasExpiryIn1970,
		"ERR invalid expire time",
	},
	{
		"empty keys", nil, func(_ *respOracle, args []string) bool { return slices.Contains(args[1:], "") },
		"ERR invalid key",
	},
	{
		"databases 1 to 15", []string{"select"}, func(_ *respOracle, args []string) bool { return args[1] == "1" },
		"ERR DB index",
	},
	{"DBSIZE", []string{"dbsize"}, func(*respOracle, []string) bool { return true }, "ERR DBSIZE"},
}

var (
	expireCommands = []string{"expire", "pexpire", "expireat", "pexpireat"}
	numberCommands = []string{
		"incr", "decr", "incrby", "decrby", "get", "getdel", "getex", "getset", "set", "setnx", "setex", "psetex",
	}
)

func commandName(args []string) string { return strings.ToLower(args[0]) }

// These arguments cover boundary values and number formats that other parsers accept.
var (
	plainKeys = []string{
		"k", "key:2", "user:42:daily", "\x00\xff\r\n", "{a}b", "\u00e9", "e\u0301", "note:07", "nosuch:7",
	}
	vertexKeys = []string{"note:7", "note:18446744073709551614"}
	metrics    = []string{"views", "replies", "shares"}
	numbers    = []string{
		"0", "1", "-1", "5", "42", "-7", "3000000000", "17179869184", "2147483647", "2147483648", "-2147483649",
		"4294967295", "4294967296",
		"9223372036854775806", "9223372036854775807", "9223372036854775808", "-9223372036854775807",
		"-9223372036854775808", "-9223372036854775809",
		"18446744073709551615", "18446744073709551616", "99999999999999999999", "100000000000000000000000",
		"", " 10", "10 ", "0x10", "+5", "1.0", "-0", "007", "1e3", "--1", "-", "1\x00", "\n1", "nan", "\uff11", "1,000",
	}
	// No expiry falls within the test, because the two servers would not expire a key at the same
	// instant.
	expiryArgs = []string{
		"0", "-1", "100000", "1000000", "5000000", "40000000", "33177117420", "33177117420000", "9223372036854775807",
		"9223372036854775", "-9223372036854775808", "x", "",
	}
	units = []string{"EX", "PX", "EXAT", "PXAT", "ex", "Px"}
)

// respOracle sends the same commands to Liana and Redis.
type respOracle struct {
	t            *testing.T
	rnd          *rand.Rand
	liana, redis *respClient
	compared     int
	mismatches   int
	excluded     map[string]int
	kinds        map[string]int
}

// Random commands must get the same replies from Liana and a real Redis. Errors must have the same
// prefix.
func TestRESPRepliesMatchRedis(t *testing.T) {
	r := redistest.Start(t)
	d := startDaemon(t, t.TempDir()+"/data")
	o := &respOracle{
		t: t, rnd: rand.New(rand.NewSource(seedOf(t, oracleSeed))), liana: dialRESP(t, d.info["resp"]),
		redis:    dialRESP(t, r.Addr),
		excluded: map[string]int{}, kinds: map[string]int{},
	}
	for o.compared < oracleLines && o.mismatches < 20 {
		if o.rnd.Intn(25) > 0 {
			o.compare(o.randomCommand())
			continue
		}
		for _, args := range o.transaction() {
			o.compare(args)
		}
	}
	for _, e := range exclusions {
		if o.excluded[e.what] == 0 && os.Getenv("LIANA_SEED") == "" {
			t.Errorf("no command exercised the exclusion %q", e.what)
		}
	}
	t.Logf("%d commands compared, reply types %v, excluded %v", o.compared, o.kinds, o.excluded)
}

// This test covers integer limits, malformed numbers and wrong argument counts exhaustively.
func TestRESPBoundaryValuesMatchRedis(t *testing.T) {
	r := redistest.Start(t)
	d := startDaemon(t, t.TempDir()+"/data")
	o := &respOracle{
		t: t, liana: dialRESP(t, d.info["resp"]), redis: dialRESP(t, r.Addr), excluded: map[string]int{},
		kinds: map[string]int{},
	}
	do := func(line ...string) { o.compare(line) }
	for _, start := range []string{"9223372036854775800", "-9223372036854775800", "0", "41"} {
		for _, n := range numbers {
			do("SET", "c", start)
			do("HSET", "note:9", "views", start)
			for _, cmd := range []string{"INCRBY", "DECRBY", "incrby"} {
				do(cmd, "c", n)
				do("GET", "c")
			}
			do("HINCRBY", "note:9", "views", n)
			do("HGET", "note:9", "views")
		}
	}
	for _, cmd := range []string{
		"INCR", "DECR", "INCRBY", "DECRBY", "HINCRBY", "GET", "SET", "MGET", "HGET", "HMGET", "HGETALL",
		"EXPIRE", "TTL", "DEL", "EXISTS", "TYPE", "PERSIST",
	} {
		do(cmd)
		do(strings.ToLower(cmd), "c", "1", "2", "3", "4", "5", "6")
	}
	if o.compared < 1000 {
		t.Errorf("compared %d commands, want at least 1000", o.compared)
	}
}

// compare sends a command to both servers and compares the replies.
func (o *respOracle) compare(args []string) {
	o.t.Helper()
	if o.mixesTypes(args) {
		o.excluded["a number and a hash under one key"]++
		return
	}
	liana, err := o.liana.do(args...)
	if err != nil {
		o.t.Fatalf("%q to Liana: %v", args, err)
	}
	for _, e := range exclusions {
		if liana.kind == '-' && strings.HasPrefix(liana.text, e.errPrefix) && (e.commands == nil ||
			slices.Contains(e.commands, commandName(args))) && e.applies(o, args) {
			o.excluded[e.what]++
			return
		}
	}
	redis, err := o.redis.do(args...)
	if err != nil {
		o.t.Fatalf("%q to Redis: %v", args, err)
	}
	o.compared++
	o.kinds[string(redis.kind)]++
	if !repliesMatch(args, liana, redis) {
		o.mismatches++
		o.t.Errorf("%q: Liana %v, Redis %v", args, liana, redis)
	}
}

// repliesMatch reports whether two replies are equivalent for a client.
func repliesMatch(args []string, a, b respReply) bool {
	if a.kind != b.kind {
		return false
	}
	if len(a.items) != len(b.items) && !isServerSpecific(args) {
		return false
	}
	switch {
	case a.kind == '-':
		return a.prefix() == b.prefix()
	case isServerSpecific(args):
		return true
	case isTTL(args) && a.kind == ':':
		return timesAreClose(a.text, b.text)
	case a.kind == '*':
		a.items, b.items = sortHashFields(args, a.items), sortHashFields(args, b.items)
		for i := range a.items {
			// The commands inside a transaction are not known here, so any item may be a TTL.
			if !repliesMatch([]string{""}, a.items[i], b.items[i]) &&
				!(commandName(args) == "exec" && timesAreClose(a.items[i].text, b.items[i].text)) {
				return false
			}
		}
		return true
	}
	return a.text == b.text
}

// sortHashFields sorts the reply of a hash command, whose order Redis leaves unspecified.
func sortHashFields(args []string, items []respReply) []respReply {
	width := map[string]int{"hkeys": 1, "hvals": 1, "hgetall": 2}[commandName(args)]
	if width == 0 {
		return items
	}
	fields := slices.Collect(slices.Chunk(items, width))
	slices.SortFunc(fields, func(a, b []respReply) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	return slices.Concat(fields...)
}

func isServerSpecific(args []string) bool {
	return slices.Contains([]string{"hello", "client", "info", "command"}, commandName(args))
}

func isTTL(args []string) bool {
	return slices.Contains([]string{"ttl", "pttl", "expiretime", "pexpiretime"}, commandName(args))
}

// timesAreClose compares two times, allowing for the delay between the two requests.
func timesAreClose(a, b string) bool {
	x, errA := strconv.ParseInt(a, 10, 64)
	y, errB := strconv.ParseInt(b, 10, 64)
	return errA == nil && errB == nil && max(x, y)-min(x, y) <= 5000 && (x < 0) == (y < 0)
}

func pick[T any](rnd *rand.Rand, of []T) T { return of[rnd.Intn(len(of))] }

func (o *respOracle) plain() string  { return pick(o.rnd, plainKeys) }
func (o *respOracle) vertex() string { return pick(o.rnd, vertexKeys) }
func (o *respOracle) number() string { return pick(o.rnd, numbers) }

// key usually returns a key of the right type, and sometimes one that is mistyped, empty or
// missing.
func (o *respOracle) key(right, wrong func() string) string {
	switch o.rnd.Intn(12) {
	case 0:
		return wrong()
	case 1:
		return pick(o.rnd, []string{"", "none", right()})
	}
	return right()
}

// transaction returns a random single-key transaction that contains no command from the exclusions table.
func (o *respOracle) transaction() [][]string {
	all := [][]string{{"MULTI"}}
	key := o.plain()
	for range o.rnd.Intn(6) {
		all = append(all, pick(o.rnd, [][]string{
			{"INCR", key}, {"INCRBY", key, o.number()}, {"DECRBY", key, o.number()}, {"GET", key},
			{"SET", key, "5", "GET"}, {"SET", key, "6", "NX"}, {"TTL", key},
			{"EXPIRE", key, "1000"}, {"PERSIST", key}, {"GETDEL", key}, {"TYPE", key}, {"EXISTS", key, key},
			{"HGET", key, "views"}, {"PING"}, {"SET", key, "7", "WHAT"},
			{"MULTI"}, {"NOSUCH"}, {"WATCH", key}, {"INCR"},
		}))
	}
	return append(all, []string{pick(o.rnd, []string{"EXEC", "EXEC", "exec", "DISCARD"})})
}

func (o *respOracle) randomCommand() []string {
	var args []string
	switch o.rnd.Intn(10) {
	case 0, 1, 2:
		args = o.stringCommand(o.key(o.plain, o.vertex))
	case 3, 4:
		args = o.expiryCommand(o.key(o.plain, o.vertex))
	case 5, 6, 7:
		args = o.hashCommand(o.key(o.vertex, o.plain))
	case 8:
		args = o.multiKeyCommand()
	default:
		return o.miscCommand()
	}
	if o.rnd.Intn(3) == 0 {
		args[0] = pick(o.rnd, []string{
			strings.ToLower(args[0]), strings.ToTitle(args[0][:1]) + strings.ToLower(args[0][1:]),
		})
	}
	return args
}

func (o *respOracle) stringCommand(key string) []string {
	n := o.number()
	switch o.rnd.Intn(12) {
	case 0:
		return []string{"INCR", key}
	case 1:
		return []string{"DECR", key}
	case 2, 3:
		return []string{"INCRBY", key, n}
	case 4:
		return []string{"DECRBY", key, n}
	case 5:
		return []string{pick(o.rnd, []string{"GETSET", "SETNX"}), key, n}
	case 6:
		return []string{pick(o.rnd, []string{"SETEX", "PSETEX"}), key, pick(o.rnd, expiryArgs), n}
	case 7:
		return []string{pick(o.rnd, []string{"GETDEL", "GETEX", "GETEX"}), key}
	case 8:
		args := []string{"GETEX", key, pick(o.rnd, units), pick(o.rnd, expiryArgs)}
		if o.rnd.Intn(3) == 0 {
			args = append(args, pick(o.rnd,
				[][]string{{"PERSIST"}, {args[2], "1000000"}, {pick(o.rnd, units), pick(o.rnd, expiryArgs)}})...)
		}
		return args
	case 9:
		return []string{"GET", key}
	}
	args := []string{"SET", key, n}
	for range o.rnd.Intn(4) {
		switch o.rnd.Intn(5) {
		case 0:
			args = append(args, pick(o.rnd, units), pick(o.rnd, expiryArgs))
		default:
			args = append(args, pick(o.rnd, []string{"NX", "XX", "GET", "KEEPTTL", "nx", "WHAT", "EX"}))
		}
	}
	return args
}

func (o *respOracle) expiryCommand(key string) []string {
	switch o.rnd.Intn(3) {
	case 0:
		return []string{pick(o.rnd, []string{"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "PERSIST", "TYPE"}), key}
	}
	args := []string{pick(o.rnd, []string{"EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"}), key, pick(o.rnd, expiryArgs)}
	for range o.rnd.Intn(3) {
		args = append(args, pick(o.rnd, []string{"NX", "XX", "GT", "LT", "gt", "WHAT"}))
	}
	return args
}

func (o *respOracle) hashCommand(key string) []string {
	field := pick(o.rnd, append(slices.Clone(metrics), "nosuch", "", "VIEWS"))
	switch o.rnd.Intn(9) {
	case 0, 1:
		return []string{"HINCRBY", key, field, o.number()}
	case 2:
		return []string{pick(o.rnd, []string{"HGET", "HEXISTS", "HDEL"}), key, field}
	case 3:
		return []string{pick(o.rnd, []string{"HMGET", "HDEL"}), key, field, pick(o.rnd, metrics)}
	case 4:
		return []string{pick(o.rnd, []string{"HLEN", "HVALS", "HKEYS", "HGETALL", "TYPE"}), key}
	case 5:
		return []string{"HSETNX", key, field, o.number()}
	case 6:
		return []string{"TTL", key}
	}
	args := []string{pick(o.rnd, []string{"HSET", "HMSET"}), key, field, o.number()}
	if o.rnd.Intn(2) == 0 {
		args = append(args, pick(o.rnd, metrics), o.number())
	}
	return args
}

func (o *respOracle) multiKeyCommand() []string {
	args := []string{pick(o.rnd, []string{"MGET", "DEL", "UNLINK", "EXISTS", "TOUCH", "MSET", "MSET"})}
	for range 1 + o.rnd.Intn(4) {
		key := o.key(o.plain, o.vertex)
		if args[0] == "MSET" {
			args = append(args, o.plain(), o.number())
			continue
		}
		args = append(args, key)
	}
	return args
}

// miscCommand returns an unknown command, a connection command or one with the wrong number of
// arguments.
func (o *respOracle) miscCommand() []string {
	switch o.rnd.Intn(6) {
	case 0:
		return []string{
			pick(o.rnd, []string{"NOSUCH", "", "incr ", "\xff", strings.Repeat("x", 300)}), o.plain(), o.number(),
		}
	case 1:
		return pick(o.rnd, [][]string{
			{"PING"}, {"PING", "x"}, {"PING", "x", "y"}, {"ECHO", "\r\n"}, {"ECHO"}, {"SELECT", "0"}, {"SELECT", "1"},
			{"SELECT", "16"}, {"SELECT", "-1"}, {"SELECT", "x"}, {"SELECT"},
			{"DBSIZE"}, {"DBSIZE", "x"}, {"AUTH", "x"}, {"AUTH", "default", "x"}, {"AUTH", "someone", "x"},
			{"AUTH", "a", "b", "c"}, {"AUTH"}, {"HELLO"}, {"HELLO", "2"}, {"HELLO", "9"}, {"HELLO", "x"},
			{"HELLO", "2", "AUTH", "no", "x"}, {"HELLO", "2", "WHAT"}, {"HELLO", "2", "SETNAME", "a b"},
			{"EXEC"}, {"DISCARD"}, {"UNWATCH"}, {"RESET"},
			{"CLIENT"}, {"CLIENT", "ID"}, {"CLIENT", "ID", "x"}, {"CLIENT", "GETNAME"}, {"CLIENT", "SETNAME", "a b"},
			{"CLIENT", "SETNAME", "ok"}, {"CLIENT", "NOSUCH"}, {"CLIENT", "INFO"}, {"CLIENT", "LIST"},
			{"COMMAND", "COUNT"}, {"COMMAND", "COUNT", "x"}, {"COMMAND", "NOSUCH"}, {"COMMAND", "DOCS", "get"},
			{"COMMAND", "INFO", "get", "nosuch"}, {"CONFIG", "GET", "save"}, {"CONFIG", "GET"}, {"CONFIG"},
			{"CONFIG", "NOSUCH"},
			{"INFO"}, {"INFO", "server"},
		})
	}
	args := o.stringCommand(o.plain())
	switch o.rnd.Intn(3) {
	case 0:
		args = o.hashCommand(o.vertex())
	case 1:
		args = o.expiryCommand(o.plain())
	}
	if o.rnd.Intn(2) == 0 {
		return args[:1+o.rnd.Intn(len(args))]
	}
	return append(args, o.number(), o.number(), o.number(), o.number())
}

// The following predicates recognize the commands that the exclusions table lists.

func isVertex(key string) bool {
	return slices.Contains(append([]string{"note:9"}, vertexKeys...), key)
}

func isCanonicalInt(s string) bool {
	n, err := strconv.ParseInt(s, 10, 64)
	return err == nil && strconv.FormatInt(n, 10) == s
}

// typeOf returns the type of a key in Redis.
func (o *respOracle) typeOf(key string) string {
	r, err := o.redis.do("TYPE", key)
	if err != nil {
		o.t.Fatal(err)
	}
	return r.text
}

// hasNonInteger reports whether any argument after the key is not an integer.
func hasNonInteger(_ *respOracle, args []string) bool {
	return slices.ContainsFunc(args[2:], func(a string) bool { return !isCanonicalInt(a) })
}

func targetsVertex(_ *respOracle, args []string) bool { return isVertex(args[1]) }

// mixesTypes reports whether a command uses a vertex key as a number while it holds a hash, or
// the reverse. Liana keeps both under such a key, which Redis cannot do.
func (o *respOracle) mixesTypes(args []string) bool {
	if len(args) < 2 || !isVertex(args[1]) {
		return false
	}
	switch o.typeOf(args[1]) {
	case "hash":
		return slices.Contains(numberCommands, commandName(args))
	case "string":
		return strings.HasPrefix(commandName(args), "h")
	}
	return false
}

func isHashOnPlainKey(o *respOracle, args []string) bool {
	return !isVertex(args[1]) && o.typeOf(args[1]) == "none"
}

func hasUnknownMetric(_ *respOracle, args []string) bool {
	for i := 2; i < len(args); i += 2 {
		if !slices.Contains(metrics, args[i]) {
			return isVertex(args[1])
		}
	}
	return false
}

// hasHugeExpiry reports whether an expiry argument, read in its unit, is more than 7,000 years.
func hasHugeExpiry(_ *respOracle, args []string) bool {
	return hasExpiry(args, func(seconds float64, _ bool) bool { return seconds > 7000*365*86400 })
}

func hasExpiryIn1970(_ *respOracle, args []string) bool {
	return hasExpiry(args, func(seconds float64, absolute bool) bool {
		return absolute && seconds > 0 && seconds < 365*86400
	})
}

// hasExpiry reports whether a command has an expiry argument that satisfies match.
func hasExpiry(args []string, match func(seconds float64, absolute bool) bool) bool {
	for i := 2; i < len(args); i++ {
		unit := strings.ToLower(args[i-1])
		if i == 2 {
			unit = commandName(args)
		}
		n, err := strconv.ParseFloat(args[i], 64)
		if strings.HasPrefix(unit, "p") {
			n /= 1000
		}
		if err == nil && (strings.Contains(unit, "ex") || strings.HasPrefix(unit, "px")) &&
			match(n, strings.HasSuffix(unit, "at")) {
			return true
		}
	}
	return false
}
