package view

// WarmCounterRows makes the next calls of ReadCounterRow for up to pagecache.MaxWarmKeys keys faster.
func (p *Publisher) WarmCounterRows(keys [][]byte) { p.cache.WarmRows(keys) }
