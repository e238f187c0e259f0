package admission

import (
	"cmp"
	"container/list"
	"slices"
)

// CallerKey is the context key of the caller of a request, such as an API key. The value must be comparable.
// All requests without one count as one caller.
type CallerKey struct{}

// fairQueue holds the waiting requests of all callers. It serves the same number of items for each caller that
// has any waiting, and the requests of one caller in order.
type fairQueue struct {
	callers []*callerQueue // none is empty
	items   int
	// served is the highest count that a callerQueue has reached. A new one starts there, so that a caller
	// gains nothing by letting its queue run empty.
	served int64
}

type callerQueue struct {
	caller  any
	permits list.List // of *Permit
	items   int
	served  int64 // increases by the items of each request that is admitted
}

func (c *callerQueue) oldest() *Permit { return c.permits.Front().Value.(*Permit) }

// find returns the queue of a caller, or nil if it has no waiting requests.
func (q *fairQueue) find(caller any) *callerQueue {
	for _, c := range q.callers {
		if c.caller == caller {
			return c
		}
	}
	return nil
}

func (q *fairQueue) push(caller any, p *Permit) {
	c := q.find(caller)
	if c == nil {
		c = &callerQueue{caller: caller, served: q.served}
		q.callers = append(q.callers, c)
	}

	p.queue = c
	p.element = c.permits.PushBack(p)
	c.items += p.items
	q.items += p.items
}

// pop removes the request that is next. The queue must not be empty.
func (q *fairQueue) pop() *Permit {
	c := slices.MinFunc(q.callers, func(a, b *callerQueue) int { return cmp.Compare(a.served, b.served) })
	p := c.oldest()
	c.served += int64(p.items)
	q.served = max(q.served, c.served)

	q.remove(p)
	return p
}

func (q *fairQueue) remove(p *Permit) {
	c := p.queue
	c.permits.Remove(p.element)
	c.items -= p.items
	q.items -= p.items

	if c.permits.Len() == 0 {
		q.callers = slices.DeleteFunc(q.callers, func(other *callerQueue) bool { return other == c })
	}
}

// itemsAhead returns the number of items that are served until c is empty.
func (q *fairQueue) itemsAhead(c *callerQueue) (items int) {
	for _, other := range q.callers {
		items += min(other.items, c.items)
	}
	return items
}
