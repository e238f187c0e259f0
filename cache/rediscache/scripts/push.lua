-- Applies changes to the entries that exist and advances the slot header. Does nothing unless the
-- header has the expected value. Returns the header. Entries that contradict a change are deleted.
-- KEYS: header, entries.
-- ARGV: expected header [16], new position [8], max and min cached list edges, and for each entry its
--       kind letter followed by its operations.

-- encode_field converts an 8-byte value to the encoding of cache.Counts.
local function encode_field(value)
  if value == '\128\0\0\0\0\0\0\1' then return '\9' end -- absent
  if value == '\128\0\0\0\0\0\0\0' then return '\10' end -- unknown
  value = string.match(value, '^%z*(.*)$')
  return string.char(#value) .. value
end

-- apply_counts is like apply_list. It ignores fields past the end of the entry.
-- Operation: position [8] | 0 set, 1 increment, 2 decrement [1] | field index [2] | value [8]
local function apply_counts(v, ops)
  if #v < 8 then return nil end
  local position, last = read_u64(v, 1), read_u64(v, 1)
  for o = 1, #ops, 19 do
    local n, mode, hi, lo = read_u64(ops, o), string.byte(ops, o + 8, o + 10)
    if n > position then
      local offset, size = 9, string.byte(v, 9)
      for _ = 1, 256 * hi + lo do
        if not size then break end
        offset = offset + 1 + (size > 8 and 0 or size)
        size = string.byte(v, offset)
      end
      if size then
        local value = string.sub(ops, o + 11, o + 18)
        if size > 8 then size = 0 elseif offset + size > #v then return nil end
        if mode ~= 0 then
          if string.byte(v, offset) > 7 then return nil end
          local old = read_u64(string.rep('\0', 8 - size) .. string.sub(v, offset + 1, offset + size), 1)
          if old >= 9007199254740992 then return nil end
          old = old + (mode == 1 and 1 or -1)
          if old < 0 then return nil end
          value = pack_u64(old)
        end
        v = string.sub(v, 1, offset - 1) .. encode_field(value) .. string.sub(v, offset + size + 1)
      end
      last = n
    end
  end
  return pack_u64(last) .. string.sub(v, 9)
end

-- apply_bitmap is like apply_list. Operation: position [8] | bit index [2] | new bit [1]
local function apply_bitmap(v, ops)
  if #v ~= 264 then return nil end
  local position, last = read_u64(v, 1), read_u64(v, 1)
  for o = 1, #ops, 11 do
    local n = read_u64(ops, o)
    if n > position then
      local hi, lo, on = string.byte(ops, o + 8, o + 10)
      local i = 256 * hi + lo
      local offset = math.floor(i / 8) + 9
      local old, mask = string.byte(v, offset), 2 ^ (7 - i % 8)
      local current = math.floor(old / mask) % 2
      if current == on then return nil end
      v = string.sub(v, 1, offset - 1) .. string.char(old + (on - current) * mask) .. string.sub(v, offset + 1)
      last = n
    end
  end
  return pack_u64(last) .. string.sub(v, 9)
end

local header = redis.call('GET', KEYS[1])
if header ~= ARGV[1] then return header end
for i = 2, #KEYS do
  local v = redis.call('GET', KEYS[i])
  if v then
    local kind, ops, new = string.sub(ARGV[i + 3], 1, 1), string.sub(ARGV[i + 3], 2), nil
    if kind == 'l' then
      new = apply_list(v, ops, tonumber(ARGV[3]), tonumber(ARGV[4]))
    elseif kind == 'c' then
      new = apply_counts(v, ops)
    else
      new = apply_bitmap(v, ops)
    end
    if not new then
      redis.call('DEL', KEYS[i])
    elseif new ~= v then
      redis.call('SET', KEYS[i], new, 'KEEPTTL')
    end
  end
end
header = string.sub(header, 1, 8) .. ARGV[2]
redis.call('SET', KEYS[1], header)
return header
