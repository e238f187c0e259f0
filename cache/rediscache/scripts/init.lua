-- Creates the slot header if it does not exist. Returns the header.
-- KEYS: header. ARGV: new header [20].
redis.call('SET', KEYS[1], ARGV[1], 'NX')
return redis.call('GET', KEYS[1])
