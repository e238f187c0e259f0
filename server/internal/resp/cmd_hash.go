package resp

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// hashKey parses the key of a Redis hash command as a vertex. If the key does not name a vertex,
// hashKey queues the command's reply and sets done. The reply is then WRONGTYPE if the key holds a
// counter, or the output of ifMissing if the key does not exist.
func (p *planner) hashKey(name []byte, ifMissing replyFunc) (v graph.Vertex, done bool) {
	k, errText := p.parseKey(name)
	switch {
	case errText != "":
		p.fail(errText)
		return v, true
	case !k.isVertex:
		p.readKey(k)
		p.addReply(func(c *conn, s *pendingReply, res []graph.EditResult) {
			if res[0].Before.Exists {
				c.w.error(errWrongType)
				return
			}
			ifMissing(c, s, nil)
		})
		return v, true
	}
	return k.vertex, false
}

// writableHashKey is like hashKey, but a key that is not a vertex is an error.
func (p *planner) writableHashKey(name []byte) (v graph.Vertex, done bool) {
	return p.hashKey(name, func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.error(errNoVertex) })
}

// lookupMetric returns the counter of v that a Redis hash field names. errText is set if that
// counter cannot be written. ref.Metric is 0 if the schema has no such metric.
func (p *planner) lookupMetric(v graph.Vertex, name []byte) (ref graph.CounterRef, errText string) {
	def, ok := p.schema.Metric(v.Type, string(name))
	switch {
	case !ok:
		return ref, "ERR unknown metric for vertex type " + p.schema.VertexTypeName(v.Type)
	case def.Derived:
		errText = "ERR " + def.Name + " is derived from edges and cannot be written"
	}
	return graph.CounterRef{Vertex: v, Metric: def.ID}, errText
}

func planHIncrBy(p *planner, args [][]byte) {
	delta, ok := parseInt64(args[3])
	if !ok {
		p.fail(errInteger)
		return
	}
	v, done := p.writableHashKey(args[1])
	if done {
		return
	}
	ref, errText := p.lookupMetric(v, args[2])
	if errText != "" {
		p.fail(errText)
		return
	}
	p.batch.addEdit(graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: delta})
	p.addReply(replyValue)
}

// planHSet handles HSET and HMSET key field value [field value ...].
func planHSet(p *planner, args [][]byte) {
	if len(args)%2 != 0 {
		p.fail(arityError(p.cmd.name))
		return
	}

	v, done := p.writableHashKey(args[1])
	if done {
		return
	}

	for i := 2; i < len(args); i += 2 {
		if !p.putMetric(v, args[i], args[i+1], 0) {
			return
		}
	}

	if p.cmd.name == "hmset" {
		p.addReply(replyOK)
		return
	}
	p.addReply(replyCreated)
}

// checkSettable returns the error reply to a command that replaces the value of c, or "" if that is allowed.
func (p *planner) checkSettable(c *graph.CounterRef) (errText string) {
	if err := p.schema.CheckSettable("key", c); err != nil {
		return p.conn.server.host.FormatError(err)
	}
	return ""
}

func (p *planner) putMetric(v graph.Vertex, name, value []byte, cond counter.Condition) bool {
	ref, errText := p.lookupMetric(v, name)
	n, ok := parseInt64(value)
	if errText == "" && !ok {
		errText = errInteger
	}
	if errText = cmp.Or(errText, p.checkSettable(&ref)); errText != "" {
		p.fail(errText)
		return false
	}
	p.batch.addEdit(graph.CounterEdit{Counter: ref, Kind: counter.Put, If: cond, Value: n})
	return true
}

// replyCreated writes the number of fields that the command created.
func replyCreated(c *conn, _ *pendingReply, res []graph.EditResult) {
	n := int64(0)
	for i := range res {
		if res[i].Changed && !res[i].Before.Exists {
			n++
		}
	}
	c.w.int(n)
}

func planHSetNX(p *planner, args [][]byte) {
	v, done := p.writableHashKey(args[1])
	if !done && p.putMetric(v, args[2], args[3], counter.IfAbsent) {
		p.addReply(replyApplied)
	}
}

func planHDel(p *planner, args [][]byte) {
	v, done := p.hashKey(args[1], replyZero)
	if done {
		return
	}
	for _, name := range args[2:] {
		ref, errText := p.lookupMetric(v, name)
		switch {
		case errText != "" && ref.Metric != 0: // a derived metric
			p.fail(errText)
			return
		case errText == "":
			p.batch.addEdit(graph.CounterEdit{Counter: ref, Kind: counter.Remove})
		}
	}
	p.addReply(replyRemoved)
}

func planHGet(p *planner, args [][]byte)    { p.readField(args, replyNull, replyOldValue) }
func planHExists(p *planner, args [][]byte) { p.readField(args, replyZero, replyExisting) }

func replyNull(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.null() }

// readField adds a read of one hash field to the batch. If the schema has no such field, the
// ifMissing callback writes the reply.
func (p *planner) readField(args [][]byte, ifMissing, reply replyFunc) {
	v, done := p.hashKey(args[1], ifMissing)
	if done {
		return
	}
	ref, _ := p.lookupMetric(v, args[2])
	if ref.Metric == 0 {
		p.addReply(ifMissing)
		return
	}
	p.batch.addEdit(graph.CounterEdit{Counter: ref, Kind: counter.Read})
	p.addReply(reply)
}

func planHMGet(p *planner, args [][]byte) {
	n := len(args) - 2
	v, done := p.hashKey(args[1], replyNulls(n))
	if done {
		return
	}
	for _, name := range args[2:] {
		if ref, _ := p.lookupMetric(v, name); ref.Metric != 0 {
			p.batch.addEdit(graph.CounterEdit{Counter: ref, Kind: counter.Read})
		}
	}
	s := p.addReply(replyFields)
	s.args = slices.Clone(args[2:])
	s.n = int64(v.Type)
}

func replyNulls(n int) replyFunc {
	return func(c *conn, _ *pendingReply, _ []graph.EditResult) {
		c.w.arrayHeader(n)
		for range n {
			c.w.null()
		}
	}
}

// replyFields writes the values in request order, with null for fields that are not in the schema.
func replyFields(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.arrayHeader(len(s.args))
	for _, name := range s.args {
		if _, ok := c.batch.schema.Metric(graph.VertexType(s.n), string(name)); !ok || len(res) == 0 {
			c.w.null()
			continue
		}
		replyOldValue(c, s, res)
		res = res[1:]
	}
}

func planHGetAll(p *planner, args [][]byte) { p.readAllFields(args, replyEmptyMap, replyPairs) }
func planHKeys(p *planner, args [][]byte)   { p.readAllFields(args, replyEmpty, replyNames) }
func planHVals(p *planner, args [][]byte)   { p.readAllFields(args, replyEmpty, replyValues) }
func planHLen(p *planner, args [][]byte)    { p.readAllFields(args, replyZero, replyLen) }

func replyEmptyMap(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.mapHeader(0) }

// readAllFields adds reads of all fields of a hash to the batch, in schema order.
func (p *planner) readAllFields(args [][]byte, ifMissing, reply replyFunc) {
	v, done := p.hashKey(args[1], ifMissing)
	if done {
		return
	}
	p.editMetrics(v, counter.Read, true)
	p.addReply(reply).n = int64(v.Type)
}

func countExisting(res []graph.EditResult) (n int) {
	for i := range res {
		if res[i].Before.Exists {
			n++
		}
	}
	return n
}

func replyPairs(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.mapHeader(countExisting(res))
	c.writeFields(s, res, true, true)
}

func replyNames(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.arrayHeader(countExisting(res))
	c.writeFields(s, res, true, false)
}

func replyValues(c *conn, s *pendingReply, res []graph.EditResult) {
	c.w.arrayHeader(countExisting(res))
	c.writeFields(s, res, false, true)
}

func replyLen(c *conn, _ *pendingReply, res []graph.EditResult) { c.w.int(int64(countExisting(res))) }

// writeFields replies with the existing fields of a Redis hash. It includes their names if names is
// true, and their values if values is true.
func (c *conn) writeFields(s *pendingReply, res []graph.EditResult, names, values bool) {
	edits := c.batch.edits[s.from:s.to]
	for i := range res {
		if !res[i].Before.Exists {
			continue
		}
		if names {
			def, _ := c.batch.schema.MetricByID(graph.VertexType(s.n), edits[i].Counter.Metric)
			c.w.bulkString(def.Name)
		}
		if values {
			c.w.bulkInt(res[i].Before.Value)
		}
	}
}
