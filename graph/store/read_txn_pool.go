package store

import "sync"

// A readTxnPool recycles transactions, so that a read does not allocate their buffers. The zero
// value is an empty pool.
type readTxnPool struct {
	pool sync.Pool
}

func (p *readTxnPool) get() *readTxn {
	if tx, ok := p.pool.Get().(*readTxn); ok {
		return tx
	}
	return new(readTxn)
}

// put resets tx and adds it to the pool. The caller must have released the views of tx.
func (p *readTxnPool) put(tx *readTxn) {
	tx.reader = nil
	tx.admitted = false
	tx.required.reset()
	tx.token.reset()
	tx.sampler = readSampler{}
	tx.lookupScratch.reset()
	p.pool.Put(tx)
}
