package storetest

import "github.com/lianadb/liana/graph/internal/pagecache"

// NewCache returns the cache of a node that has about the given number of bytes for it.
func NewCache(bytes int) *pagecache.Cache { return pagecache.New(bytes) }
