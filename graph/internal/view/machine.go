package view

func (p *Publisher) dropView() {
	if v := p.view.Swap(nil); v != nil {
		v.Release()
	}
}

// forgetPages makes the node's cache know nothing of the shard: what readers fetched
// before, or still fetch, may be of another state.
func (p *Publisher) Invalidate() { p.generation.Store(p.cache.NewEpoch()) }
