package resp

import (
	"cmp"
	"math"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

func isUnit(b []byte) bool {
	return equalFold(b, "EX") || equalFold(b, "PX") || equalFold(b, "EXAT") || equalFold(b, "PXAT")
}

// isCompatibleUnit reports whether b is an expiry option, such as EX, that does not conflict with
// previous, the command's earlier expiry option. As in Redis, the same option may be repeated, and
// its last value applies.
func isCompatibleUnit(b []byte, previous string) bool {
	return isUnit(b) && (previous == "" || equalFold(b, previous))
}

// parseUnit returns the microseconds per unit of EX, PX, EXAT or PXAT, and whether the time is
// relative.
func parseUnit(unit string) (unitMicros int64, fromNow bool) {
	unitMicros = 1000
	if unit = strings.ToUpper(unit); unit[0] == 'E' {
		unitMicros = 1_000_000
	}
	return unitMicros, !strings.HasSuffix(unit, "AT")
}

// parseExpiry converts the expiry option of a command such as SET to Unix microseconds. The amount
// must be positive.
func (p *planner) parseExpiry(unit string, amount []byte) (at int64, errText string) {
	n, ok := parseInt64(amount)
	if !ok {
		return 0, errInteger
	}
	if n <= 0 {
		return 0, p.invalidExpiryError()
	}
	return p.expiryTime(unit, n)
}

func (p *planner) invalidExpiryError() string {
	return "ERR invalid expire time in '" + p.cmd.name + "' command"
}

// expiryTime converts n, the argument of an expiry option such as EX, to Unix microseconds. The
// result is at least 1, because 0 means no expiry.
//
// Unlike Redis, it rejects times that result from a wrong unit. Seconds given to PEXPIREAT would
// delete the key, and milliseconds given to EXPIREAT would keep it forever.
func (p *planner) expiryTime(unit string, n int64) (at int64, errText string) {
	unitMicros, fromNow := parseUnit(unit)
	if fromNow {
		at = p.now
	}
	switch {
	case unitMicros == 1_000_000 && n < math.MinInt64/1000:
		return 0, p.invalidExpiryError()
	case n < math.MinInt64/unitMicros:
		return 1, ""
	case n > (graph.StartOf10000-1-at)/unitMicros:
		return 0, p.invalidExpiryError() + ": the time is after the year 9999; check its unit"
	case !fromNow && n > 0 && n*unitMicros < graph.StartOf1971:
		return 0, p.invalidExpiryError() + ": the time is in 1970; check its unit, or use DEL to delete the key"
	}
	return max(at+n*unitMicros, 1), ""
}

// planExpire handles [P]EXPIRE[AT] key n [NX|XX|GT|LT]. unit is the option of SET that gives n the same meaning.
func planExpire(unit string) planFunc {
	return func(p *planner, args [][]byte) {
		cond, errText := expireConditions(args[3:])
		n, ok := parseInt64(args[2])
		if errText == "" && !ok {
			errText = errInteger
		}
		at, timeErr := p.expiryTime(unit, n)
		k, keyErr := p.parseKey(args[1])
		if errText = cmp.Or(errText, timeErr, keyErr); errText != "" {
			p.fail(errText)
			return
		}

		p.batch.addEdit(graph.CounterEdit{Counter: k.ref, Kind: counter.Expire, If: cond, ExpireAt: at})
		if k.isVertex {
			p.editMetrics(k.vertex, counter.Read, true)
		}
		p.addReply(replyExpire)
	}
}

func replyExpire(c *conn, s *pendingReply, res []graph.EditResult) {
	if hasOnlyHash(res) {
		c.w.error("ERR expiry is not supported on the hash of a vertex")
		return
	}
	replyApplied(c, s, res)
}

func expireConditions(words [][]byte) (cond counter.Condition, errText string) {
	for _, w := range words {
		switch {
		case equalFold(w, "NX"):
			cond |= counter.IfPersistent
		case equalFold(w, "XX"):
			cond |= counter.IfExpiring
		case equalFold(w, "GT"):
			cond |= counter.IfLater
		case equalFold(w, "LT"):
			cond |= counter.IfEarlier
		default:
			return 0, "ERR Unsupported option " + string(truncate(w, maxEcho))
		}
	}

	if cond&counter.IfPersistent != 0 && cond != counter.IfPersistent {
		return 0, "ERR NX and XX, GT or LT options at the same time are not compatible"
	}
	if cond&counter.IfLater != 0 && cond&counter.IfEarlier != 0 {
		return 0, "ERR GT and LT options at the same time are not compatible"
	}
	return cond, ""
}

func planPersist(p *planner, args [][]byte) {
	p.singleEdit(args[1], graph.CounterEdit{Kind: counter.Expire, If: counter.IfExpiring}, replyApplied)
}

// planTTL handles [P]TTL and [P]EXPIRETIME. unit is the option of SET that would accept the reply.
func planTTL(unit string) planFunc {
	unitMicros, fromNow := parseUnit(unit)
	reply := func(c *conn, s *pendingReply, res []graph.EditResult) { writeTTL(c, res, s.n, unitMicros) }

	return func(p *planner, args [][]byte) {
		k, errText := p.parseKey(args[1])
		if errText != "" {
			p.fail(errText)
			return
		}

		p.readKey(k)
		s := p.addReply(reply)
		if fromNow {
			s.n = p.now
		}
	}
}

// Redis uses these TTL values for a missing key and for a key without an expiry.
const (
	ttlAbsent   = -2
	ttlNoExpiry = -1
)

// writeTTL replies with a key's expiry time minus since, in units of unitMicros microseconds. Like
// Redis, it rounds a result in seconds to the nearest second.
func writeTTL(c *conn, res []graph.EditResult, since, unitMicros int64) {
	b := res[0].Before
	switch {
	case hasOnlyHash(res):
		c.w.int(ttlNoExpiry)
	case !b.Exists:
		c.w.int(ttlAbsent)
	case b.ExpireAt == 0:
		c.w.int(ttlNoExpiry)
	case unitMicros == 1000:
		c.w.int(max(0, b.ExpireAt-since) / 1000)
	default:
		c.w.int((max(0, b.ExpireAt-since)/1000 + 500) / 1000)
	}
}
