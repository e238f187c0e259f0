-- Stores an entry loaded from storage and returns '1'. Returns '0' if the nonce has changed,
-- the slot header is ahead of the entry, or the cached entry is at least as new.
-- KEYS: header, entry. ARGV: nonce [8], encoded entry, TTL in milliseconds.
local header = redis.call('GET', KEYS[1])
if not header or string.sub(header, 1, 8) ~= ARGV[1] or read_u64(ARGV[2], 1) < read_u64(header, 9) then return '0' end
local old = redis.call('GETRANGE', KEYS[2], 0, 7)
if #old == 8 and read_u64(old, 1) >= read_u64(ARGV[2], 1) then return '0' end
redis.call('SET', KEYS[2], ARGV[2], 'PX', ARGV[3])
return '1'
