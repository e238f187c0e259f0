package resp

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/lianadb/liana/kv/stripe"
	"github.com/lianadb/liana/server/auth"
)

// command is a commandSpec with its derived properties and stats.
type command struct {
	commandSpec
	immediate bool // not queued inside MULTI
	noAuth    bool // allowed before authentication
	role      auth.Role

	calls  stripe.Counter
	errors atomic.Uint64
}

func matchesArity(arity, n int) bool {
	if arity < 0 {
		return n >= -arity
	}
	return n == arity
}

// maxCommandNameLen is an upper bound on the length of a command name.
const maxCommandNameLen = 16

// planFunc adds the edits and the reply of one command to the batch. args includes the name of the command.
type planFunc func(p *planner, args [][]byte)

// commandSpec defines a command. Arity, flags and key positions are as in Redis's COMMAND reply.
type commandSpec struct {
	name                       string // lowercase
	arity                      int    // includes the name; -n means at least n
	flags                      string
	firstKey, lastKey, keyStep int
	plan                       planFunc
	summary                    string
}

// commandSpecs lists all supported commands. docs/resp.md describes them.
func commandSpecs() []commandSpec {
	return []commandSpec{
		{"incr", 2, "write denyoom fast", 1, 1, 1, planIncr, "Increments a counter by 1"},
		{"incrby", 3, "write denyoom fast", 1, 1, 1, planIncrBy, "Increments a counter"},
		{"decr", 2, "write denyoom fast", 1, 1, 1, planDecr, "Decrements a counter by 1"},
		{"decrby", 3, "write denyoom fast", 1, 1, 1, planDecrBy, "Decrements a counter"},
		{"get", 2, "readonly fast", 1, 1, 1, planGet, "Returns a counter"},
		{"set", -3, "write denyoom", 1, 1, 1, planSet, "Sets a counter"},
		{"setnx", 3, "write denyoom fast", 1, 1, 1, planSetNX, "Sets a counter if it does not exist"},
		{"setex", 4, "write denyoom", 1, 1, 1, planSetEX("EX"), "Sets a counter with a TTL in seconds"},
		{"psetex", 4, "write denyoom", 1, 1, 1, planSetEX("PX"), "Sets a counter with a TTL in milliseconds"},
		{"getset", 3, "write denyoom fast", 1, 1, 1, planGetSet, "Sets a counter and returns its previous value"},
		{"getdel", 2, "write fast", 1, 1, 1, planGetDel, "Returns and deletes a counter"},
		{"getex", -2, "write fast", 1, 1, 1, planGetEX, "Returns a counter and sets its expiry"},
		{"mget", -2, "readonly fast", 1, -1, 1, planMGet, "Returns several counters"},
		{"mset", -3, "write denyoom", 1, -1, 2, planMSet, "Sets several counters (not atomic across shards)"},

		{"del", -2, "write", 1, -1, 1, planDel, "Deletes keys (not atomic across shards)"},
		{"unlink", -2, "write fast", 1, -1, 1, planDel, "Deletes keys (not atomic across shards)"},
		{"exists", -2, "readonly fast", 1, -1, 1, planExists, "Counts how many of the keys exist"},
		{"touch", -2, "readonly fast", 1, -1, 1, planExists, "Counts how many of the keys exist"},
		{"type", 2, "readonly fast", 1, 1, 1, planType, "Returns the type of a key"},

		{"expire", -3, "write fast", 1, 1, 1, planExpire("EX"), "Sets the expiry of a key in seconds"},
		{"pexpire", -3, "write fast", 1, 1, 1, planExpire("PX"), "Sets the expiry of a key in milliseconds"},
		{"expireat", -3, "write fast", 1, 1, 1, planExpire("EXAT"), "Sets the expiry of a key as a Unix time"},
		{"pexpireat", -3, "write fast", 1, 1, 1, planExpire("PXAT"), "Sets the expiry as a Unix time in milliseconds"},
		{"persist", 2, "write fast", 1, 1, 1, planPersist, "Removes the expiry of a key"},
		{"ttl", 2, "readonly fast", 1, 1, 1, planTTL("EX"), "Returns the TTL in seconds"},
		{"pttl", 2, "readonly fast", 1, 1, 1, planTTL("PX"), "Returns the TTL in milliseconds"},
		{"expiretime", 2, "readonly fast", 1, 1, 1, planTTL("EXAT"), "Returns the expiry as a Unix time"},
		{"pexpiretime", 2, "readonly fast", 1, 1, 1, planTTL("PXAT"), "Returns the expiry in Unix milliseconds"},

		{"hincrby", 4, "write denyoom fast", 1, 1, 1, planHIncrBy, "Increments a metric of a vertex"},
		{"hget", 3, "readonly fast", 1, 1, 1, planHGet, "Returns a metric of a vertex"},
		{"hmget", -3, "readonly fast", 1, 1, 1, planHMGet, "Returns several metrics of a vertex"},
		{"hgetall", 2, "readonly", 1, 1, 1, planHGetAll, "Returns all metrics of a vertex"},
		{"hset", -4, "write denyoom fast", 1, 1, 1, planHSet, "Sets metrics of a vertex"},
		{"hmset", -4, "write denyoom fast", 1, 1, 1, planHSet, "Sets metrics of a vertex"},
		{"hsetnx", 4, "write denyoom fast", 1, 1, 1, planHSetNX, "Sets a metric if it does not exist"},
		{"hdel", -3, "write fast", 1, 1, 1, planHDel, "Deletes metrics of a vertex"},
		{"hexists", 3, "readonly fast", 1, 1, 1, planHExists, "Reports whether a metric exists"},
		{"hlen", 2, "readonly fast", 1, 1, 1, planHLen, "Counts the metrics of a vertex"},
		{"hkeys", 2, "readonly", 1, 1, 1, planHKeys, "Returns the metric names of a vertex"},
		{"hvals", 2, "readonly", 1, 1, 1, planHVals, "Returns the metric values of a vertex"},

		{"ping", -1, "fast", 0, 0, 0, planPing, "Returns PONG"},
		{"echo", 2, "fast", 0, 0, 0, planEcho, "Returns its argument"},
		{"hello", -1, "noscript loading stale fast no_auth", 0, 0, 0, planHello, "Selects the protocol version"},
		{"auth", -2, "noscript loading stale fast no_auth", 0, 0, 0, planAuth, "Authenticates"},
		{"select", 2, "loading stale fast", 0, 0, 0, planSelect, "Selects database 0"},
		{"info", -1, "loading stale", 0, 0, 0, planInfo, "Returns server information"},
		{"command", -1, "loading stale", 0, 0, 0, planCommand, "Describes the supported commands"},
		{"client", -2, "noscript loading stale", 0, 0, 0, planClient, "Lists and names connections"},
		{"config", -2, "admin noscript loading stale", 0, 0, 0, planConfig, "Returns configuration values"},
		{"dbsize", 1, "readonly fast", 0, 0, 0, planDBSize, "Not supported: keys are not counted"},
		{"quit", -1, "noscript loading stale fast no_auth", 0, 0, 0, planQuit, "Closes the connection"},
		{"reset", 1, "noscript loading stale fast no_auth", 0, 0, 0, planReset, "Resets the connection state"},
		{"multi", 1, "noscript loading stale fast", 0, 0, 0, planMulti, "Starts a transaction on one key"},
		{"exec", 1, "noscript loading stale", 0, 0, 0, planExec, "Executes a transaction"},
		{"discard", 1, "noscript loading stale fast", 0, 0, 0, planDiscard, "Discards a transaction"},
		{"watch", -2, "noscript loading stale fast", 1, -1, 1, planWatch, "Not supported: no optimistic locking"},
		{"unwatch", 1, "noscript loading stale fast", 0, 0, 0, planUnwatch, "Has no effect"},
		{"liana.staleness", 2, "fast", 0, 0, 0, planMaxStaleness, "Lets reads return older data, which is faster"},
		{"liana.token", -1, "fast", 0, 0, 0, planToken, "Returns or extends the connection's consistency token"},
	}
}

// commandTable holds the commands of one server.
type commandTable struct {
	byName map[string]*command
	all    []*command
	// unknown collects the stats of unsupported commands.
	unknown *command
}

func newCommandTable() *commandTable {
	c := &commandTable{byName: map[string]*command{}, unknown: &command{commandSpec: commandSpec{name: "unknown"}}}
	for _, r := range commandSpecs() {
		cmd := &command{commandSpec: r}
		cmd.noAuth = slices.Contains(cmd.flagList(), "no_auth")

		cmd.role = auth.Read
		switch {
		case slices.Contains(cmd.flagList(), "write"):
			cmd.role = auth.Write
		case slices.Contains(cmd.flagList(), "admin"):
			cmd.role = auth.Admin
		}

		switch r.name {
		case "multi", "exec", "discard", "watch", "quit", "reset":
			cmd.immediate = true
		}

		c.byName[r.name] = cmd
		c.all = append(c.all, cmd)
	}

	return c
}

// find returns the command with the given case-insensitive name, or nil.
func (c *commandTable) find(name []byte) *command {
	var lower [maxCommandNameLen]byte
	if len(name) > maxCommandNameLen {
		return nil
	}
	for i, b := range name {
		if b >= 'A' && b <= 'Z' {
			b |= 0x20
		}
		lower[i] = b
	}
	return c.byName[string(lower[:len(name)])]
}

func (c *command) flagList() []string { return strings.Fields(c.flags) }
