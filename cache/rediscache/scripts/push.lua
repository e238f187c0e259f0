-- Applies changes to the entries that exist and advances the slot header. Does nothing unless the
-- header has the expected value. Returns the header. Entries that contradict a change are deleted.
-- KEYS: header, entries.
-- ARGV: expected header [20], new header [20], limits, and for each entry its kind letter followed
--       by its operations.
-- Limits: max edges of a list [2] | min edges of a partial list [2] | max labels of a list [2]

local function pack_u64(n)
  return struct.pack('>I4I4', math.floor(n / 4294967296), n % 4294967296)
end

-- less reports whether the edge at offset i of a sorts before the edge at offset j of b.
local function less(a, i, b, j)
  local a1, a2, a3, a4 = struct.unpack('>I4I4I4I4', a, i)
  local b1, b2, b3, b4 = struct.unpack('>I4I4I4I4', b, j)
  if a1 ~= b1 then return a1 < b1 end
  if a2 ~= b2 then return a2 < b2 end
  if a3 ~= b3 then return a3 < b3 end
  return a4 < b4
end

-- find returns the size of the edges in body that sort before key, and whether body contains key.
local function find(body, width, key)
  -- Most changes add the newest edge.
  if #body == 0 or less(body, #body - width + 1, key, 1) then return #body, false end

  local lo, hi = 0, #body / width
  while lo < hi do
    local mid = math.floor((lo + hi) / 2)
    if less(body, width * mid + 1, key, 1) then lo = mid + 1 else hi = mid end
  end
  return width * lo, string.sub(body, width * lo + 1, width * lo + 16) == key
end

-- apply_list applies the operations that are newer than cached list v. It returns the new value, or
-- nil if the cached list is inconsistent or too short and must be deleted.
-- Operation: position [8] | 1 add, 2 delete, 3 update [1] | old key [16] | key [16] | attributes
local function apply_list(v, ops)
  local max_edges, min_edges = struct.unpack('>I2I2', ARGV[3])
  local partial, width = string.byte(v, 9, 10)
  if not width or width < 16 or partial > 1 or #v < 10 + 24 * partial then return nil end

  local body = string.sub(v, 11 + 24 * partial)
  if #body % width ~= 0 then return nil end
  local total, cutoff = #body / width, nil
  if partial == 1 then total, cutoff = read_u64(v, 11), string.sub(v, 19, 34) end

  local function remove(key, complete)
    if not complete and less(key, 1, cutoff, 1) then return true end
    local at, found = find(body, width, key)
    if found then body = string.sub(body, 1, at) .. string.sub(body, at + width + 1) end
    return found
  end

  local function add(key, attributes, complete)
    if not complete and less(key, 1, cutoff, 1) then return true end
    local edge = attributes == '\0' and key or key .. attributes
    if #edge > width then
      body = string.gsub(body, string.rep('.', width), '%0' .. string.rep('\0', #edge - width))
      width = #edge
    end

    local at, found = find(body, width, key)
    body = string.sub(body, 1, at) .. edge .. string.rep('\0', width - #edge) .. string.sub(body, at + 1)
    return not found
  end

  local position = read_u64(v, 1)
  local last, o = position, 1
  while o <= #ops do
    local n, kind = read_u64(ops, o), string.byte(ops, o + 8)
    local next_op = o + 42 + string.byte(ops, o + 41) % 255 -- The length 255 marks omitted attributes.
    if n > position then
      local key, attributes = string.sub(ops, o + 25, o + 40), string.sub(ops, o + 41, next_op - 1)
      local complete, consistent = #body / width == total, true
      if kind == 1 then
        consistent, total = add(key, attributes, complete), total + 1
      elseif kind == 2 then
        consistent, total = remove(key, complete), total - 1
      else
        consistent = remove(string.sub(ops, o + 9, o + 24), complete) and add(key, attributes, complete)
      end
      if not consistent or total < #body / width then return nil end

      if #body / width > max_edges then
        body = string.sub(body, -width * max_edges)
        cutoff = string.sub(body, 1, 16)
      end
      last = n
    end
    o = next_op
  end

  if #body / width == total then return pack_u64(last) .. string.char(0, width) .. body end
  if #body / width < min_edges then return nil end
  return pack_u64(last) .. string.char(1, width) .. pack_u64(total) .. cutoff .. body
end

-- skip_fields returns the offset of a field in the packed counts v, and the offset after it. If v
-- has too few fields, it returns only the offset of the labels.
local function skip_fields(v, n)
  local offset = 9
  for i = 0, n do
    local size = string.byte(v, offset)
    if not size or size > 10 then return offset end
    local after = offset + 1 + (size > 8 and 0 or size)
    if i == n then return offset, after end
    offset = after
  end
end

-- add_to_field returns the encoded sum of delta and the field at an offset of v. It returns nil
-- unless both the field and the sum are counts.
local function add_to_field(v, offset, delta)
  local size = string.byte(v, offset)
  if not size or size > 7 or offset + size > #v then return nil end

  local old = read_u64(string.rep('\0', 8 - size) .. string.sub(v, offset + 1, offset + size), 1)
  if old >= 9007199254740992 or old + delta < 0 then return nil end
  local value = string.match(pack_u64(old + delta), '^%z*(.*)$')
  return string.char(#value) .. value
end

-- apply_field sets, increments or decrements a field. It ignores fields past the last one.
local function apply_field(v, mode, field, value)
  local offset, after = skip_fields(v, field)
  if not after then return v end
  if mode ~= 0 then value = add_to_field(v, offset, mode == 1 and 1 or -1) end
  if not value or after > #v + 1 then return nil end
  return string.sub(v, 1, offset - 1) .. value .. string.sub(v, after)
end

-- apply_label adds delta to the count of a label in the list with the given field. It removes a
-- label whose count reaches 0. The empty label stands for all labels that are not listed.
local function apply_label(v, delta, field, label)
  local list = struct.pack('>BI2', 11, field)
  local offset, labels = skip_fields(v, 65536), 0
  while offset <= #v do
    local count_at = offset + 4 + (string.byte(v, offset + 3) or 0)
    if count_at > #v then return nil end
    local after = count_at + 1 + string.byte(v, count_at)

    if string.sub(v, offset, offset + 2) == list then
      local text = string.sub(v, offset + 4, count_at - 1)
      if text == '' then return v end
      if text == label then
        local count = add_to_field(v, count_at, delta)
        if not count then return nil end
        if count == '\0' then return string.sub(v, 1, offset - 1) .. string.sub(v, after) end
        return string.sub(v, 1, count_at - 1) .. count .. string.sub(v, after)
      end
      labels = labels + 1
    end
    offset = after
  end

  if delta < 0 then return nil end
  if labels >= struct.unpack('>I2', ARGV[3], 5) then return v .. list .. '\0\0' end
  return v .. list .. string.char(#label) .. label .. '\1\1'
end

-- apply_counts is like apply_list.
-- Operation: position [8] | mode [1] | field index [2] | length [1] | encoded field or label
-- Modes: 0 set, 1 increment, 2 decrement, 3 increment a label, 4 decrement a label
local function apply_counts(v, ops)
  if #v < 8 then return nil end
  local position = read_u64(v, 1)
  local last, o = position, 1
  while o <= #ops do
    local n, mode, field, length = read_u64(ops, o), struct.unpack('>BI2B', ops, o + 8)
    if n > position then
      local operand = string.sub(ops, o + 12, o + 11 + length)
      if mode < 3 then
        v = apply_field(v, mode, field, operand)
      else
        v = apply_label(v, mode == 3 and 1 or -1, field, operand)
      end
      if not v then return nil end
      last = n
    end
    o = o + 12 + length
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

-- Lua can unpack only a few thousand values, so any further keys are read one at a time.
local values = redis.call('MGET', unpack(KEYS, 1, math.min(#KEYS, 1000)))
if values[1] ~= ARGV[1] then return values[1] end

for i = 2, #KEYS do
  local v = values[i]
  if v == nil then v = redis.call('GET', KEYS[i]) end
  if v then
    local kind, ops, new = string.sub(ARGV[i + 2], 1, 1), string.sub(ARGV[i + 2], 2), nil
    if kind == 'l' then
      new = apply_list(v, ops)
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

redis.call('SET', KEYS[1], ARGV[2])
return ARGV[2]
