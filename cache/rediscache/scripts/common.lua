-- Helpers prepended to push.lua and fill.lua. Value formats are described in ../internal/layout/doc.go.
--
-- Lua numbers are exact only up to 2^53, and string order depends on the locale. Times and IDs
-- are therefore compared as 32-bit halves.

local function read_u64(s, i)
  local hi, lo = struct.unpack('>I4I4', s, i)
  return hi * 4294967296 + lo
end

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

-- find returns the number of edges in body that sort before key, and whether body contains key.
local function find(body, key)
  local lo, hi = 0, #body / 16
  while lo < hi do
    local mid = math.floor((lo + hi) / 2)
    if less(body, 16 * mid + 1, key, 1) then lo = mid + 1 else hi = mid end
  end
  return lo, string.sub(body, 16 * lo + 1, 16 * lo + 16) == key
end

-- apply_list applies the operations that are newer than cached list v. It returns the new value, or
-- nil if the cached list is inconsistent or too short and must be deleted.
-- Operation: position [8] | 1 add, 2 delete, 3 update [1] | has_props [1] | edge [16] | old edge [16]
local function apply_list(v, ops, max_edges, min_edges)
  local flags, body, total, cutoff = string.byte(v, 9), string.sub(v, 10), nil, nil
  if not flags or flags > 3 or flags > 1 and #body < 24 then return nil end
  if flags > 1 then
    total, cutoff, body = read_u64(body, 1), string.sub(body, 9, 24), string.sub(body, 25)
  end
  if #body % 16 ~= 0 then return nil end
  total = total or #body / 16
  local position, last, props = read_u64(v, 1), read_u64(v, 1), flags % 2
  local function remove(key)
    if #body / 16 ~= total and less(key, 1, cutoff, 1) then return true end
    local i, found = find(body, key)
    if found then body = string.sub(body, 1, 16 * i) .. string.sub(body, 16 * i + 17) end
    return found
  end
  local function add(key, complete)
    if not complete and less(key, 1, cutoff, 1) then return true end
    local i, found = find(body, key)
    if not found then body = string.sub(body, 1, 16 * i) .. key .. string.sub(body, 16 * i + 1) end
    return not found
  end
  for o = 1, #ops, 42 do
    local n, kind, has_props = read_u64(ops, o), string.byte(ops, o + 8, o + 9)
    if n > position then
      local edge, old = string.sub(ops, o + 10, o + 25), string.sub(ops, o + 26, o + 41)
      local complete, consistent = #body / 16 == total, true
      if kind == 1 then
        consistent, total = add(edge, complete), total + 1
      elseif kind == 2 then
        consistent, total = remove(edge), total - 1
      else
        consistent = remove(old) and add(edge, complete)
      end
      if not consistent or total < #body / 16 then return nil end
      props = math.max(props, has_props)
      if #body / 16 > max_edges then
        body = string.sub(body, -16 * max_edges)
        cutoff = string.sub(body, 1, 16)
      end
      last = n
    end
  end
  if #body / 16 == total then return pack_u64(last) .. string.char(props) .. body end
  if #body / 16 < min_edges then return nil end
  return pack_u64(last) .. string.char(props + 2) .. pack_u64(total) .. cutoff .. body
end
