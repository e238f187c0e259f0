package view

func (p *Publisher) dropView() {
	if v := p.view.Swap(nil); v != nil {
		v.Release()
	}
}

// Invalidate starts a new cache epoch because the replica's state is being replaced. The shard's
// cached pages become invisible, and existing views fail Validate.
func (p *Publisher) Invalidate() { p.generation.Store(p.cache.NewEpoch()) }
