-- Helpers prepended to push.lua and fill.lua. Value formats are described in ../internal/layout/doc.go.
--
-- Lua numbers are exact only up to 2^53, and string order depends on the locale. Times and IDs
-- are therefore compared as 32-bit halves.

local function read_u64(s, i)
  local hi, lo = struct.unpack('>I4I4', s, i)
  return hi * 4294967296 + lo
end
