-- Replaces the slot header if it has the expected value. A new nonce invalidates all entries
-- of the slot. Returns the header.
-- KEYS: header. ARGV: expected header [20], new header [20].
if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
return redis.call('GET', KEYS[1])
