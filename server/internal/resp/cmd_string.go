package resp

import (
	"cmp"
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

func planIncr(p *planner, args [][]byte) { p.incr(args[1], 1) }
func planDecr(p *planner, args [][]byte) { p.incr(args[1], -1) }

func planIncrBy(p *planner, args [][]byte) {
	if delta, ok := parseInt64(args[2]); ok {
		p.incr(args[1], delta)
		return
	}
	p.fail(errInteger)
}

func planDecrBy(p *planner, args [][]byte) {
	delta, ok := parseInt64(args[2])
	switch {
	case !ok:
		p.fail(errInteger)
	case delta == math.MinInt64:
		p.fail("ERR decrement would overflow")
	default:
		p.incr(args[1], -delta)
	}
}

func (p *planner) incr(name []byte, delta int64) {
	p.singleEdit(name, graph.CounterEdit{Kind: counter.Add, Value: delta}, replyValue)
}

func replyValue(c *conn, _ *pendingReply, res []graph.EditResult) { c.w.int(res[0].Value) }

// replyOldValue writes the value that the key had before the command.
func replyOldValue(c *conn, _ *pendingReply, res []graph.EditResult) {
	if !res[0].Before.Exists {
		c.w.null()
		return
	}
	c.w.bulkInt(res[0].Before.Value)
}

func planGet(p *planner, args [][]byte) {
	p.singleEdit(args[1], graph.CounterEdit{Kind: counter.Read}, replyOldValue)
}

func planGetDel(p *planner, args [][]byte) {
	p.singleEdit(args[1], graph.CounterEdit{Kind: counter.Remove}, replyOldValue)
}

// singleEdit adds the edit e of a string key to the batch, along with the command's reply.
func (p *planner) singleEdit(name []byte, e graph.CounterEdit, reply replyFunc) {
	var errText string
	if e.Counter, errText = p.stringKey(name); errText != "" {
		p.fail(errText)
		return
	}
	p.batch.addEdit(e)
	p.addReply(reply)
}

func planMGet(p *planner, args [][]byte) {
	for _, a := range args[1:] {
		ref, errText := p.stringKey(a)
		if errText != "" {
			p.fail(errText)
			return
		}
		p.batch.addEdit(graph.CounterEdit{Counter: ref, Kind: counter.Read})
	}
	p.addReply(replyMany)
}

func replyMany(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.arrayHeader(len(res))
	for i := range res {
		replyOldValue(c, s, res[i:])
	}
}

func planMSet(p *planner, args [][]byte) {
	if len(args)%2 == 0 {
		p.fail(arityError("mset"))
		return
	}
	for i := 1; i < len(args); i += 2 {
		if !p.put(args[i], args[i+1], graph.CounterEdit{}) {
			return
		}
	}
	p.addReply(replyOK)
}

// put adds an edit that sets a key. If an argument is invalid, it fails the command and returns
// false.
func (p *planner) put(name, value []byte, e graph.CounterEdit) bool {
	ref, errText := p.stringKey(name)
	v, ok := parseInt64(value)
	if errText == "" && !ok {
		errText = errInteger
	}
	if errText = cmp.Or(errText, p.checkSettable(&ref)); errText != "" {
		p.fail(errText)
		return false
	}
	e.Counter = ref
	e.Kind = counter.Put
	e.Value = v
	p.batch.addEdit(e)
	return true
}

func planGetSet(p *planner, args [][]byte) {
	if p.put(args[1], args[2], graph.CounterEdit{}) {
		p.addReply(replyOldValue)
	}
}

func planSetNX(p *planner, args [][]byte) {
	if p.put(args[1], args[2], graph.CounterEdit{If: counter.IfAbsent}) {
		p.addReply(replyApplied)
	}
}

// replyApplied writes 1 if the edit's condition was met, and 0 otherwise.
func replyApplied(c *conn, _ *pendingReply, res []graph.EditResult) {
	c.w.boolInt(res[0].Outcome == counter.Applied)
}

// planSetEX handles [P]SETEX key n value. unit is the option of SET that gives n the same meaning.
func planSetEX(unit string) planFunc {
	return func(p *planner, args [][]byte) {
		at, errText := p.parseExpiry(unit, args[2])
		if errText != "" {
			p.fail(errText)
			return
		}
		if p.put(args[1], args[3], graph.CounterEdit{ExpireAt: at}) {
			p.addReply(replyOK)
		}
	}
}

// planSet handles SET key value [NX|XX] [GET] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL].
func planSet(p *planner, args [][]byte) {
	var e graph.CounterEdit
	var unit string
	var amount []byte
	get := false
	for i := 3; i < len(args); i++ {
		a := args[i]
		switch {
		case equalFold(a, "NX") && e.If == 0:
			e.If = counter.IfAbsent
		case equalFold(a, "XX") && e.If == 0:
			e.If = counter.IfPresent
		case equalFold(a, "NX") && e.If == counter.IfAbsent, equalFold(a, "XX") && e.If == counter.IfPresent:
		case equalFold(a, "GET"):
			get = true
		case equalFold(a, "KEEPTTL") && unit == "":
			e.KeepExpiry = true
		case isCompatibleUnit(a, unit) && !e.KeepExpiry && i+1 < len(args):
			unit = lower(a)
			amount = args[i+1]
			i++
		default:
			p.fail(errSyntax)
			return
		}
	}

	if unit != "" {
		var errText string
		if e.ExpireAt, errText = p.parseExpiry(unit, amount); errText != "" {
			p.fail(errText)
			return
		}
	}

	if !p.put(args[1], args[2], e) {
		return
	}

	if get {
		p.addReply(replyOldValue)
		return
	}
	p.addReply(replySet)
}

func replySet(c *conn, _ *pendingReply, res []graph.EditResult) {
	if res[0].Outcome != counter.Applied {
		c.w.null()
		return
	}
	c.w.ok()
}

// planGetEX handles GETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST].
func planGetEX(p *planner, args [][]byte) {
	e := graph.CounterEdit{Kind: counter.Read}
	var unit string
	var amount []byte
	for i := 2; i < len(args); i++ {
		a := args[i]
		switch {
		case equalFold(a, "PERSIST") && unit == "":
			e.Kind = counter.Expire
			e.If = counter.IfExpiring
		case isCompatibleUnit(a, unit) && e.If == 0 && i+1 < len(args):
			unit = lower(a)
			amount = args[i+1]
			i++
		default:
			p.fail(errSyntax)
			return
		}
	}

	expiryErr := "" // Redis reports an invalid expiry only if the key exists
	if unit != "" {
		if e.ExpireAt, expiryErr = p.parseExpiry(unit, amount); expiryErr == "" {
			e.Kind = counter.Expire
		}
	}

	var errText string
	if e.Counter, errText = p.stringKey(args[1]); errText != "" {
		p.fail(errText)
		return
	}

	p.batch.addEdit(e)
	p.addReply(replyGetEX).text = expiryErr
}

func replyGetEX(c *conn, s *pendingReply, res []graph.EditResult) {
	if s.text != "" && res[0].Before.Exists {
		c.w.error(s.text)
		return
	}
	replyOldValue(c, s, res)
}
