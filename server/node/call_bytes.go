package node

import "github.com/lianadb/liana/server"

// callBytesDivisor is the ratio of the memory budget to the largest default of limits.max_call_bytes. Requests take
// three times that limit, and must fit next to the caches.
const callBytesDivisor = 16

// withFittingCallBytes lowers the default of limits.max_call_bytes for a node with little memory.
func (c Config) withFittingCallBytes() Config {
	if l := &c.Limits; l.MaxCallBytes == server.Defaults().Limits.MaxCallBytes {
		share := int(c.MemoryBudget().Total / callBytesDivisor)
		l.MaxCallBytes = max(min(l.MaxCallBytes, share), l.MaxMessageBytes)
	}
	return c
}
