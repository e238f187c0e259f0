package resp

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

func planDel(p *planner, args [][]byte)    { p.editKeys(args[1:], counter.Remove, replyRemoved) }
func planExists(p *planner, args [][]byte) { p.editKeys(args[1:], counter.Read, replyExisting) }

func (p *planner) editKeys(names [][]byte, kind counter.EditKind, reply replyFunc) {
	for _, name := range names {
		k, errText := p.parseKey(name)
		if errText != "" {
			p.fail(errText)
			return
		}
		p.editKey(k, kind, kind == counter.Read)
	}
	p.addReply(reply)
}

func replyRemoved(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.int(c.countKeys(s, res, func(r *graph.EditResult) bool { return r.Changed }))
}

func replyExisting(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.int(c.countKeys(s, res, func(r *graph.EditResult) bool { return r.Before.Exists }))
}

// countKeys returns how many of a command's Redis keys have at least one result for which match
// returns true.
func (c *conn) countKeys(s *pendingReply, res []graph.EditResult, match func(*graph.EditResult) bool) (n int64) {
	startsKey := c.batch.startsKey[s.from:s.to]
	counted := false
	for i := range res {
		if startsKey[i] {
			counted = false
		}
		if !counted && match(&res[i]) {
			counted = true
			n++
		}
	}
	return n
}

func planType(p *planner, args [][]byte) { p.editKeys(args[1:], counter.Read, replyType) }

func replyType(c *conn, _ *pendingReply, res []graph.EditResult) {
	switch {
	case res[0].Before.Exists:
		c.w.simple("string")
	case hasOnlyHash(res):
		c.w.simple("hash")
	default:
		c.w.simple("none")
	}
}
