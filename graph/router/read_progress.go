package router

// readProgress tracks the items of one attempt. An item is settled once the attempt has stored its
// result or has left it to the next attempt. Later responses for a settled item are ignored.
type readProgress struct {
	settled   []bool        // for each item of the call
	unsettled int           // items that the attempt still waits for
	retry     []int         // items for the next attempt
	retryErr  error         // why the last of them failed
	errs      map[int]error // why each of them failed
}

// init starts an attempt. total is the number of items in the call, and unsettled is how many the attempt must read.
func (p *readProgress) init(total, unsettled int) {
	p.settled = make([]bool, total)
	p.unsettled = unsettled
}

// done reports whether all items of the attempt are settled.
func (p *readProgress) done() bool { return p.unsettled == 0 }

func (p *readProgress) isSettled(i int) bool { return p.settled[i] }

func (p *readProgress) allSettled(indexes []int) bool {
	for _, i := range indexes {
		if !p.settled[i] {
			return false
		}
	}
	return true
}

// settle marks item i as settled. It must not be settled already.
func (p *readProgress) settle(i int) {
	p.settled[i] = true
	p.unsettled--
}

// retryLater settles item i, which failed with err, by leaving it to the next attempt.
func (p *readProgress) retryLater(i int, err error) {
	p.settle(i)
	p.retry = append(p.retry, i)
	p.retryErr = err

	if p.errs == nil {
		p.errs = map[int]error{}
	}
	p.errs[i] = err
}
