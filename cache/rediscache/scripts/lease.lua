-- Tries to acquire the lease for loading an entry. Returns '1' on success.
-- KEYS: lease. ARGV: duration in milliseconds.
if redis.call('SET', KEYS[1], '', 'NX', 'PX', ARGV[1]) then return '1' end
return '0'
